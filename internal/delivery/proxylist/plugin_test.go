package proxylist

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
)

// database is an Orthanc without jobs that has the images 1 to 3 of the study "a", under the id "real-a".
type database struct {
	mu           sync.Mutex
	properties   map[int]string
	dicomWeb     string
	findsStudies bool
	isSQLite     bool
	dropRecord   string       // This is the metadata of "real-a".
	failsBelow   atomic.Value // Requests fail if their URI begins with this string.
}

func (d *database) GlobalProperty(id int) (string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.properties[id], nil
}

func (d *database) SetGlobalProperty(id int, text string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.properties[id] = text
	return nil
}

func (d *database) Do(request orthanc.Request) (orthanc.Response, error) {
	type object = map[string]any
	image := func(id string) object {
		return object{"ID": id, "ParentSeries": "s", "MainDicomTags": object{"SOPInstanceUID": "uid-" + id}}
	}
	if prefix, _ := d.failsBelow.Load().(string); prefix != "" && strings.HasPrefix(request.URI, prefix) {
		return orthanc.Response{}, errors.New("the database is busy")
	}
	var body any
	switch uri := request.URI; {
	case uri == "/studies/real-a/metadata/"+droprecord.Metadata:
		d.mu.Lock()
		defer d.mu.Unlock()
		if request.Body != nil {
			d.dropRecord = string(request.Body)
		}
		return orthanc.Response{Body: []byte(d.dropRecord)}, nil
	case uri == "/system" && d.isSQLite:
		body = object{}
	case uri == "/system":
		body = object{"DatabaseBackendPlugin": "postgresql"}
	case uri == "/plugins/dicom-web":
		body = object{"Version": d.dicomWeb}
	case uri == "/studies/real-a/instances", uri == "/series/s/instances":
		body = []object{image("a.1"), image("a.2"), image("a.3")}
	case uri == "/studies/real-a/series":
		body = []object{{"ID": "s", "Instances": []string{"a.1", "a.2", "a.3"}}}
	case uri == "/tools/find" && d.findsStudies:
		body = []string{"real-a"}
	case uri == "/series/s":
		body = object{"ParentStudy": "real-a"}
	case strings.HasPrefix(uri, "/instances/a."):
		body = image(strings.TrimPrefix(uri, "/instances/"))
	case strings.HasPrefix(uri, "/studies?expand&since=0&"):
		body = []object{{"ID": "real-a", "MainDicomTags": object{"StudyInstanceUID": "uid-a"}}}
	case strings.HasPrefix(uri, "/studies?"), uri == "/jobs":
		body = []object{}
	default:
		return orthanc.Response{}, orthanc.ErrNotFound
	}
	text, err := json.Marshal(body)
	return orthanc.Response{Body: text}, err
}

// startPlugin returns the list of an Orthanc, and a function that kills it.
func (d *database) startPlugin(t *testing.T, host string) (s *site, kill func()) {
	s = &site{T: t, servers: []resend.Server{{Name: "pacs", URL: "https://pacs/"}}}
	log := slog.New(slog.DiscardHandler)
	engine := resend.New(resend.Config{Orthanc: d, Log: log, Host: host, ConcurrentJobs: 2, IsRegistered: func(string) bool { return true }})
	engine.SetServers(s.servers)
	s.List = New(Config{Log: log, Servers: func() []resend.Server { return s.servers }, Engine: engine, Orthanc: d, Host: host})
	engine.Start()
	s.Start()
	time.Sleep(time.Second)
	kill = func() {
		time.Sleep(time.Second)
		s.Abort(context.Background())
		engine.Close(context.Background())
	}
	t.Cleanup(kill)
	return s, kill
}

func TestPlugin_OrthancsOnOneDatabaseKeepTheirOwnEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &database{properties: map[int]string{}, dicomWeb: "1.7"}
		north, killNorth := d.startPlugin(t, "north")
		south, killSouth := d.startPlugin(t, "south")
		north.upload(attempt{}, "a.1")
		time.Sleep(time.Second)
		south.upload(attempt{}, "b.1")
		time.Sleep(3 * journal.AbandonedAfter)
		killNorth()
		north, _ = d.startPlugin(t, "north")
		north.want("pacs a 1", "pacs unchecked")
		south.want("pacs b 1")
		killSouth()
		time.Sleep(2 * journal.AbandonedAfter)
		north.want("pacs a 1", "pacs b 1", "pacs unchecked")
	})
}

func TestPlugin_HasAnUncheckedEntryOnlyAfterAnOrthancWasKilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &database{properties: map[int]string{}, dicomWeb: "1.7"}
		north, _ := d.startPlugin(t, "north")
		south, _ := d.startPlugin(t, "south")
		west, killWest := d.startPlugin(t, "west")
		south.upload(attempt{}, "a.1")
		time.Sleep(time.Second)
		south.upload(stored, "a.1") // An emptied list must not look abandoned either.
		time.Sleep(10 * journal.AbandonedAfter)
		south.Close(t.Context())
		time.Sleep(3 * journal.AbandonedAfter)
		north.want()
		west.want()
		killWest()
		time.Sleep(3 * journal.AbandonedAfter)
		north.want("pacs unchecked")
	})
}

func TestPlugin_HasNoUncheckedEntryIfTheEngineFollowsTheJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &database{properties: map[int]string{}, dicomWeb: "1.20"}
		_, kill := d.startPlugin(t, "north")
		kill()
		s, _ := d.startPlugin(t, "north")
		s.want()
	})
}

func TestPlugin_ListsAStudyUnderOrthancsID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := (&database{properties: map[int]string{}, dicomWeb: "1.7", findsStudies: true}).startPlugin(t, "north")
		s.upload(attempt{}, "a.1", "a.2", "a.3")
		s.upload(stored, "a.1")
		s.want("pacs real-a 2")
		s.Drop(t.Context(), resend.Selection{Study: "real-a"})
		s.want()
	})
}

func TestPlugin_ListsNothingThatTheEngineFollows(t *testing.T) {
	for version, a := range map[string]attempt{"1.7": {batch: "of the engine"}, "1.20": {}} {
		synctest.Test(t, func(t *testing.T) {
			s, _ := (&database{properties: map[int]string{}, dicomWeb: version}).startPlugin(t, "north")
			if s.upload(a, "a.1"); !s.isEmpty() {
				t.Errorf("the upload is listed with DICOMweb %s", version)
			}
		})
	}
}

func TestPlugin_CountsADropUntilItIsRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &database{properties: map[int]string{}, dicomWeb: "1.7"}
		s, _ := d.startPlugin(t, "north")
		s.upload(attempt{}, "a.1")
		d.failsBelow.Store("/studies")
		if selected, err := s.Drop(t.Context(), resend.Selection{}); err != nil || selected.Studies != 1 {
			t.Fatalf("the drop returns %+v, %v", selected, err)
		}
		for _, step := range []struct {
			failsBelow string
			want       int
		}{{"/studies", 1}, {"/studies/real-a/metadata", 1}, {"", 0}} {
			d.failsBelow.Store(step.failsBelow)
			time.Sleep(2 * time.Minute)
			if got := s.Summary().UnrecordedDrops; got != step.want {
				t.Errorf("%d drops are unrecorded while %q fails, want %d", got, step.failsBelow, step.want)
			}
		}
	})
}

func TestPlugin_MovesItsEntriesAfterAnUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &database{properties: map[int]string{}, dicomWeb: "1.7"}
		s, kill := d.startPlugin(t, "north")
		s.upload(attempt{isIncomplete: true}, "a.1", "deleted.1")
		failedAt := time.Now()
		kill()
		d.dicomWeb = "1.20"
		for range 2 {
			s, kill = d.startPlugin(t, "north")
			var got []string
			for _, e := range s.List.List(t.Context()) {
				got = append(got, strings.Join(append([]string{e.Study, string(e.State), string(e.Hold)}, e.Instances...), " "))
				if !e.Since.Equal(failedAt) || e.ID != "" {
					t.Errorf("the entry is %+v", e)
				}
			}
			if want := " lost |deleted lost |real-a waiting  a.1|real-a held migrated a.2 a.3"; strings.Join(got, "|") != want || !s.isEmpty() {
				t.Errorf("the list is %q", got)
			}
			kill()
		}
	})
}

func TestPlugin_MovesOnlyRejectedImagesAsRejected(t *testing.T) {
	for name, c := range map[string]struct {
		delivered []string
		want      string // The kill leaves a gap, which is listed as lost.
	}{
		"none of the others has arrived": {nil, "held refused a.3|lost |waiting  a.1 a.2"},
		"one of the others has arrived":  {[]string{"a.1"}, "held refused a.3|lost |waiting  a.2"},
		"all of the others have arrived": {[]string{"a.1", "a.2"}, "held refused a.3|lost "},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := &database{properties: map[int]string{}, dicomWeb: "1.7"}
				s, kill := d.startPlugin(t, "north")
				s.upload(attempt{}, "a.1", "a.2")
				s.upload(attempt{outcome: upload.OutcomeRefused}, "a.3")
				for _, image := range c.delivered {
					s.upload(stored, image)
				}
				time.Sleep(time.Minute) // A delivery is saved with a delay.
				kill()
				d.dicomWeb = "1.20"
				s, _ = d.startPlugin(t, "north")
				var got []string
				for _, e := range s.List.List(t.Context()) {
					got = append(got, strings.Join(append([]string{string(e.State), string(e.Hold)}, e.Instances...), " "))
				}
				slices.Sort(got)
				if strings.Join(got, "|") != c.want {
					t.Errorf("the list is %q, want %q", got, c.want)
				}
			})
		})
	}
}
