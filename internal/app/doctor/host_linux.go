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

// DiskChecks looks at the room for Orthanc's images in folder, "" for the working directory.
func DiskChecks(folder string) []Check {
	return []Check{{groupMachine, "free disk", func(context.Context) []Finding {
		folder, err := filepath.Abs(folder)
		var fs syscall.Statfs_t
		if err := errors.Join(err, syscall.Statfs(folder, &fs)); err != nil {
			return []Finding{{"free disk", StateNote, "folder " + folder + " cannot be checked: " + err.Error(), ""}}
		}
		return []Finding{diskSpaceFinding(folder, fs.Bavail*uint64(fs.Bsize), fs.Blocks*uint64(fs.Bsize))} //nolint:gosec // a block has a size
	}}}
}

// OpenFileChecks looks at how many files this process may open, connections included.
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

// Below these Orthanc soon refuses what it is sent.
const (
	minFreeBytes     = 1 << 30
	minOpenFileLimit = 1024 // as every Linux allows; a transfer takes two to four
)

func diskSpaceFinding(folder string, free, size uint64) Finding {
	observed := fmt.Sprintf("%.1f of %.1f GB are free in %s", float64(free)/1e9, float64(size)/1e9, folder)
	if free < minFreeBytes {
		return Finding{"free disk", StateFailed, observed, "make room: df -h " + folder}
	}
	return Finding{"free disk", StateOK, observed, ""}
}

func openFilesFinding(open, limit uint64) Finding {
	observed := fmt.Sprintf("%d are open, %d allowed", open, limit)
	if limit < minOpenFileLimit || open > limit/10*8 {
		return Finding{"open files", StateFailed, observed, "allow more: LimitNOFILE=65536 in the service's unit (systemctl edit orthanc), and restart"}
	}
	return Finding{"open files", StateOK, observed, ""}
}
