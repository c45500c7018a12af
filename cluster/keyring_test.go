package cluster

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/testkit/waitfor"
	"orthanc-oauth/internal/testkit/wintext"
)

func TestKey_AnotherSecretNeverJoinsAndIsCountedOnBothSides(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		nodes := fleet.startNodes(2)
		defer fleet.closeAll()
		wrong := fleet.startNode(2, func(c *Config) { c.Secrets = [][]byte{testSecret(9)} })
		other := fleet.startNode(3, func(c *Config) { c.ClusterName = "staging" })
		waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(2, nodes...) })
		time.Sleep(time.Minute)
		if err := errors.Join(checkMemberCount(2, nodes...), checkMemberCount(1, wrong, other)); err != nil {
			t.Error(err)
		}
		for _, c := range []*Cluster{wrong, other} {
			if s := c.Status(); s.Joined || s.Refused["refused client key"] == 0 || s.JoinError == "" {
				t.Errorf("the node with the wrong secret: %+v", s)
			}
		}
		if s := nodes[0].Status(); s.Refused["refused server key"] == 0 {
			t.Errorf("the member: %+v", s.Refused)
		}
		if err := postAndCheck(t.Context(), nodes[0], nodes[1], "undisturbed"); err != nil {
			t.Error(err)
		}
		if err := postAndCheck(t.Context(), wrong, nodes[0], "x"); !errors.Is(err, errWrongKey) {
			t.Errorf("a request without the key: %v", err)
		}
	})
}

func TestReadSecrets_ReadsWhatKeygenWritesAndSaysWhatIsWrong(t *testing.T) {
	encode := base64.StdEncoding.EncodeToString
	one, two := encode(testSecret(1)), encode(testSecret(2))
	for content, wrong := range map[string]string{
		one + "\r\n\n" + two + "\n":             "",
		"\ufeff" + one + "\n" + two:             "",
		string(testSecret(200)):                 "is not base64",
		encode(testSecret(1)[1:]):               "31 bytes",
		"\n\n":                                  "is empty",
		strings.Repeat(one+"\n", 4):             "4 secrets",
		wintext.UTF16(one + "\n" + two + "\n"):  "",
		one + "\n" + wintext.AppendedUTF16(two): "as UTF-8",
	} {
		file := filepath.Join(t.TempDir(), "gossip.key")
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		switch got, err := ReadSecrets(file); {
		case wrong == "" && (err != nil || !slices.EqualFunc(got, [][]byte{testSecret(1), testSecret(2)}, bytes.Equal)):
			t.Errorf("%q: %x, %v", content, got, err)
		case wrong != "" && (err == nil || !strings.Contains(err.Error(), wrong) || !strings.Contains(err.Error(), strconv.Quote(file))):
			t.Errorf("%q: error %v, want %q", content, err, wrong)
		}
	}
}

// sometimesSlowHandler delays every tenth response by half a second, so that closing its connection
// abruptly would break it.
func sometimesSlowHandler() http.Handler {
	var answers atomic.Int64
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if answers.Add(1)%10 == 0 {
			time.Sleep(500 * time.Millisecond)
		}
		echoHandler(w, r)
	})
}

// startRequestLoad makes every node send requests to every other until stop is called, which
// returns their number. No request may fail.
func startRequestLoad(t *testing.T, nodes []*Cluster) (stop func() int64) {
	t.Helper()
	end, sent := make(chan struct{}), atomic.Int64{}
	var wg sync.WaitGroup
	for i, from := range nodes {
		wg.Go(func() {
			for n := 0; ; n++ {
				select {
				case <-end:
					return
				case <-time.After(80 * time.Millisecond):
				}
				to := nodes[(i+1+n%(len(nodes)-1))%len(nodes)]
				if err := postAndCheck(t.Context(), from, to, "x"); err != nil {
					t.Errorf("request %d: %v", sent.Load(), err)
					return
				}
				sent.Add(1)
			}
		})
	}
	return func() int64 {
		close(end)
		wg.Wait()
		return sent.Load()
	}
}

// rotateSecrets moves a fleet from secret 1 to secret 2 in the three documented steps.
func rotateSecrets(t *testing.T, nodes []*Cluster) {
	t.Helper()
	for _, ring := range [][][]byte{{testSecret(1), testSecret(2)}, {testSecret(2), testSecret(1)}, {testSecret(2)}} {
		for _, c := range nodes {
			if err := c.SetSecrets(ring); err != nil {
				t.Fatal(err)
			}
			time.Sleep(3 * time.Second)
		}
		time.Sleep(10 * time.Second)
	}
}

func TestRotation_LosesNoRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		nodes := fleet.startNodes(3, func(c *Config) { c.Handler = sometimesSlowHandler() })
		defer fleet.closeAll()
		waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(3, nodes...) })
		stop := startRequestLoad(t, nodes)
		rotateSecrets(t, nodes)
		if n := stop(); n < 500 {
			t.Fatalf("only %d requests", n)
		}
		if err := checkMemberCount(3, nodes...); err != nil {
			t.Error(err)
		}
		want := fmt.Sprint([]Fingerprint{testKeyring(t, "default", testSecret(2)).fingerprints[0]})
		for _, c := range nodes {
			for _, m := range c.Members() {
				if got := fmt.Sprint(m.Meta.Fingerprints); got != want {
					t.Errorf("%s sees %s with %s, want %s", c.Self().Name, m.Name, got, want)
				}
			}
		}
		// The old secret must be useless now, on old connections and on new ones.
		late := fleet.startNode(3, func(c *Config) { c.Secrets = [][]byte{testSecret(1)} })
		time.Sleep(time.Minute)
		if err := errors.Join(checkMemberCount(3, nodes...), checkMemberCount(1, late)); err != nil {
			t.Error(err)
		}
	})
}

func TestRotation_ResponsesCloseOldConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		nodes := fleet.startNodes(2)
		defer fleet.closeAll()
		waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(2, nodes...) })
		closes := func() bool {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "/x", nil)
			if err != nil {
				t.Fatal(err)
			}
			resp, err := nodes[0].Do(req, nodes[1].Self())
			if err != nil {
				t.Fatal(err)
			}
			_, _ = io.Copy(io.Discard, resp.Body) // Otherwise the connection is not reused.
			_ = resp.Body.Close()
			return resp.Close
		}
		for range 2 {
			if closes() {
				t.Fatal("a connection is not kept")
			}
		}
		if err := nodes[1].SetSecrets([][]byte{testSecret(1), testSecret(2)}); err != nil {
			t.Fatal(err)
		}
		if !closes() {
			t.Error("the first answer after a rotation keeps its connection")
		}
		closes() // The pool may have held a second old connection.
		if closes() {
			t.Error("a new connection is closed, too")
		}
	})
}
