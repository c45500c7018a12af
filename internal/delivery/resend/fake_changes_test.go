package resend

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/rules"
)

// This file adds what package forward needs to the fake Orthanc, so that tests can run it with the engine.

// Forwarder is the part of forward.Forwarder that the plugin calls.
type Forwarder interface {
	SetServers([]Server)
	Start()
	Stop()
	InstanceStored(id string)
	InstanceDeleted(id string)
	StudyStable(id string)

	Kill()
	QueuedImages(server string) int
}

// NewForwarder is set by the external test package, which can import package forward without a cycle.
var NewForwarder func(api orthanc.API, engine *Engine, log *slog.Logger, registry *rules.Registry, stableAge time.Duration) Forwarder

const stableAge = 10 * time.Second

type fakeChange struct {
	Seq                  int64
	ChangeType, ID, Date string
}

func (d *fakeDatabase) logNewInstance(id string) {
	d.lastSeq++
	d.changes = append(d.changes, fakeChange{d.lastSeq, "NewInstance", id, time.Now().UTC().Format(orthanc.TimeLayout)})
}

func (d *fakeDatabase) eraseChanges(id string) {
	d.changes = slices.DeleteFunc(d.changes, func(c fakeChange) bool { return c.ID == id })
}

func (d *fakeDatabase) serveChanges(query string) any {
	var since int64
	limit, rest := 1, d.changes[max(0, len(d.changes)-1):]
	if _, err := fmt.Sscanf(query, "since=%d&limit=%d", &since, &limit); err == nil {
		first, _ := slices.BinarySearchFunc(d.changes, since+1, func(c fakeChange, seq int64) int { return int(c.Seq - seq) })
		rest = d.changes[first:]
	}
	page, last := rest[:min(limit, len(rest))], d.lastSeq
	if len(page) > 0 {
		last = page[len(page)-1].Seq
	}
	return map[string]any{"Changes": page, "Done": len(page) == len(rest), "Last": last}
}

// serveSeries treats each study as one series.
func (d *fakeDatabase) serveSeries(study, child string) (any, error) {
	ids := d.expandLocked(study)
	if len(ids) == 0 {
		return nil, orthanc.ErrNotFound
	}
	if child == "" {
		return map[string]any{"ParentStudy": study, "Instances": ids}, nil
	}
	var described []any
	for _, id := range ids {
		described = append(described, d.describeInstance(id))
	}
	return described, nil
}

func (d *fakeDatabase) serveAllMetadata(study string) map[string]string {
	all := map[string]string{}
	for uri, text := range d.metadata {
		if key, found := strings.CutPrefix(uri, "/studies/"+study+"/metadata/"); found {
			all[key] = text
		}
	}
	return all
}

// receive stores images, and sends Orthanc's events for them.
func (m *member) receive(images ...string) {
	m.store(images...)
	for _, image := range images {
		m.forwarder.InstanceStored(image)
	}
}
