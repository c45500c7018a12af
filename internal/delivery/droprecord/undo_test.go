package droprecord

import (
	"errors"
	"testing"

	"orthanc-oauth/internal/domain/orthanc"
)

func TestUndo_RemovesOnlyTheDropsOfItsServers(t *testing.T) {
	const (
		several = `{"a":["1"],"a-b":["1"],"a-b/last_change":["7"],"a/given_up":["1"],"a/given_up_at":["1 T"],"a/last_change":["7"],"a/skip_until":["7"],"alias":["1"]}`
		every   = `{"/last_change":["9223372036854775807"],"a":["1"]}`
	)
	for name, c := range map[string]struct {
		stored  string
		servers []string
		want    string
		wantErr error
	}{
		"one server with two names":  {several, []string{"a", "alias"}, `{"a-b":["1"],"a-b/last_change":["7"]}`, nil},
		"the last server":            {`{"a":["1"]}`, []string{"a"}, `{}`, nil},
		"a server without drops":     {several, []string{"b"}, several, nil},
		"all, with a removed server": {several, []string{"a", EveryServer}, `{}`, nil},
		"all, after --withhold":      {every, []string{EveryServer}, `{}`, nil},
		"one, after --withhold":      {every, []string{"a"}, every, ErrEveryServer},
		"all, with a damaged record": {"{damaged", []string{EveryServer}, `{}`, nil},
		"one, with a damaged record": {"{damaged", []string{"a"}, "{damaged", ErrDamaged},
		"no record":                  {"", []string{EveryServer}, "", nil},
	} {
		study := &fakeStudy{}
		if c.stored != "" {
			study.store(c.stored)
		}
		for _, wantDrop := range []bool{c.want != c.stored, false} {
			hadDrop, err := Undo(orthanc.Client{Transport: study}, "study", c.servers)
			if !errors.Is(err, c.wantErr) || study.text != c.want || hadDrop != wantDrop {
				t.Errorf("%s: the record is %s, after %t and %v; want %s, %t and %v", name, study.text, hadDrop, err, c.want, wantDrop, c.wantErr)
			}
		}
		if study.writes > 1 {
			t.Errorf("%s: the record was written %d times", name, study.writes)
		}
	}
}

func TestUndo_KeepsTheDropOfAConcurrentWriter(t *testing.T) {
	study := &fakeStudy{}
	study.store(`{"a":["1"]}`)
	study.beforeWrite = func() {
		study.beforeWrite = nil
		study.store(`{"a":["1"],"b/last_change":["7"]}`)
	}
	if _, err := Undo(orthanc.Client{Transport: study}, "study", []string{"a"}); err != nil || study.text != `{"b/last_change":["7"]}` {
		t.Errorf("the record is %s, and the error %v; want only the drop for b", study.text, err)
	}
}
