// Package hung mounts a file system that never responds, like an NFS mount whose server is gone.
// Tests use it to check that reading such a file does not block the product. It has no tests of its
// own.
package hung

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Mount mounts a FUSE file system on dir and never reads its requests. It needs root. The returned
// function fails all blocked operations and unmounts the file system.
func Mount(dir string) (end func(), err error) {
	device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", device.Fd())
	if err := unix.Mount("hung", dir, "fuse", 0, options); err != nil {
		return nil, errors.Join(err, device.Close())
	}
	return func() {
		_ = device.Close() // blocked operations fail now
		_ = unix.Unmount(dir, unix.MNT_DETACH)
		time.Sleep(10 * time.Millisecond)
	}, nil
}
