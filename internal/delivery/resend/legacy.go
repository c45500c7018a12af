package resend

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/backlog"
)

// Version 1.0.0 (commit db827ff) kept a list of failed jobs in one global property. The engine
// imports that list at the start.
const (
	legacyProperty = 7946
	// exportedJobPrefix marks the copies of the backlog that versions 1.1.0 to 1.9.4 left in the list at each
	// stop. The journal has the same images, so importing a copy could send a study that was dropped since.
	exportedJobPrefix = "exported-"
)

// legacyList reads that list.
type legacyList struct{ *state }

// legacyJob is an element of the list.
type legacyJob struct {
	Job       string    `json:"job"`
	Server    string    `json:"server"`
	Resources []string  `json:"resources"` // Orthanc's ids of patients, studies, series or instances
	Began     time.Time `json:"began"`
	Failed    time.Time `json:"failed"`  // It is zero if the job was still open.
	Refused   bool      `json:"refused"` // The archive refused the images, or a user cancelled the job.
}

// read returns the intact entries that version 1.0.0 has written.
func (l *legacyList) read() (jobs []legacyJob, text string, err error) {
	if text, err = l.rt.Client.GlobalProperty(legacyProperty); err != nil {
		return nil, "", fmt.Errorf("cannot read the unsent jobs that version 1.0.0 stored: %w", err)
	}
	if text != "" && json.Unmarshal([]byte(text), &jobs) != nil {
		l.rt.Log.Warn("the list of unsent studies in Orthanc's database may be incomplete; after a restart, check that recent studies reached the archive", "error", "the list of unsent jobs that version 1.0.0 stored is damaged")
	}
	return slices.DeleteFunc(jobs, func(j legacyJob) bool {
		return j.Job == "" || len(j.Resources) == 0 || strings.HasPrefix(j.Job, exportedJobPrefix)
	}), text, nil
}

// importAll moves the list into the backlog. It clears the list only once the journal is stored.
func (l *legacyList) importAll() error {
	jobs, text, err := l.read()
	if err != nil || text == "" || text == "[]" {
		return err
	}
	for _, legacy := range jobs {
		for _, resource := range legacy.Resources {
			if err := cmp.Or(l.rt.Tasks.Context().Err(), l.importResource(legacy, resource)); err != nil {
				return err
			}
		}
	}
	if l.rt.Capabilities().ReadOnly {
		return nil
	}
	if err := l.rt.FlushJournal(); err != nil {
		return err
	}
	if len(jobs) > 0 {
		l.rt.Log.Info("migrated the unsent jobs of version 1.0.0", "jobs", len(jobs))
	}
	return l.rt.Client.SetGlobalProperty(legacyProperty, "[]")
}

func (l *legacyList) importResource(legacy legacyJob, resource string) error {
	meant, later, err := l.rt.Client.ExpandResource(resource, legacy.Began)
	if err != nil {
		return err
	}
	instances, err := l.rt.Client.LocateInstances(slices.Concat(meant, later))
	if err != nil {
		return err
	}
	l.rt.Lock()
	defer l.rt.Unlock()
	to, configured := l.servers.Named(legacy.Server)
	if !configured {
		to = archives.NewDestination(legacy.Server, "")
	}
	l.backlog.Migrate(backlog.LegacyResource{
		ID: resource, Job: legacy.Job, To: to, FailedAt: legacy.Failed, IsRefused: legacy.Refused, Meant: meant, Later: later, Instances: instances,
	})
	return nil
}
