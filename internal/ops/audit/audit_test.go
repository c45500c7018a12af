package audit

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/internal/testkit/waitfor"
)

// openLog returns a security log and the output of the ordinary log, whose level is Warn.
func openLog(t *testing.T, to string) (*Log, *logtest.Buffer) {
	t.Helper()
	ordinary := new(logtest.Buffer)
	l := New(Config{To: to, Instance: "orthanc-1", Log: slog.New(slog.NewTextHandler(ordinary, &slog.HandlerOptions{Level: slog.LevelWarn}))})
	t.Cleanup(func() { _ = l.Close(context.Background()) })
	return l, ordinary
}

func eventually(t *testing.T, check func() error) {
	t.Helper()
	waitfor.Success(t, waitfor.HangTimeout, check)
}

// waitForContent waits until the file at path contains text.
func waitForContent(t *testing.T, path, text string) {
	t.Helper()
	eventually(t, func() error {
		content, err := os.ReadFile(path)
		if !strings.Contains(string(content), text) {
			return fmt.Errorf("%s does not hold %q: %q, %w", path, text, content, err)
		}
		return nil
	})
}

func TestLog_WritesEventsAsJSONWhateverTheLevel(t *testing.T) {
	path := filepath.Join(t.TempDir(), "security.log")
	l, ordinary := openLog(t, path)
	log := l.Logger().With("request", "0123")
	log.Info("no event")
	log.Info("token acquired", Key, "token_acquired", "expires_in", 90*time.Second, "err", errors.New("two\nlines\u009b2J\u202e"))
	log.Warn("peer rejected", Key, "peer_rejected")
	if err := l.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(content)), "\n")
	if len(lines) != 2 || strings.ContainsAny(string(content), "\u009b\u202e") {
		t.Fatalf("%d lines, want 2 that a terminal can show:\n%q", len(lines), content)
	}
	var got map[string]any
	if err := json.Unmarshal([]byte(lines[0]), &got); err != nil {
		t.Fatal(err)
	}
	if at, err := time.Parse(time.RFC3339Nano, got["time"].(string)); err != nil || at.Location() != time.UTC {
		t.Errorf("time %v", got["time"])
	}
	delete(got, "time")
	want := map[string]any{
		"level": "INFO", "msg": "token acquired", "event": "token_acquired", "instance": "orthanc-1",
		"request": "0123", "expires_in": 90.0, "error": "two\nlines\u009b2J\u202e",
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
	if text := ordinary.String(); strings.Contains(text, "acquired") || !strings.Contains(text, "event=peer_rejected") {
		t.Errorf("the ordinary log:\n%s", text)
	}
}

func TestLog_InlineIsTheOrdinaryLog(t *testing.T) {
	ordinary := slog.New(slog.DiscardHandler)
	if l := New(Config{To: Inline, Log: ordinary}); l.Logger() != ordinary || l.Close(t.Context()) != nil {
		t.Error("another logger")
	}
}

// This test covers both modes of logrotate: rename and create, and copy and truncate.
func TestLog_ContinuesAfterARotation(t *testing.T) {
	path := filepath.Join(t.TempDir(), "security.log")
	synctest.Test(t, func(t *testing.T) { checkRotation(t, path) }) // with virtual time, createDelay cannot expire too early
}

func checkRotation(t *testing.T, path string) {
	const hasModes = runtime.GOOS != "windows"
	l, ordinary := openLog(t, path)
	l.Logger().Info("1", Key, "first")
	waitForContent(t, path, "first")
	if info, err := os.Stat(path); err != nil || hasModes && info.Mode().Perm() != 0o600 {
		t.Errorf("mode %v, %v", info.Mode(), err)
	}
	if err := os.Rename(path, path+".1"); err != nil {
		t.Fatal(err)
	}
	l.Logger().Info("2", Key, "second") // may be logged before logrotate has created the new file
	if f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL, 0o640); err != nil {
		t.Errorf("the file was made before logrotate could: %v", err)
	} else {
		f.Close()
	}
	waitForContent(t, path, "second")
	if info, err := os.Stat(path); err != nil || hasModes && info.Mode().Perm() != 0o640 {
		t.Errorf("the operator's mode has become %v, %v", info.Mode(), err)
	}
	if err := os.Truncate(path, 0); err != nil {
		t.Fatal(err)
	}
	l.Logger().Info("3", Key, "third")
	waitForContent(t, path, "third")
	content, _ := os.ReadFile(path)
	if content[0] != '{' {
		t.Errorf("a hole before the line: %q", content[:10])
	}
	waitForContent(t, path+".1", "first")
	if ordinary.String() != "" {
		t.Errorf("the ordinary log:\n%s", ordinary)
	}
}

// A full disk leaves a partial line. If the operator then rotates the file to make room, the new
// file must not begin with the rest of that line, because neither half could be parsed.
func TestLog_RewritesAPartialLineAfterARotation(t *testing.T) {
	for name, rotated := range map[string]bool{"the same file": false, "a new file": true} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "security.log")
			synctest.Test(t, func(t *testing.T) {
				var room atomic.Int64
				room.Store(30)
				l := startLog(Config{To: path, Log: slog.New(slog.DiscardHandler)}, newQueue(func(lines []byte, offset int) (int, error) {
					limit := room.Load()
					if limit == 0 {
						return logFile(path).appendLines(lines, offset)
					}
					n, err := logFile(path).appendLines(lines[:limit], offset)
					return n, errors.Join(err, syscall.ENOSPC)
				}))
				l.Logger().Info("1", Key, "cut")
				synctest.Wait()
				time.Sleep(time.Second)
				if rotated {
					if err := os.Rename(path, path+".1"); err != nil {
						t.Fatal(err)
					}
				}
				room.Store(0)
				time.Sleep(2 * retryInterval)
				_ = l.Close(t.Context())
			})
			content, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			lines := strings.Split(strings.TrimSpace(string(content)), "\n")
			if len(lines) != 2 || !strings.Contains(lines[0], `"cut"`) || !json.Valid([]byte(lines[0])) || !json.Valid([]byte(lines[1])) {
				t.Errorf("%s", content)
			}
		})
	}
}

func TestLog_ReportsAWriteFailureOnce(t *testing.T) {
	dir := t.TempDir()
	inMissingFolder := filepath.Join(dir, "none", "log")
	_, missing := os.Open(inMissingFolder)
	checkWriteFailures(t, map[string]string{inMissingFolder: errors.Unwrap(missing).Error(), dir: "is not a regular file"})
}

// checkWriteFailures logs to each path, and checks that the wanted error is reported once.
func checkWriteFailures(t *testing.T, wanted map[string]string) {
	t.Helper()
	for path, want := range wanted {
		l, ordinary := openLog(t, path)
		for range 100 {
			l.Logger().Info("x", Key, "x")
		}
		eventually(t, func() error {
			if err := l.Err(); err == nil || !strings.Contains(err.Error(), want) {
				return fmt.Errorf("%s: trouble %w, want %q", path, err, want)
			}
			return nil
		})
		if err := l.Close(t.Context()); err != nil {
			t.Error(err)
		}
		if got := strings.Count(ordinary.String(), "cannot write the security log"); got != 1 {
			t.Errorf("%s: said %d times:\n%s", path, got, ordinary)
		}
	}
}

func TestLog_WritesQueuedEventsOnceTheFolderExists(t *testing.T) {
	folder := filepath.Join(t.TempDir(), "later")
	path := filepath.Join(folder, "log")
	synctest.Test(t, func(t *testing.T) {
		l, _ := openLog(t, path)
		l.Logger().Info("1", Key, "early")
		time.Sleep(time.Minute)
		if l.Err() == nil {
			t.Error("no trouble without the folder")
		}
		if err := os.Mkdir(folder, 0o700); err != nil {
			t.Fatal(err)
		}
		time.Sleep(retryInterval + time.Second)
		if err := l.Err(); err != nil {
			t.Error(err)
		}
		_ = l.Close(t.Context())
	})
	waitForContent(t, path, `"early"`)
	waitForContent(t, path, `"event":"log_restored","lost":0`)
}

// The writer blocks, like a hanging disk or a stalled reader of standard output.
func TestLog_NeverBlocksAndCountsDroppedEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resume, written := make(chan struct{}), new(logtest.Buffer)
		ordinary := new(logtest.Buffer)
		l := startLog(Config{To: Stdout, Log: slog.New(slog.NewTextHandler(ordinary, nil))}, newQueue(func(lines []byte, offset int) (int, error) {
			<-resume
			if limit := offset + 100_000; len(lines) > limit {
				n, _ := written.Write(lines[offset:limit])
				return offset + n, io.ErrShortWrite
			}
			n, err := written.Write(lines[offset:])
			return offset + n, err
		}))
		const all = 10_000
		began := time.Now()
		for n := range all {
			l.Logger().Info("x", Key, "x", "n", n, "long", strings.Repeat("x", 100))
		}
		if took := time.Since(began); took != 0 {
			t.Errorf("held up for %v", took)
		}
		if l.Err() == nil {
			t.Error("no trouble though events are lost")
		}
		close(resume)
		time.Sleep(time.Minute * 5)
		_ = l.Close(t.Context())
		var lost int
		lines := strings.Split(strings.TrimSpace(written.String()), "\n")
		for _, line := range lines {
			var e struct{ Lost int }
			if err := json.Unmarshal([]byte(line), &e); err != nil {
				t.Fatalf("%v in %q", err, line)
			}
			lost += e.Lost
		}
		if len(lines)-1+lost != all || lost == 0 {
			t.Errorf("%d lines and %d lost, of %d", len(lines), lost, all)
		}
		if got := strings.Count(ordinary.String(), "cannot write the security log"); got != 1 {
			t.Errorf("said %d times", got)
		}
	})
}

// writeRecorder records each write separately.
type writeRecorder struct{ writes []string }

func (r *writeRecorder) Write(b []byte) (int, error) {
	r.writes = append(r.writes, string(b))
	return len(b), nil
}

// Pipe writes of up to 4 KiB are atomic. Staying within that limit keeps other writers' output out
// of our lines, and leaves no partial line when the process exits.
func TestQueue_WritesOnlyWholeLinesToAStream(t *testing.T) {
	stream, want := new(writeRecorder), new(strings.Builder)
	q := NewQueue(stream)
	for n := range 200 {
		line := fmt.Sprintln(n, strings.Repeat("x", n*n%6000))
		want.WriteString(line)
		_, _ = q.Write([]byte(line))
	}
	q.Start(func(err error) { t.Error(err) }, func(int) {})
	if err := q.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, piece := range stream.writes {
		if !strings.HasSuffix(piece, "\n") || len(piece) > 4096 && strings.Count(piece, "\n") > 1 {
			t.Errorf("a write of %d bytes that ends in %q", len(piece), piece[len(piece)-1:])
		}
	}
	if got := strings.Join(stream.writes, ""); got != want.String() {
		t.Errorf("%d bytes in %d pieces, want %d in order", len(got), len(stream.writes), want.Len())
	}
}
