package cluster

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/internal/testkit/waitfor"
)

// memberlist never heals a partition by itself, so this depends on our rejoin loop.
func TestCluster_HealsAfterALongPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		nodes := fleet.startNodes(5)
		defer fleet.closeAll()
		waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(5, nodes...) })
		for range 2 {
			fleet.net.Partition(nodeIPs(0, 2), nodeIPs(2, 5))
			waitfor.Success(t, time.Minute, func() error { return checkMemberCount(2, nodes[:2]...) })
			waitfor.Success(t, time.Minute, func() error { return checkMemberCount(3, nodes[2:]...) })
			time.Sleep(2 * time.Minute)
			fleet.net.Heal(nodeIPs(0, 2), nodeIPs(2, 5))
			waitfor.Success(t, 30*time.Second, func() error { return checkMemberCount(5, nodes...) })
		}
	})
}

func TestDo_EveryMemberAnswersEveryOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		nodes := fleet.startNodes(3)
		defer fleet.closeAll()
		waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(3, nodes...) })
		for _, from := range nodes {
			<-from.Joined()
			for _, to := range nodes {
				if from == to {
					continue
				}
				if err := postAndCheck(t.Context(), from, to, "hello"); err != nil {
					t.Error(err)
				}
			}
		}
	})
}

func TestHandler_PanicIsAnErrorOfOneRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		var log logtest.Buffer
		nodes := fleet.startNodes(2, func(c *Config) {
			c.Log = log.Logger(slog.LevelInfo)
			c.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/x" {
					panic("token-canary")
				}
				panic(http.ErrAbortHandler)
			})
		})
		defer fleet.closeAll()
		waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(2, nodes...) })
		status := func(path string) (int, error) {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, path, nil)
			if err != nil {
				t.Fatal(err)
			}
			resp, err := nodes[0].Do(req, nodes[1].Self())
			if err != nil {
				return 0, err
			}
			return resp.StatusCode, resp.Body.Close()
		}
		if code, err := status("/x"); code != http.StatusInternalServerError || err != nil {
			t.Errorf("a panic: %d, %v", code, err)
		}
		if log.CountLines("(panic) while responding to a peer") != 1 || log.CountLines("token-canary") != 0 {
			t.Errorf("want the panic in the log, but not its value:\n%s", log.String())
		}
		if code, err := status("/abort"); err == nil {
			t.Errorf("aborted response: status %d", code)
		}
		if err := nodes[0].Ping(t.Context(), nodes[1].Self()); err != nil {
			t.Error(err)
		}
	})
}

func TestDo_BodiesAreBoundedBothWays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		nodes := fleet.startNodes(2, func(c *Config) {
			c.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if _, err := io.Copy(io.Discard, r.Body); err != nil {
					w.WriteHeader(http.StatusRequestEntityTooLarge)
					return
				}
				_, _ = w.Write(make([]byte, maxBody+1))
			})
		})
		defer fleet.closeAll()
		waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(2, nodes...) })
		send := func(n int) (status int, got int64, _ error) {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "/x", bytes.NewReader(make([]byte, n)))
			if err != nil {
				t.Fatal(err)
			}
			resp, err := nodes[0].Do(req, nodes[1].Self())
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = resp.Body.Close() }()
			got, err = io.Copy(io.Discard, resp.Body)
			return resp.StatusCode, got, err
		}
		if code, _, _ := send(maxBody + 1); code != http.StatusRequestEntityTooLarge {
			t.Errorf("oversized request body: status %d", code)
		}
		if code, n, err := send(maxBody); code != http.StatusOK || !errors.As(err, new(*http.MaxBytesError)) || n > maxBody {
			t.Errorf("oversized response: status %d, %d bytes, %v", code, n, err)
		}
	})
}

func TestScale_TwentyNodesSeeAllWithinSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		nodes := fleet.startNodes(20)
		defer fleet.closeAll()
		start := time.Now()
		waitfor.Success(t, 15*time.Second, func() error { return checkMemberCount(20, nodes...) })
		t.Logf("20 nodes see all after %v", time.Since(start))
	})
}
