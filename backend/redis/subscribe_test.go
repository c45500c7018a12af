package redis

import (
	"context"
	"slices"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"orthanc-oauth/backend"
)

var testKey = strings.Repeat("0123456789abcdef", 4)

// Any client that may publish can send any message.
func TestHandleMessage_QueuesReadsOnlyForConfiguredKeys(t *testing.T) {
	const own = "its own"
	other := strings.Repeat("f", 64)
	for message, reads := range map[string]bool{
		testKey + " " + other:             true,
		testKey:                           true,
		own:                               false,
		other + " " + other:               false,
		testKey + "0 " + other:            false,
		"":                                false,
		" ":                               false,
		strings.Repeat("x", 1<<20):        false,
		testKey + " " + other + " a hint": false,
	} {
		r, err := New(Config{})
		if err != nil {
			t.Fatal(err)
		}
		if err := r.Close(t.Context()); err != nil { // stops the reader, so that queued keys stay in the queue
			t.Fatal(err)
		}
		r.SetKeys([]string{testKey})
		if message == own {
			message = r.changeMessage(testKey)
		}
		r.handleMessage(&goredis.Message{Payload: message})
		var got, want []any
		r.readQueue.Range(func(key, _ any) bool { got = append(got, key); return true })
		if reads {
			want = []any{testKey}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%.80q: reads %v, want %v", message, got, want)
		}
	}
}

// A hint is passed on if this node is configured for its key and does not have the replacement yet.
func TestHandleMessage_PassesHintsOn(t *testing.T) {
	r, err := New(Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.Close(context.Background()) })
	r.SetKeys([]string{testKey})
	var hints []backend.Want
	r.Watch(func(key string, c backend.Change) {
		if c.Replacing.Rejection != nil {
			hints = append(hints, c.Replacing)
		}
	})
	w := backend.Want{Stale: backend.Stamp{Gen: 7, ID: backend.ID{1}}, Rejection: &backend.Rejection{Server: backend.Server{9}}}
	hintFrom := func(from, key string) string { return (&Redis{selfID: from}).rejectionHint(key, w) }
	for _, message := range []string{
		hintFrom(r.selfID, testKey),
		hintFrom("another", strings.Repeat("f", 64)),
		strings.TrimSuffix(hintFrom("another", testKey), "0"),
		hintFrom("another", testKey) + " ",
		hintFrom("another", testKey), // the only valid hint
	} {
		r.handleMessage(&goredis.Message{Payload: message})
	}
	if len(hints) != 1 || hints[0].Stale != w.Stale || *hints[0].Rejection != *w.Rejection {
		t.Errorf("reported %+v", hints)
	}
	r.local.Merge(testKey, backend.Entry{Gen: 8, ID: backend.ID{2}, Value: []byte("x"), TTL: 1e9})
	r.handleMessage(&goredis.Message{Payload: hintFrom("another", testKey)})
	if len(hints) != 1 {
		t.Error("passed on a hint for a token that was already replaced")
	}
}
