package doctor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

const groupMachine = "this machine"

// DiskChecks returns a check of the free space in folder, where Orthanc stores its images. An empty
// folder means the working directory.
func DiskChecks(folder string) []Check {
	return []Check{{groupMachine, "free disk", func(context.Context) []Finding {
		folder, err := filepath.Abs(folder)
		var fs syscall.Statfs_t
		if err := errors.Join(err, syscall.Statfs(folder, &fs)); err != nil {
			return []Finding{{Name: "free disk", State: StateNote, Observed: "folder " + folder + " cannot be checked: " + err.Error()}}
		}
		return []Finding{diskSpaceFinding(folder, fs.Bavail*uint64(fs.Bsize), fs.Blocks*uint64(fs.Bsize))} //nolint:gosec // the block size is positive
	}}}
}

// OpenFileChecks returns a check of this process's limit on open files, which includes connections.
func OpenFileChecks() []Check {
	return []Check{{groupMachine, "open files", func(context.Context) []Finding {
		var limit syscall.Rlimit
		open, err := os.ReadDir("/proc/self/fd")
		if err != nil || syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
			return nil
		}
		return []Finding{openFilesFinding(uint64(len(open)), limit.Cur)}
	}}}
}

// Below these limits, Orthanc will soon refuse incoming images.
const (
	minFreeBytes     = 1 << 30
	minOpenFileLimit = 1024 // the Linux default; a transfer needs two to four files
)

func diskSpaceFinding(folder string, free, size uint64) Finding {
	observed := fmt.Sprintf("%.1f of %.1f GB free in %s", float64(free)/1e9, float64(size)/1e9, folder)
	if free < minFreeBytes {
		return Finding{Name: "free disk", State: StateFailed, Observed: observed, Fix: "free up disk space, or Orthanc will soon reject incoming images; to see the usage, run df -h " + folder}
	}
	return Finding{Name: "free disk", State: StateOK, Observed: observed}
}

func openFilesFinding(open, limit uint64) Finding {
	observed := fmt.Sprintf("%d open, limit %d", open, limit)
	if limit < minOpenFileLimit || open > limit/10*8 {
		return Finding{Name: "open files", State: StateFailed, Observed: observed, Fix: "raise the limit: run systemctl edit orthanc (or the sidecar's unit), add LimitNOFILE=65536 under [Service], and restart the service"}
	}
	return Finding{Name: "open files", State: StateOK, Observed: observed}
}
