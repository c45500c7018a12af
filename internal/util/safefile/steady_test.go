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

// TestSteady_TakesAChangeOnceTwoLooksAgree: between them it goes on with what it had.
func TestSteady_TakesAChangeOnceTwoLooksAgree(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	write := func(text string) { must(t, os.WriteFile(path, []byte(text), 0o600)) }
	synctest.Test(t, func(t *testing.T) {
		var s Steady
		holds := func(want string) {
			t.Helper()
			got, err := s.Read(path, 100)
			if what := string(got); err != nil && !strings.Contains(err.Error(), want) || err == nil && what != want {
				t.Errorf("got %q, %v; want %q", got, err, want)
			}
		}
		holds("no such file")
		write("old")
		holds("old")
		for _, half := range []string{"", "ne", "new-sec"} {
			write(half)
			holds("old")
			time.Sleep(apart - 1)
			holds("old")
		}
		write("new-secret")
		s.Look(t.Context())
		holds("old")
		time.Sleep(apart)
		holds("new-secret")
		must(t, os.Remove(path))
		holds("new-secret")
		time.Sleep(apart)
		holds("no such file")
		write("restored")
		holds("no such file")
		s.Settle(t.Context())
		holds("restored")
	})
}

// TestSteady_AnswersAllWhoAskFromOneLook: hundreds of servers name one CA file.
func TestSteady_AnswersAllWhoAskFromOneLook(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ca.pem")
	must(t, os.WriteFile(path, []byte("ca"), 0o600))
	var s Steady
	before, err := s.Sum(path)
	must(t, err)
	must(t, os.Remove(path))
	if again, err := s.Sum(path); err != nil || again != before {
		t.Errorf("the file was read again: %v", err)
	}
}

// TestSteady_SettleEndsWithAFileThatGoesOnChanging.
func TestSteady_SettleEndsWithAFileThatGoesOnChanging(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	must(t, os.WriteFile(path, nil, 0o600))
	synctest.Test(t, func(t *testing.T) {
		var s Steady
		s.Look(t.Context())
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
		s.Settle(ctx)
		if took := time.Since(began); took > 2*apart {
			t.Errorf("took %v", took)
		}
	})
}

func TestSteady_LimitsWhatIsReturnedAndNotWhatIsCompared(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	must(t, os.WriteFile(path, make([]byte, 2048), 0o600))
	var s Steady
	if _, err := s.Read(path, 1024); err == nil || !strings.Contains(err.Error(), "larger than 1 KiB") {
		t.Error(err)
	}
	if content, err := s.Read(path, 2048); err != nil || len(content) != 2048 {
		t.Errorf("%d bytes, %v", len(content), err)
	}
}
