package stow

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/testkit/idptest"
)

// Mode says how an Archive treats uploads.
type Mode string

// Healthy is the mode in which the archive stores everything.
const Healthy Mode = "healthy"

// In these modes, the archive stores nothing.
const (
	Down       Mode = "refusing connections"
	Failing    Mode = "responding with 500"
	BadGateway Mode = "responding with 502"
	Busy       Mode = "responding with 503"
)

// In these modes, the archive stores nothing of some uploads.
const (
	Limited Mode = "responding with 413 to more than two images"
	Choking Mode = "responding with 500 to uploads with a study's second image"
)

// In these modes, the archive stores every second image.
const (
	Full     Mode = "out of space for some images"
	Refusing Mode = "refusing some images"
	Omitting Mode = "omitting some images from a 200"
	Crashing Mode = "storing some images without a response"
)

// These are failure reasons of STOW-RS. The last one is Azure's.
const (
	reasonOutOfResources   = 0xA700
	reasonCannotUnderstand = 0xC000
	reasonAlreadyExists    = 45070
)

// noResponse is the status of an upload whose connection the archive closes.
const noResponse = 0

// rejects reports whether an upload fails as a whole, and with which status.
func (m Mode) rejects(images []idptest.Instance) (status int, isRejected bool) {
	switch m {
	case Down:
		return noResponse, true
	case Failing:
		return http.StatusInternalServerError, true
	case BadGateway:
		return http.StatusBadGateway, true
	case Busy:
		return http.StatusServiceUnavailable, true
	case Limited:
		return http.StatusRequestEntityTooLarge, len(images) > 2
	case Choking:
		isSecond := func(image idptest.Instance) bool { return strings.HasSuffix(image.SOP, ".2") }
		return http.StatusInternalServerError, slices.ContainsFunc(images, isSecond)
	default:
		return http.StatusOK, false
	}
}

// store returns the response to an upload.
func (a *Archive) store(images []idptest.Instance) (status int, body map[string]any) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if status, isRejected := a.mode.rejects(images); isRejected {
		return status, nil
	}
	var confirmed, failed []any
	for _, image := range images {
		item := map[string]any{"00081150": attribute("UI", image.Class), "00081155": attribute("UI", image.SOP)}
		if isStored, reason := a.storeImageLocked(image.SOP); isStored {
			confirmed = append(confirmed, item)
		} else if reason != 0 {
			item["00081197"] = attribute("US", reason)
			failed = append(failed, item)
		}
	}
	body = map[string]any{"00081199": attribute("SQ", confirmed...)}
	if len(failed) > 0 {
		body["00081198"] = attribute("SQ", failed...)
	}
	switch {
	case a.mode == Crashing:
		return noResponse, nil
	case len(failed) == 0:
		return http.StatusOK, body
	case len(confirmed) == 0:
		return http.StatusConflict, body
	}
	return http.StatusAccepted, body
}

// storeImageLocked stores an image if the mode allows it. The response omits a failure without a reason.
func (a *Archive) storeImageLocked(uid string) (isStored bool, reason int) {
	a.storesNext = !a.storesNext
	switch {
	case a.reportsDuplicates && a.copies[uid] > 0:
		return false, reasonAlreadyExists
	case a.mode == Healthy, a.mode == Limited, a.mode == Choking, a.storesNext:
		if a.copies[uid] == 0 {
			a.lastStoredAt = time.Now()
		}
		a.copies[uid]++
		return true, 0
	case a.mode == Full:
		return false, reasonOutOfResources
	case a.mode == Refusing:
		return false, reasonCannotUnderstand
	}
	return false, 0
}

// attribute returns an attribute in DICOM's JSON format.
func attribute(vr string, values ...any) map[string]any {
	return map[string]any{"vr": vr, "Value": append([]any{}, values...)}
}
