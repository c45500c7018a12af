package labels

import (
	"errors"
	"strings"
	"testing"

	"orthanc-oauth/internal/domain/orthanc"
)

func TestApplySharedWrites(t *testing.T) {
	errDown := errors.New("down")
	for _, c := range []struct {
		name      string
		isShared  bool
		isDropped bool
		errs      map[string]error
		want      string // These are the writes, and what is left to do.
	}{
		{name: "an Orthanc alone", want: "PUT /instances/a.1"},
		{name: "a shared database", isShared: true, want: "PUT /studies/a, PUT /instances/a.1"},
		{name: "a drop before the write", isShared: true, isDropped: true, want: "DELETE /instances/a.1"},
		{name: "a deleted instance", errs: map[string]error{"/instances/": orthanc.ErrNotFound}, want: "unlabelled, look up"},
		{name: "a database that fails", errs: map[string]error{"/instances/": errDown}, want: "unlabelled, retry"},
	} {
		db := &database{errs: c.errs}
		l := newSync(db, c.isShared)
		if c.isDropped {
			l.backlog.Drop(onlyGroup(l), []string{"a.1"})
		}
		err := l.ApplySharedWrites(t.Context())
		got := db.writes
		if l.backlog.LacksLabel(pacs.Hash, "a.1") {
			got = append(got, "unlabelled")
		}
		if len(l.suspects) > 0 {
			got = append(got, "look up")
		}
		if err != nil && l.backlog.PendingWrites() > 0 {
			got = append(got, "retry")
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

// Only the journal says that an image was dropped just before a crash. Its label alone would have it sent.
func TestRefresh_ReadsNoLabelsBeforeTheJournalIsLoaded(t *testing.T) {
	errRead := errors.New("the labels were read")
	l := newSync(&database{errs: map[string]error{"/tools/labels": errRead}}, true)
	if err := l.Refresh(t.Context()); err != nil {
		t.Errorf("before the journal is loaded: %v", err)
	}
	l.rt.MarkLoadedLocked()
	if err := l.Refresh(t.Context()); !errors.Is(err, errRead) {
		t.Errorf("the labels were not read afterwards either: %v", err)
	}
}
