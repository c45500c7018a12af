package proxylist

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/testkit/logtest"
)

// site is a sidecar's list in virtual time. An image has a name such as "a.1", of which "a" is its study.
type site struct {
	*testing.T
	*List
	folder  string
	servers []resend.Server
	log     logtest.Buffer
}

func withSite(t *testing.T, test func(s *site)) {
	t.Helper()
	folder := t.TempDir() + "/state"
	synctest.Test(t, func(t *testing.T) {
		s := &site{T: t, folder: folder, servers: []resend.Server{{Name: "pacs", URL: "https://pacs/"}, {Name: "other", URL: "https://other/"}}}
		s.start()
		defer func() { s.Close(context.Background()) }()
		test(s)
	})
}

func (s *site) start() {
	s.List = New(Config{Log: slog.New(slog.NewTextHandler(&s.log, nil)), Folder: s.folder, Servers: func() []resend.Server { return s.servers }})
	s.Start()
	synctest.Wait()
}

// restart stops the process, and starts another.
func (s *site) restart() {
	s.Close(s.Context())
	s.start()
}

// kill ends the process after its next write, and starts another.
func (s *site) kill(meanwhile ...func()) {
	time.Sleep(2 * writePause)
	s.Abort(s.Context())
	for _, step := range meanwhile {
		step()
	}
	s.start()
}

// killAndCheck is like kill, and then ends the unchecked entries that every kill leaves.
func (s *site) killAndCheck(meanwhile ...func()) {
	s.kill(meanwhile...)
	s.Acknowledge(s.Context(), resend.Selection{State: resend.StateUnchecked})
}

// attempt describes an upload. Its zero value is a complete one to "pacs" that fails at once.
type attempt struct {
	server, headers, batch    string
	series                    string
	outcome                   upload.Outcome
	isIncomplete, isBrokenOff bool
	meanwhile                 func()
	onListed                  func(upload.Listing)
}

var stored = attempt{outcome: upload.OutcomeStored}

func (s *site) upload(a attempt, images ...string) {
	server := s.servers[max(0, slices.IndexFunc(s.servers, func(server resend.Server) bool { return server.Name == a.server }))]
	request := upload.Request{Server: server.Name, URL: server.URL, Headers: a.headers, Batch: a.batch, OnListed: a.onListed}
	if len(images) > 0 {
		request.First.UID = "uid-" + images[0]
	}
	_, finish := s.BeginUpload(request)
	if a.meanwhile != nil {
		a.meanwhile()
	}
	result := upload.Result{Failed: !a.outcome.IsConfirmed(), IsComplete: !a.isIncomplete, IsInterrupted: a.isBrokenOff, Images: map[dicomweb.Image]upload.Outcome{}}
	for _, name := range images {
		study, _, _ := strings.Cut(name, ".")
		result.Images[dicomweb.Image{ID: name, Study: study, UID: "uid-" + name, StudyUID: "uid-" + study, SeriesUID: a.series, Uncertain: true}] = a.outcome
	}
	finish(result)
}

// addLoss gives "pacs" a lost entry.
func (s *site) addLoss() { s.NoteOwnHeaders(s.servers[0].Name, s.servers[0].URL) }

// want compares the list with entries such as "pacs a 2+ cancelled", where the plus marks an incomplete one.
func (s *site) want(entries ...string) {
	s.Helper()
	var got []string
	for _, e := range s.List.List(s.Context()) {
		text := fmt.Sprint(e.Server, " ", e.Study, " ", e.Unnamed, map[bool]string{true: "+"}[e.IsIncomplete], " ", e.Hold)
		if e.IsGap {
			text = e.Server + " unknown"
		}
		if e.State == resend.StateUnchecked {
			text = strings.TrimSpace(e.Server+" "+e.Study) + " unchecked"
		}
		got = append(got, strings.TrimSpace(text))
	}
	slices.Sort(got)
	slices.Sort(entries)
	if total := s.Summary().Total; !slices.Equal(got, entries) || total.Waiting.Studies+total.Held.Studies+total.Lost.Studies+total.Unchecked.Studies != len(got) {
		s.Errorf("the list is %q, want %q; its summary is %+v", got, entries, total)
	}
}

func (s *site) recordOf(study string) (id string, r Record) {
	s.Helper()
	for _, e := range s.List.List(s.Context()) {
		if e.Study == study && e.ID != "" && e.Server == "pacs" {
			return e.ID, s.Record(e.ID)
		}
	}
	s.Fatalf("study %s is not listed", study)
	return "", r
}
