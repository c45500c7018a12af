package gossip

import (
	"bytes"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/testenv"
)

// sendSigned sends a hand-made request from one node to another, with a valid MAC.
func (f *testFleet) sendSigned(from, to *testNode, op string, header map[string]string, body []byte) *http.Response {
	f.t.Helper()
	return f.sendRaw(from, to, op, header, body, true)
}

func (f *testFleet) sendRaw(from, to *testNode, op string, header map[string]string, body []byte, signed bool) *http.Response {
	f.t.Helper()
	req, err := http.NewRequestWithContext(f.t.Context(), http.MethodPost, op, bytes.NewReader(body))
	if err != nil {
		f.t.Fatal(err)
	}
	req.Header.Set(hVersion, "1")
	req.Header.Set(hKey, testKey)
	for k, v := range header {
		req.Header.Set(k, v)
	}
	ex := exchangeID{op: op, from: from.cluster.Self().ID, to: to.cluster.Self().ID, nonce: "n"}
	req.Header.Set(hNonce, ex.nonce)
	if signed {
		from.gossip.signMessage(testKey, ex, labelRequest, req.Header, body)
	}
	res, err := from.cluster.Do(req, to.cluster.Self())
	if err != nil {
		f.t.Fatalf("%s: %v", op, err)
	}
	f.t.Cleanup(func() { res.Body.Close() })
	return res
}

func TestPeer_MalformedRequestGetsTheSenderBanned(t *testing.T) {
	id := strings.Repeat("0", 31) + "1"
	for name, m := range map[string]struct {
		op     string
		header map[string]string
		body   int
	}{
		"stamp":        {opPush, map[string]string{hStamp: "x"}, 0},
		"ttl":          {opPush, map[string]string{hStamp: "1." + id, hTTL: "-5"}, 0},
		"huge":         {opPush, map[string]string{hStamp: "1." + id, hTTL: "60000"}, backend.MaxValue + 1},
		"floor":        {opPush, map[string]string{hFloor: "zz:1"}, 0},
		"high floor":   {opPeek, map[string]string{hFloor: "18446744073709551615:1000"}, 0},
		"endless":      {opPeek, map[string]string{hFloor: "1:99999999999"}, 0},
		"stale":        {opLead, map[string]string{hStale: "1.zz"}, 0},
		"rejection":    {opLead, map[string]string{hStale: "1." + id, hRejection: "somebody"}, 0},
		"code":         {opPush, map[string]string{hCode: "DROP TABLE", hRetry: "1"}, 0},
		"confirmation": {opConfirm, map[string]string{hStale: "1." + id}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, 3, func(t *testing.T, f *testFleet) {
				res := f.sendSigned(f.nodes[0], f.nodes[1], m.op, m.header, make([]byte, m.body))
				if res.StatusCode != http.StatusBadRequest {
					t.Errorf("status %d", res.StatusCode)
				}
				if !f.nodes[1].gossip.suspects.has(f.nodes[0].cluster.Self().ID) {
					t.Error("the sender was not banned")
				}
				// The node that banned the sender may acquire a second token, but no caller fails.
				if _, errs := f.fillAll(1, backend.Stamp{}); len(errs) > 0 || f.idp.callCount() > 2 {
					t.Errorf("%d acquisitions, errors %v", f.idp.callCount(), errs)
				}
			})
		})
	}
}

func TestPeer_GenerationsFarAheadAreNotHeld(t *testing.T) {
	inFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.mustFillAll(1, backend.Stamp{})
		f.sendSigned(f.nodes[0], f.nodes[1], opPush, map[string]string{
			hStamp: "18446744073709551615." + strings.Repeat("f", 32), hTTL: "3600000",
		}, []byte("forged"))
		if e, _ := f.nodes[1].gossip.store.Get(testKey); string(e.Value) == "forged" {
			t.Fatal("an absurd generation displaced the entry")
		}
	})
}

func TestPeer_EntryThatFailsValidationIsNotStored(t *testing.T) {
	inFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.nodes[1].serveKeys(fakeCredentials{fill: f.nodes[1].fill, validateErr: errors.New("does not open")}, testKey)
		forged := backend.Entry{Gen: 1, ID: backend.NewID(), Value: []byte("forged"), TTL: time.Hour}
		f.nodes[0].gossip.store.Merge(testKey, forged)
		f.sendSigned(f.nodes[0], f.nodes[1], opPush, map[string]string{hStamp: formatStamp(forged.Stamp), hTTL: "3600000"}, nil)
		if _, ok := f.nodes[1].gossip.store.Get(testKey); ok {
			t.Fatal("held")
		}
		if !f.nodes[1].gossip.suspects.has(f.nodes[0].cluster.Self().ID) {
			t.Error("the sender was not banned")
		}
	})
}

func TestPeer_UnknownKeyGetsStatusUnknown(t *testing.T) {
	inFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.nodes[1].serveKeys(fakeCredentials{}, testKey)
		for _, op := range []string{opLead, opPeek, opPush, opWait, opConfirm} {
			res := f.sendSigned(f.nodes[0], f.nodes[1], op, nil, nil)
			if got := res.Header.Get(hStatus); got != string(statusUnknown) {
				t.Errorf("%s: answer %q", op, got)
			}
		}
	})
}

// failingOp returns a middleware that responds to op with status 500, like a broken peer.
func failingOp(op string) func(http.Handler) http.Handler {
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == op {
				http.Error(w, "", http.StatusInternalServerError)
				return
			}
			next.ServeHTTP(w, r)
		})
	}
}

// A sender without the credential cannot use up the generations. Later tokens are still served,
// refreshed and replaced.
func TestPeer_ForgedGenerationsDoNotBlockAcquisitions(t *testing.T) {
	testenv.SkipIfShort(t)
	last := strconv.FormatUint(backend.MaxGen, 10)
	for name, m := range map[string]struct {
		op     string
		header map[string]string
	}{
		"floor":     {opPush, map[string]string{hFloor: last + ":86400000"}},
		"lead":      {opLead, map[string]string{hStale: last + "." + strings.Repeat("f", 32)}},
		"rejection": {opLead, map[string]string{hStale: last + "." + strings.Repeat("f", 32), hRejection: serverX.String() + ":a"}},
		"wait":      {opWait, map[string]string{hStale: last + "." + strings.Repeat("f", 32)}},
		"confirm":   {opConfirm, map[string]string{hStale: last + "." + strings.Repeat("f", 32), hRejection: serverX.String() + ":"}},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, 4, func(t *testing.T, f *testFleet) {
				f.mustFillAll(1, backend.Stamp{})
				for range 3 {
					f.sendRaw(f.nodes[0], f.nodes[1], m.op, m.header, nil, false)
				}
				time.Sleep(time.Second)
				was := f.idp.callCount()
				token := f.mustFillAll(1, backend.Stamp{})
				time.Sleep(time.Minute) // any ban of the sender is over
				for i := range 4 {
					time.Sleep(5 * time.Second)
					token = f.mustFillAll(1, token.Stamp)
					time.Sleep(time.Second)
					token = f.mustReplace(f.nodes[i], rejectedBy(token.Stamp, backend.Server{byte(i)}))
				}
				time.Sleep(time.Second)
				wantHeld(t, token, f.nodes...)
				if extra := f.idp.callCount() - was - 8; extra > 0 {
					t.Errorf("%d more acquisitions than expected", extra)
				}
			})
		})
	}
}

// A restarted leader has seen no generation, even if the fleet has made more than a million
// acquisitions. It accepts the stamp in a request, because the MAC proves the credential.
func TestLead_RestartedLeaderTrustsAnAuthenticatedGeneration(t *testing.T) {
	inFleet(t, 3, func(t *testing.T, f *testFleet) {
		order := f.nodesInOrder()
		const gen = 1 << 30
		stale := backend.Stamp{Gen: gen, ID: backend.NewID()}
		res := f.sendSigned(order[2], order[0], opLead, map[string]string{hStale: formatStamp(stale)}, nil)
		if got := res.Header.Get(hStatus); got != string(statusToken) {
			t.Fatalf("answer %q", got)
		}
		time.Sleep(time.Second)
		if e := f.mustFillAll(1, backend.Stamp{}); e.Gen != gen+1 {
			t.Errorf("generation %d, want the next", e.Gen)
		}
		f.wantCalls(1)
		last := backend.Stamp{Gen: backend.MaxGen + 1, ID: backend.NewID()}
		if res := f.sendSigned(order[2], order[0], opLead, map[string]string{hStale: formatStamp(last)}, nil); res.StatusCode != http.StatusBadRequest {
			t.Errorf("above the ceiling: status %d", res.StatusCode)
		}
	})
}
