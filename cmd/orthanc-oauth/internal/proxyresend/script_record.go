package proxyresend

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/app/orthanc"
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
	r.clockErr = s.orthanc.Call(ctx, http.MethodGet, "/tools/now", nil, func(body io.Reader) error {
		text, err := io.ReadAll(io.LimitReader(body, int64(len(orthanc.TimeLayout))))
		r.beganAt = orthanc.ParseTime(string(text))
		return err
	})
	return r
}

// record keeps forward.lua from sending a study again, provided that the archive has all of its images. Name is
// Orthanc's name for the server.
func (r *scriptRecorder) record(ctx context.Context, name, study string) error {
	uri := "/studies/" + study + "/metadata/" + deliveryMetadata
	api := r.site.orthanc.Caller(ctx)
	stored, err := api(orthanc.Request{Method: http.MethodGet, URI: uri})
	if errors.Is(err, orthanc.ErrNotFound) {
		return nil
	} else if err != nil {
		return err
	}
	var delivered map[string]string
	_ = json.Unmarshal(stored.Body, &delivered) // A damaged record names no server.
	if _, isAwaited := delivered[name]; !isAwaited {
		return nil
	}
	if delivered[name], err = r.findDeliveredState(ctx, name, study); err != nil || delivered[name] == "" {
		return err
	}
	text, _ := json.Marshal(delivered) // Strings can always be encoded.
	_, err = api(orthanc.Request{Method: http.MethodPut, URI: uri, IfMatch: stored.ETag, Body: text})
	return err
}

// findDeliveredState returns the LastUpdate of a study, or "" if the archive may lack some of it. It asks the archive
// for the images that the resend has not delivered, because the list may have had only a part of the study, and the
// script's own job may have failed unseen.
func (r *scriptRecorder) findDeliveredState(ctx context.Context, name, study string) (string, error) {
	if r.clockErr != nil {
		return "", fmt.Errorf("read Orthanc's clock: %w", r.clockErr)
	}
	choice := verify.Choice{Study: study, IgnoresDrops: true, Select: func(all []verify.Image) (unlessListed, anyway []verify.Image) {
		return slices.DeleteFunc(slices.Clone(all), func(image verify.Image) bool { return r.delivery.isDelivered(image.ID) }), nil
	}}
	config := verify.Config{Orthanc: r.site.orthanc, Server: name, Progress: func(string, int, int) {}}
	comparison, err := verify.CompareChosen(ctx, config, []verify.Choice{choice})
	if err != nil {
		return "", err
	}
	if finding := comparison.Findings[0]; finding.State != verify.Listed {
		return "", finding.Err
	}
	var current struct{ LastUpdate string }
	if err := r.site.orthanc.Get(ctx, "/studies/"+study, &current); err != nil || !orthanc.ParseTime(current.LastUpdate).Before(r.beganAt) {
		return "", err
	}
	return current.LastUpdate, nil
}
