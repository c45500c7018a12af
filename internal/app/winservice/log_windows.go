package winservice

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"strings"

	"golang.org/x/sys/windows/svc/eventlog"
	"gopkg.in/natefinch/lumberjack.v2"
)

// These constants bound the disk space that the logs use.
const (
	logFileMegabytes  = 10
	oldLogFiles       = 4
	maxCrashFileBytes = 1 << 20 // a larger file is emptied at the next start
)

// failureMessage marks the log lines that say why the service has ended. It is part of the stored log's
// format and must not change, because the command that reads the log can be of another release.
const failureMessage = "service failed"

// Log is the place of the service's log files.
type Log struct{ Folder string }

// File returns the path of the current log file.
func (l Log) File() string { return filepath.Join(l.Folder, Name+".log") }

// crashFile returns the path of the file to which the Go runtime reports a crash. It is a separate
// file, because the runtime keeps it open and Windows cannot rotate an open file.
func (l Log) crashFile() string { return filepath.Join(l.Folder, "crash.log") }

// open returns a writer for the log, and directs the report of a crash to the crash file.
func (l Log) open() (io.WriteCloser, error) {
	// The crash file is opened first, because that fails if the folder is missing. The rotating
	// writer would create the folder, with the permissions of its parent.
	flags := os.O_WRONLY | os.O_CREATE | os.O_APPEND
	if fileSize(l.crashFile()) > maxCrashFileBytes {
		flags |= os.O_TRUNC
	}
	crashes, err := os.OpenFile(l.crashFile(), flags, 0o600)
	if err == nil {
		err = errors.Join(debug.SetCrashOutput(crashes, debug.CrashOptions{}), crashes.Close()) // The runtime keeps its own handle.
	}
	if err != nil {
		return nil, fmt.Errorf("cannot open the log: %w; to repair its folder, uninstall the service and install it again", err)
	}
	return l.newWriter(), nil
}

func (l Log) newWriter() io.WriteCloser {
	rotating := &lumberjack.Logger{Filename: l.File(), MaxSize: logFileMegabytes, MaxBackups: oldLogFiles}
	return rotatingLog{WriteCloser: rotating, file: l.File()}
}

// writeFailure writes one log line for each error that err joins.
func writeFailure(log io.Writer, err error) {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, err := range joined.Unwrap() {
			writeFailure(log, err)
		}
		return
	}
	slog.New(slog.NewTextHandler(log, nil)).Error(failureMessage, "error", err.Error())
}

// reportToEventLog writes an error to the Application log of Windows, where administrators look
// first, and which works even if the log file does not.
func reportToEventLog(failure error) {
	const eventID = 1
	if events, err := eventlog.Open(Name); err == nil {
		_ = events.Error(eventID, failure.Error()) // There is no other place left to report to.
		_ = events.Close()
	}
}

// logPosition is the end of the log files at some moment.
type logPosition struct{ log, crashes int64 }

func (l Log) end() logPosition { return logPosition{fileSize(l.File()), fileSize(l.crashFile())} }

// failuresSince returns the reasons for which the service has ended after the given position.
func (l Log) failuresSince(start logPosition) (failures []error) {
	for line := range strings.Lines(readFrom(l.File(), start.log)) {
		_, reason, found := strings.Cut(strings.TrimSpace(line), " level=ERROR msg="+strconv.Quote(failureMessage)+" error=")
		if !found {
			continue
		}
		if unquoted, err := strconv.Unquote(reason); err == nil {
			reason = unquoted
		}
		failures = append(failures, errors.New(reason))
	}
	if headline, _, _ := strings.Cut(strings.TrimSpace(readFrom(l.crashFile(), start.crashes)), "\n"); headline != "" {
		failures = append(failures, fmt.Errorf("the service crashed (%s); please report this bug with the file %s", headline, l.crashFile()))
	}
	return failures
}

func fileSize(path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return info.Size()
}

// readFrom returns what a log file has gained since it had offset bytes. A file that is now shorter
// has been rotated, so all of it is new.
func readFrom(path string, offset int64) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close() //nolint:errcheck // The file was only read.
	if fileSize(path) < offset {
		offset = 0
	}
	content, _ := io.ReadAll(io.NewSectionReader(f, offset, logFileMegabytes<<20)) // A part is better than nothing.
	return string(content)
}
