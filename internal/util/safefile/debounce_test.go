package safefile

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Until a change is confirmed, the reader returns the previous content.
func TestDebouncedReader_AcceptsAChangeOnceTwoReadsAgree(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	write := func(text string) { must(t, os.WriteFile(path, []byte(text), 0o600)) }
	synctest.Test(t, func(t *testing.T) {
		var s DebouncedReader
		expectRead := func(want string) {
			t.Helper()
			got, err := s.Read(path, 100)
			if what := string(got); err != nil && !strings.Contains(err.Error(), want) || err == nil && what != want {
				t.Errorf("got %q, %v; want %q", got, err, want)
			}
		}
		expectRead("no such file")
		write("old")
		expectRead("old")
		for _, half := range []string{"", "ne", "new-sec"} {
			write(half)
			expectRead("old")
			time.Sleep(debounceInterval - 1)
			expectRead("old")
		}
		write("new-secret")
		s.Poll(t.Context())
		expectRead("old")
		time.Sleep(debounceInterval)
		expectRead("new-secret")
		must(t, os.Remove(path))
		expectRead("new-secret")
		time.Sleep(debounceInterval)
		expectRead("no such file")
		write("restored")
		expectRead("no such file")
		s.WaitUntilStable(t.Context())
		expectRead("restored")
	})
}

// Hundreds of servers may name the same CA file.
func TestDebouncedReader_SumReadsAFileOnlyOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ca.pem")
	must(t, os.WriteFile(path, []byte("ca"), 0o600))
	var s DebouncedReader
	before, err := s.Sum(path)
	must(t, err)
	must(t, os.Remove(path))
	if again, err := s.Sum(path); err != nil || again != before {
		t.Errorf("the file was read again: %v", err)
	}
}

func TestDebouncedReader_WaitEndsIfAFileKeepsChanging(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	must(t, os.WriteFile(path, nil, 0o600))
	synctest.Test(t, func(t *testing.T) {
		var s DebouncedReader
		s.Poll(t.Context())
		_, err := s.Read(path, 100)
		must(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		var writer sync.WaitGroup
		defer writer.Wait()
		defer cancel()
		writer.Go(func() {
			for ctx.Err() == nil {
				_ = os.WriteFile(path, []byte(time.Now().String()), 0o600)
				time.Sleep(time.Second)
			}
		})
		synctest.Wait()
		began := time.Now()
		s.WaitUntilStable(ctx)
		if took := time.Since(began); took > 2*debounceInterval {
			t.Errorf("took %v", took)
		}
	})
}

func TestDebouncedReader_AppliesTheLimitPerCall(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	must(t, os.WriteFile(path, make([]byte, 2048), 0o600))
	var s DebouncedReader
	if _, err := s.Read(path, 1024); err == nil || !strings.Contains(err.Error(), "larger than 1 KiB") {
		t.Error(err)
	}
	if content, err := s.Read(path, 2048); err != nil || len(content) != 2048 {
		t.Errorf("%d bytes, %v", len(content), err)
	}
}

func TestDebouncedReader_WithholdsAGuardedChangeUntilItIsReleased(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	synctest.Test(t, func(t *testing.T) {
		var s DebouncedReader
		write := func(text string) {
			must(t, os.WriteFile(path, []byte(text), 0o600))
			s.WaitUntilStable(t.Context())
		}
		expect := func(want string, withheld int) {
			t.Helper()
			got, err := s.Read(path, 100)
			if err != nil || string(got) != want || len(s.Withheld()) != withheld || s.IsChanging(path) {
				t.Errorf("got %q, %v, with %v withheld; want %q and %d", got, err, s.Withheld(), want, withheld)
			}
		}
		s.Guard([]string{path})
		write("old")
		expect("old", 0)
		write("mistake")
		expect("old", 1)
		write("old")
		expect("old", 0)
		write("first")
		write("second")
		undo := s.Release(path)
		expect("second", 0)
		undo()
		expect("old", 1)
		s.Release(path)
		expect("second", 0)
	})
}
