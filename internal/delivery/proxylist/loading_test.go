package proxylist

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/delivery/resend/journal"
)

// faultyStore asks a function before it reads a page or writes anything.
type faultyStore struct {
	journal.Store
	beforePageRead, beforeWrite func() error
}

func (s faultyStore) GlobalProperty(id int) (string, error) {
	if s.beforePageRead != nil && id != journal.HeaderOf(id) {
		if err := s.beforePageRead(); err != nil {
			return "", err
		}
	}
	return s.Store.GlobalProperty(id)
}

func (s faultyStore) SetGlobalProperty(id int, text string) error {
	if s.beforeWrite != nil {
		return s.beforeWrite()
	}
	return s.Store.SetGlobalProperty(id, text)
}

func (s *site) startWith(store faultyStore) {
	store.Store = folderStore(s.folder)
	s.List = New(Config{Log: slog.New(slog.DiscardHandler), Servers: func() []resend.Server { return s.servers }})
	s.journal = journal.New(store, time.Now().String(), "")
	s.Start()
	synctest.Wait()
}

// startAndHang starts a process that hangs in reading the stored list. After kill, it has not read or written any more.
func (s *site) startAndHang() (kill func()) {
	list := make(chan *List, 1)
	s.startWith(faultyStore{beforePageRead: func() error {
		<-(<-list).tasks.Context().Done()
		return errors.New("killed")
	}})
	list <- s.List
	return func() { s.Abort(s.Context()) }
}

func TestLoading_ASlowListIsNotTakenForEmpty(t *testing.T) {
	for duration, isSlow := range map[time.Duration]bool{storeTimeout / 2: false, time.Minute: true} {
		withSite(t, func(s *site) {
			s.upload(attempt{}, "a.1")
			s.Close(s.Context())
			s.startWith(faultyStore{beforePageRead: func() error { time.Sleep(duration); return nil }})
			began := time.Now()
			s.upload(attempt{}, "b.1")
			isLoading := s.IsLoading(s.Context())
			if summary := s.Summary(); isLoading != isSlow || summary.IsLoading != isSlow || (summary.Fault != nil) != isSlow || time.Since(began) > storeTimeout {
				s.Errorf("%v into a reading of %v, IsLoading is %t, and the summary is %+v", time.Since(began), duration, isLoading, summary)
			}
			time.Sleep(duration)
			if s.IsLoading(s.Context()) || s.Summary().Fault != nil {
				s.Error("the list is still loading")
			}
			s.want("pacs a 1", "pacs b 1")
		})
	}
}

func TestLoading_EndsWithAnError(t *testing.T) {
	fail := func() error { return errors.New("broken disk") }
	withSite(t, func(s *site) {
		s.upload(attempt{}, "a.1")
		s.Close(s.Context())
		wantFault := func(entries ...string) {
			s.Helper()
			if fault := s.Summary().Fault; s.IsLoading(s.Context()) || fault == nil || !strings.Contains(fault.Error, "broken disk") {
				s.Errorf("the list is still loading, or its fault is %+v", fault)
			}
			s.want(entries...)
			s.Close(s.Context())
		}
		s.startWith(faultyStore{beforePageRead: fail})
		wantFault()
		s.startWith(faultyStore{beforeWrite: fail})
		wantFault("pacs a 1")
		s.start()
		s.want("pacs a 1")
	})
}

func TestLoading_AKillMeanwhileLeavesUncheckedEntries(t *testing.T) {
	for _, kills := range []int{1, 40} { // That is more than the journal has slots.
		withSite(t, func(s *site) {
			s.upload(attempt{}, "a.1")
			s.Close(s.Context())
			for range kills {
				kill := s.startAndHang()
				s.upload(attempt{}, "b.1")
				kill()
			}
			s.start()
			s.want("pacs a 1", "pacs unchecked", "other unchecked")
			if files := s.files(); s.Summary().Fault != nil || len(files) != 2 {
				s.Errorf("after %d kills, the fault is %+v, and the files are %q", kills, s.Summary().Fault, files)
			}
		})
	}
}

// slowDatabase takes a second for each property.
type slowDatabase struct{ *database }

func (d slowDatabase) GlobalProperty(id int) (string, error) {
	if id < journal.FirstProperty+propertyOffset {
		time.Sleep(time.Second)
	}
	return d.database.GlobalProperty(id)
}

func TestLoading_CoversTheListOfTheEngine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := slowDatabase{&database{properties: map[int]string{}, dicomWeb: "1.20"}}
		log := slog.New(slog.DiscardHandler)
		engine := resend.New(resend.Config{Orthanc: d, Log: log, ConcurrentJobs: 2})
		list := New(Config{Log: log, Servers: func() []resend.Server { return nil }, Engine: engine, Orthanc: d})
		engine.Start()
		list.Start()
		defer engine.Close(t.Context())
		defer list.Abort(t.Context())
		for _, want := range []bool{true, false} {
			if got := list.IsLoading(t.Context()); got != want {
				t.Errorf("IsLoading is %t, want %t", got, want)
			}
			time.Sleep(5 * time.Minute)
		}
	})
}
