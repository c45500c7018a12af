package gossip

import (
	"bytes"
	"errors"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/internal/wireformat"
	"orthanc-oauth/cluster"
)

func TestWire_EntryAndRefusalComeBackAsSent(t *testing.T) {
	h := http.Header{}
	in := backend.Entry{Gen: 7, ID: backend.NewID(), Value: []byte("sealed"), TTL: 90*time.Second + 999*time.Microsecond, Age: time.Minute + 999*time.Microsecond}
	setEntry(h, in)
	out, err := readEntry(h, in.Value)
	if err != nil || out.Stamp != in.Stamp || !bytes.Equal(out.Value, in.Value) {
		t.Fatalf("entry: %+v, %v", out, err)
	}
	if out.TTL > in.TTL {
		t.Fatalf("remaining grew from %v to %v on its way", in.TTL, out.TTL)
	}
	if out.Age != time.Minute {
		t.Fatalf("age of %v came as %v, want it rounded down", in.Age, out.Age)
	}
	setRefusal(h, &backend.Refusal{Code: "AUTH-003", Clue: "K3QZ7TA", Reach: backend.Unreachable, RetryAfter: 3 * time.Second, Err: errors.New("secret text")})
	r, err := readRefusal(h)
	if err != nil || r.Code != "AUTH-003" || r.Clue != "K3QZ7TA" || r.Reach != backend.Unreachable || r.RetryAfter != 3*time.Second || r.Err != nil {
		t.Fatalf("refusal: %+v, %v", r, err)
	}
	for k, v := range h {
		if strings.Contains(strings.Join(v, ""), "secret text") {
			t.Errorf("header %s carries the cause", k)
		}
	}
}

func TestWire_RejectsMalformedFields(t *testing.T) {
	header := func(k, v string) http.Header {
		h := http.Header{}
		h.Set(hStamp, "1."+strings.Repeat("0", 32))
		h.Set(hTTL, "1")
		h.Set(k, v)
		return h
	}
	for name, h := range map[string]http.Header{
		"stamp without id":   header(hStamp, "12"),
		"stamp too large":    header(hStamp, "18446744073709551616."+strings.Repeat("0", 32)),
		"stamp, short id":    header(hStamp, "1.abcd"),
		"ttl negative":       header(hTTL, "-1"),
		"ttl of two days":    header(hTTL, "172800000"),
		"ttl not a number":   header(hTTL, "1e3"),
		"ttl missing":        header(hTTL, ""),
		"ttl beyond 32 bits": header(hTTL, "99999999999"),
		"age negative":       header(hAge, "-1"),
		"age of two days":    header(hAge, "172800000"),
	} {
		if e, err := readEntry(h, nil); !errors.Is(err, errMalformed) {
			t.Errorf("%s: %+v, %v", name, e, err)
		}
	}
	if _, err := readEntry(header(hTTL, "1"), make([]byte, maxBody+10)); !errors.Is(err, errMalformed) {
		t.Errorf("oversized value: %v", err)
	}
	server := strings.Repeat("0", 16)
	for _, c := range []string{server, "0:", ":a", server + "00:a", server[:15] + ":a", server[:15] + "g:a", server[:14] + "é:a"} {
		if w, err := readWant(http.Header{hRejection: {c}}); !errors.Is(err, errMalformed) {
			t.Errorf("rejection %q: %+v, %v", c, w.Rejection, err)
		}
	}
	for _, text := range []string{"1", "1:", ":1", "-1:1", "1:-1", "x:1", "1099511627777:1", "1:86400001", "1:1:1"} {
		if f, err := readFloor(http.Header{hFloor: {text}}); !errors.Is(err, errMalformed) {
			t.Errorf("floor %q: %+v, %v", text, f, err)
		}
	}
	for _, text := range []string{"", "-1", "soon", "86400001"} {
		err := readCooldown(http.Header{hCooldown: {text}}, rejectedBy(backend.Stamp{}, backend.Server{}))
		if !errors.Is(err, errMalformed) {
			t.Errorf("cooldown %q: %v", text, err)
		}
	}
	for _, code := range []string{"AUTH 003", "a\nb", strings.Repeat("A", 17)} {
		h := http.Header{hCode: {code}, hRetry: {"1"}}
		if _, err := readRefusal(h); !errors.Is(err, errMalformed) {
			t.Errorf("code %q: %v", code, err)
		}
	}
}

func TestWire_WantComesBackAsSent(t *testing.T) {
	server := backend.Server{0xfe, 1}
	for _, c := range []backend.Rejection{
		{},
		{Server: server, Accepted: true},
		{Server: server, Confirmed: true},
		{Server: server, Ambiguous: true},
		{Server: server, Due: true},
		{Server: server, Accepted: true, Confirmed: true, Ambiguous: true, Due: true},
	} {
		in := backend.Want{Stale: backend.Stamp{Gen: 7, ID: backend.NewID()}, Rejection: &c}
		out, err := readWant(wantHeader(in))
		if err != nil || out.Stale != in.Stale || out.Rejection == nil || *out.Rejection != c {
			t.Errorf("%+v of %v came as %+v, %v", c, in.Stale, out, err)
		}
	}
	if out, err := readWant(wantHeader(backend.Want{})); err != nil || !out.Stale.IsZero() || out.Rejection != nil {
		t.Errorf("the zero Want came back as %+v, %v", out, err)
	}
	later := http.Header{hRejection: {server.String() + ":aZ9"}} // as a later build might send it
	if out, err := readWant(later); err != nil || *out.Rejection != (backend.Rejection{Server: server, Accepted: true}) {
		t.Errorf("letters that are not known: %+v, %v", out.Rejection, err)
	}
}

func TestWire_FloorAndCooldownComeBackAsSent(t *testing.T) {
	h := http.Header{}
	setFloor(h, backend.Floor{})
	if f, err := readFloor(h); err != nil || f != (backend.Floor{}) || len(h) > 0 {
		t.Errorf("no floor came as %+v, %v", f, err)
	}
	setFloor(h, backend.Floor{Gen: backend.MaxGen, TTL: time.Hour + 999*time.Microsecond})
	if f, err := readFloor(h); err != nil || f != (backend.Floor{Gen: backend.MaxGen, TTL: time.Hour}) {
		t.Errorf("floor: %+v, %v", f, err)
	}
	want := rejectedBy(backend.Stamp{Gen: 1}, backend.Server{1})
	setCooldown(h, &backend.CooldownError{By: backend.Rejection{Server: backend.Server{2}}, Left: time.Minute})
	p, ok := errors.AsType[*backend.CooldownError](readCooldown(h, want))
	if !ok || p.Left != time.Minute || p.By != *want.Rejection {
		t.Errorf("cooldown: %+v", p)
	}
	// A caller that reported no rejection never gets a cooldown error, whatever a peer sends.
	if err := readCooldown(h, backend.Want{}); !errors.Is(err, errMalformed) {
		t.Errorf("cooldown without a rejection: %v", err)
	}
}

func TestWire_MissingAgeIsReadAsZero(t *testing.T) {
	h := http.Header{}
	setEntry(h, backend.Entry{Gen: 7, ID: backend.NewID(), TTL: time.Minute, Age: time.Hour})
	h.Del(hAge)
	if e, err := readEntry(h, []byte("sealed")); err != nil || e.Age != 0 {
		t.Fatalf("%v old, %v", e.Age, err)
	}
}

func testRecords() []digestRecord {
	p, _ := prefixOf(strings.Repeat("ab", 32))
	return []digestRecord{
		{kind: recEntry, prefix: p, stamp: backend.Stamp{Gen: 3, ID: backend.ID{1}}, remaining: time.Hour},
		{kind: recFloor, prefix: p, stamp: backend.Stamp{Gen: 2}, remaining: time.Minute},
		{kind: recBackoff, prefix: p, remaining: 30 * time.Second, code: "AUTH-001"},
		{kind: recRejection, prefix: p, stamp: backend.Stamp{Gen: 4, ID: backend.ID{3}}, server: backend.Server{5}, proof: [proofLen]byte{6}},
	}
}

func TestDigest_ComesBackAsSent(t *testing.T) {
	b := beginDigest("node-1")
	for _, r := range testRecords() {
		b = r.appendTo(b)
	}
	from, got, err := parseDigest(b)
	if err != nil || from != "node-1" || len(got) != len(testRecords()) {
		t.Fatalf("%q, %+v, %v", from, got, err)
	}
	for i, want := range testRecords() {
		if got[i] != want {
			t.Errorf("record %d: %+v, want %+v", i, got[i], want)
		}
	}
}

func TestDigest_UnknownRecordEndsItQuietly(t *testing.T) {
	b := testRecords()[0].appendTo(beginDigest("n"))
	b = append(b, 'Z', 1, 2, 3)
	if _, got, err := parseDigest(b); err != nil || len(got) != 1 {
		t.Fatalf("%+v, %v; want the record before the unknown one", got, err)
	}
}

func FuzzParseDigest(f *testing.F) {
	b := beginDigest("node-1")
	for _, r := range testRecords() {
		b = r.appendTo(b)
	}
	f.Add(b)
	f.Add([]byte{1, 200})
	f.Fuzz(func(t *testing.T, b []byte) {
		_, records, err := parseDigest(b)
		for _, r := range records {
			if r.remaining < 0 || r.remaining > backend.MaxTTL || r.kind == recBackoff && !wireformat.IsCode(r.code) {
				t.Fatalf("accepted %+v (%v)", r, err)
			}
		}
	})
}

func FuzzMessageFields(f *testing.F) {
	f.Add("1."+strings.Repeat("0", 32), "1000", "AUTH-001", "5:5", strings.Repeat("0", 16)+":ad", []byte("v"))
	f.Add("", "", "", "", "", []byte{})
	f.Fuzz(func(t *testing.T, stamp, ms, code, floor, refused string, body []byte) {
		h := http.Header{hStamp: {stamp}, hTTL: {ms}, hAge: {ms}, hCode: {code}, hRetry: {ms}}
		if e, err := readEntry(h, body); err == nil && (e.TTL < 0 || e.Age < 0 || e.Age > backend.MaxTTL || e.TTL > backend.MaxTTL || len(e.Value) > backend.MaxValue) {
			t.Fatalf("accepted %+v", e)
		}
		if r, err := readRefusal(h); err == nil && r != nil && (r.RetryAfter > backend.MaxRetryAfter || !wireformat.IsCode(r.Code)) {
			t.Fatalf("accepted %+v", r)
		}
		if f, err := readFloor(http.Header{hFloor: {floor}}); err == nil && (f.Gen > backend.MaxGen || f.TTL < 0 || f.TTL > backend.MaxTTL) {
			t.Fatalf("accepted %+v", f)
		}
		want, err := readWant(http.Header{hStale: {stamp}, hRejection: {refused}})
		if err != nil || want.Rejection == nil {
			return
		}
		if again, err := readWant(wantHeader(want)); err != nil || again.Stale != want.Stale || *again.Rejection != *want.Rejection {
			t.Fatalf("%+v of %+v became %+v (%v)", *want.Rejection, want.Stale, again, err)
		}
	})
}

func TestVersion_HighestInCommon(t *testing.T) {
	for _, c := range []struct {
		low, high uint8
		want      int
		ok        bool
	}{
		{1, 1, 1, true},
		{1, 9, 1, true}, // a newer peer that still supports version 1
		{2, 3, 1, false},
		{0, 0, 0, false},
	} {
		v, ok := commonVersion(cluster.Member{Meta: cluster.Meta{ProtocolMin: c.low, ProtocolMax: c.high}})
		if ok != c.ok || ok && v != c.want {
			t.Errorf("peer with versions %d to %d: chose %d, %v", c.low, c.high, v, ok)
		}
	}
	for header, want := range map[string]bool{"1": true, "2": false, "0": false, "": false, "x": false} {
		if supportsVersion(header) != want {
			t.Errorf("version %q: understood %v", header, !want)
		}
	}
}

func TestReadReply_SubtractsTheRoundTripFromARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, ex := newStandalone(t), exchangeID{op: opLead, from: "a", to: "b", nonce: "n"}
		for _, c := range []struct{ sent, trip, want time.Duration }{
			{30 * time.Second, 400 * time.Millisecond, 29600 * time.Millisecond},
			{time.Second, 3 * time.Second, 0},
		} {
			res := &http.Response{StatusCode: http.StatusOK, Header: http.Header{hStatus: {string(statusRefused)}}, Body: http.NoBody}
			setRefusal(res.Header, &backend.Refusal{Code: "AUTH-003", RetryAfter: c.sent})
			g.signMessage(testKey, ex, labelResponse, res.Header, nil)
			if r, err := g.readReply(res, testKey, ex, g.cfg.Clock.Now()-c.trip); err != nil || r.refusal.RetryAfter != c.want {
				t.Errorf("%v after %v: %+v, %v; want %v", c.sent, c.trip, r.refusal, err, c.want)
			}
		}
	})
}

func TestReadReporter_AcceptsOnlyMemberNames(t *testing.T) {
	for name, want := range map[string]string{" Zürich 1 ": " Zürich 1 ", "two\nlines": "", "\xff": "", strings.Repeat("n", maxName+1): ""} {
		header := http.Header{}
		setRefusal(header, &backend.Refusal{ReportedBy: name})
		if got := readReporter(header); got != want {
			t.Errorf("%q is read as %q", name, got)
		}
	}
}
