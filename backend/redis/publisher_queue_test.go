package redis

import (
	"context"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A node that misses the message of a delete keeps using the token until its next regular read.
func TestPublisher_AnnouncesEveryChangedKeyOnce(t *testing.T) {
	for _, test := range []struct {
		name, queued string
		failures     []error // The first attempts end with these errors.
		want         string
	}{
		{"several keys", "a b c", nil, "a b c"},
		{"a key changes again", "a b a", nil, "b a"},
		{"the connection breaks twice", "a b", []error{io.EOF, io.EOF}, "a b"},
		{"Redis stays down", "a", slices.Repeat([]error{io.EOF}, maxPublishAttempts), ""},
		{"an ACL denies the channel", "a", []error{replyError("NOPERM")}, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			var published []string
			attempts := 0
			p := newPublisher(func(_ context.Context, messages []string) error {
				if attempts++; attempts <= len(test.failures) {
					return test.failures[attempts-1]
				}
				published = append(published, messages...)
				return nil
			})
			for message := range strings.FieldsSeq(test.queued) {
				p.enqueue(message)
			}
			go p.run(t.Context())
			p.flush(t.Context(), time.Minute)
			if got := strings.Join(published, " "); got != test.want {
				t.Errorf("%s: published %q, want %q", test.name, got, test.want)
			}
		})
	}
}
