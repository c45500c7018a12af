package doctor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

const machine = "this machine"

// Disk looks at the room for Orthanc's images in folder, "" for the working directory.
func Disk(folder string) []Check {
	return []Check{{machine, "free disk", func(context.Context) []Finding {
		folder, err := filepath.Abs(folder)
		var fs syscall.Statfs_t
		if err := errors.Join(err, syscall.Statfs(folder, &fs)); err != nil {
			return []Finding{{"free disk", Note, "folder " + folder + " cannot be checked: " + err.Error(), ""}}
		}
		return []Finding{space(folder, fs.Bavail*uint64(fs.Bsize), fs.Blocks*uint64(fs.Bsize))} //nolint:gosec // a block has a size
	}}}
}

// Files looks at how many files this process may open, connections included.
func Files() []Check {
	return []Check{{machine, "open files", func(context.Context) []Finding {
		var limit syscall.Rlimit
		open, err := os.ReadDir("/proc/self/fd")
		if err != nil || syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
			return nil
		}
		return []Finding{files(uint64(len(open)), limit.Cur)}
	}}}
}

// Below these Orthanc soon refuses what it is sent.
const (
	leastSpace = 1 << 30
	leastFiles = 1024 // as every Linux allows; a transfer takes two to four
)

func space(folder string, free, size uint64) Finding {
	seen := fmt.Sprintf("%.1f of %.1f GB are free in %s", float64(free)/1e9, float64(size)/1e9, folder)
	if free < leastSpace {
		return Finding{"free disk", Wrong, seen, "make room: df -h " + folder}
	}
	return Finding{"free disk", Right, seen, ""}
}

func files(open, limit uint64) Finding {
	seen := fmt.Sprintf("%d are open, %d allowed", open, limit)
	if limit < leastFiles || open > limit/10*8 {
		return Finding{"open files", Wrong, seen, "allow more: LimitNOFILE=65536 in the service's unit (systemctl edit orthanc), and restart"}
	}
	return Finding{"open files", Right, seen, ""}
}
