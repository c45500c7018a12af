package resend

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"orthanc-oauth/internal/app/resend/orthanc"
)

// Version 1.0.0 (commit db827ff) kept a list of failed jobs in one global property. The engine
// imports that list at the start. At a stop it writes its backlog there, for the case of a rollback.
const (
	legacyProperty = 7946
	// maxLegacyJobs is the length of the list that version 1.0.0 supports.
	maxLegacyJobs = 5000
	// exportedJobPrefix marks the entries that the engine has written, which it must not import.
	exportedJobPrefix = "exported-"
)

const (
	causeLegacy        = "the upload failed before the plugin was upgraded"
	causeLegacyRefused = "before the plugin was upgraded, the job was either rejected by the archive or cancelled"
	causeLegacyLater   = "the images arrived in Orthanc after a job for their study or patient had failed"
)

// legacyList reads and writes that list.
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
	if text, err = l.client.GlobalProperty(legacyProperty); err != nil {
		return nil, "", fmt.Errorf("cannot read the unsent jobs that version 1.0.0 stored: %w", err)
	}
	if text != "" && json.Unmarshal([]byte(text), &jobs) != nil {
		l.log.Warn("the list of unsent studies in Orthanc's database may be incomplete; after a restart, check that recent studies reached the archive", "error", "the list of unsent jobs that version 1.0.0 stored is damaged")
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
			if err := cmp.Or(l.tasks.Context().Err(), l.importResource(legacy, resource)); err != nil {
				return err
			}
		}
	}
	if l.capabilities().ReadOnly {
		return nil
	}
	if err := l.flushJournal(); err != nil {
		return err
	}
	if len(jobs) > 0 {
		l.log.Info("migrated the unsent jobs of version 1.0.0", "jobs", len(jobs))
	}
	return l.client.SetGlobalProperty(legacyProperty, "[]")
}

func (l *legacyList) importResource(legacy legacyJob, resource string) error {
	meant, later, err := l.client.ExpandResource(resource, legacy.Began)
	if err != nil {
		return err
	}
	instances, err := l.client.LocateInstances(slices.Concat(meant, later))
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	to, configured := l.servers.byName[legacy.Server]
	if !configured {
		to = newDestination(legacy.Server, "")
	}
	if len(instances) == 0 {
		l.recordUnknownJobLocked(to, resource, causeDeleted)
		return nil
	}
	add := func(ids []string, hold Hold, cause string) {
		for _, id := range ids {
			if info := instances[id]; info != nil {
				l.addItemLocked(legacy, l.backlog.ensureGroup(to, hold, info.Study), cause, id, info)
			}
		}
	}
	if legacy.Refused {
		add(meant, HoldMigrated, causeLegacyRefused)
	} else {
		add(meant, notHeld, causeLegacy)
	}
	add(later, HoldMigrated, causeLegacyLater)
	return nil
}

// addItemLocked adds an instance. If several entries name it, waiting wins over held.
func (l *legacyList) addItemLocked(legacy legacyJob, g *group, cause, id string, info *orthanc.Instance) {
	existing := slices.DeleteFunc(l.backlog.itemsOf(g.hash, id), func(it *item) bool { return !isReplaceable(it) })
	if g.hold != notHeld && len(existing) > 0 {
		l.backlog.removeIfEmpty(g)
		return
	}
	if len(g.items) == 0 {
		if !legacy.Failed.IsZero() && legacy.Failed.Before(g.Since) {
			g.Since = legacy.Failed
		}
		g.Cause = cause
		g.retry.ScheduleAt(g.Since.Add(retryDelay))
		l.backlog.saveGroup(g)
	}
	added := l.backlog.add(g, id, itemDetails{Job: legacy.Job, File: info.FileUUID, MayBeStored: true})
	for _, it := range existing {
		if it != added {
			l.backlog.remove(it)
		}
	}
}

// export writes the groups that version 1.0.0 would treat correctly. It leaves alone
// the list of an Orthanc that still runs that version with the same DatabaseServerIdentifier.
func (l *legacyList) export() error {
	var jobs []legacyJob
	l.mu.Lock()
	for _, g := range l.backlog.groups {
		exportable := g.hold == notHeld || g.hold == HoldRefused || g.hold == HoldMigrated
		if l.loaded && g.owned && exportable && l.servers.has(g.To) && len(jobs) < maxLegacyJobs {
			jobs = append(jobs, legacyJob{
				Job: exportedJobPrefix + strconv.Itoa(len(jobs)), Server: g.To.Server, Resources: slices.Sorted(maps.Keys(g.items)),
				Began: g.Since, Failed: g.Since, Refused: g.hold != notHeld,
			})
		}
	}
	l.mu.Unlock()
	if len(jobs) == 0 {
		return nil
	}
	if foreign, _, err := l.read(); err != nil || len(foreign) > 0 {
		return err
	}
	return l.client.SetGlobalProperty(legacyProperty, string(encodeJSON(jobs)))
}
