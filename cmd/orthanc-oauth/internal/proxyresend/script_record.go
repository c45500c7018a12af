package proxyresend

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/domain/orthanc"
)

// deliveryMetadata is Orthanc's number for the metadata through which a resend tells forward.lua that a study has
// arrived. The script cannot see the proxy's list, so it repeats each failed job at Orthanc's next start.
//
// The text is a JSON object. After a failure, the script creates it with an empty value for its server. A resend
// replaces that value with the study's LastUpdate. Other studies thus cost one request, and get no metadata.
const deliveryMetadata = "7951"

// scriptRecorder records the studies of one delivery for forward.lua.
type scriptRecorder struct {
	site     *site
	delivery *delivery
	// beganAt is by Orthanc's clock. If that could not be read, clockErr says why.
	beganAt  time.Time
	clockErr error
}

// newScriptRecorder must be called before anything is sent. A study that changes from then on is not recorded,
// because the archive may have got an earlier version of an image.
func (s *site) newScriptRecorder(ctx context.Context, d *delivery) *scriptRecorder {
	r := &scriptRecorder{site: s, delivery: d}
	r.beganAt, r.clockErr = s.orthanc.With(ctx).Now()
	return r
}

// scriptRecord is the metadata of a study that forward.lua has failed to send.
type scriptRecord struct {
	study     string
	delivered map[string]string
	etag      string
}

// record keeps forward.lua from sending studies again, provided that the archive has all of their images. Name is
// Orthanc's name for the server. It returns the first error, after it has tried all studies.
//
// It asks the archive for the images that the resend has not delivered, because the list may have had only a part of a
// study, and the script's own job may have failed unseen.
func (r *scriptRecorder) record(ctx context.Context, name string, studies []string) error {
	api := r.site.orthanc.With(ctx)
	awaited, readErr := readAwaited(api, name, studies)
	if len(awaited) == 0 {
		return readErr
	}
	if r.clockErr != nil {
		return fmt.Errorf("read Orthanc's clock: %w", r.clockErr)
	}
	var choices []verify.Choice
	for _, record := range awaited {
		choices = append(choices, verify.Choice{Study: record.study, Select: r.selectUndelivered})
	}
	config := verify.Config{Orthanc: r.site.orthanc, Server: name, Progress: func(string, int, int) {}}
	comparison, err := verify.CompareChosen(ctx, config, choices)
	for i, f := range comparison.Findings {
		err = cmp.Or(err, f.Err)
		if f.State != verify.Listed || !orthanc.ParseTime(f.LastUpdate()).Before(r.beganAt) {
			continue
		}
		awaited[i].delivered[name] = f.LastUpdate()
		err = cmp.Or(err, api.WriteMetadata(f.ID, deliveryMetadata, awaited[i].etag, awaited[i].delivered))
	}
	return cmp.Or(readErr, err)
}

func (r *scriptRecorder) selectUndelivered(all []verify.Image) (unlessListed, anyway []verify.Image) {
	return slices.DeleteFunc(slices.Clone(all), func(image verify.Image) bool { return r.delivery.isDelivered(image.ID) }), nil
}

// readAwaited returns the records that name a server, and the first error.
func readAwaited(api orthanc.Client, name string, studies []string) (awaited []scriptRecord, firstErr error) {
	for _, study := range studies {
		stored, err := api.ReadMetadata(study, deliveryMetadata)
		firstErr = cmp.Or(firstErr, err)
		record := scriptRecord{study: study, etag: stored.ETag}
		_ = json.Unmarshal(stored.Body, &record.delivered) // A missing or damaged record names no server.
		if _, isAwaited := record.delivered[name]; isAwaited {
			awaited = append(awaited, record)
		}
	}
	return awaited, firstErr
}
