package main

import (
	"errors"
	"net/http"
	"testing"

	"orthanc-oauth/internal/domain/orthanc"
)

// oneSeriesOrthanc has the series "5e" with one instance. A request for failingURI fails as after an exception.
type oneSeriesOrthanc struct {
	orthanc.API
	failingURI string
}

func (o oneSeriesOrthanc) Do(request orthanc.Request) (orthanc.Response, error) {
	switch request.URI {
	case o.failingURI:
		return orthanc.Response{}, errors.New("orthanc error -1: Internal error")
	case "/series/5e/instances":
		return orthanc.Response{Body: []byte(`[{"ID": "1"}]`)}, nil
	}
	return orthanc.Response{}, orthanc.ErrNotFound
}

func TestFindInstances_TellsAnErrorFromAnUnknownResource(t *testing.T) {
	for name, c := range map[string]struct {
		id, failingURI string
		status         int
	}{
		"unknown":                 {id: "0", status: http.StatusNotFound},
		"its lookup fails":        {id: "5e", failingURI: "/series/5e/instances", status: http.StatusInternalServerError},
		"only another level does": {id: "5e", failingURI: "/studies/5e/instances", status: http.StatusOK},
	} {
		found, failure := findInstances(t.Context(), oneSeriesOrthanc{failingURI: c.failingURI}, []string{c.id})
		status := http.StatusOK
		if failure != nil {
			status = failure.Status
		}
		if status != c.status || (len(found) == 1) != (c.status == http.StatusOK) {
			t.Errorf("%s: found %v with status %d, want status %d", name, found, status, c.status)
		}
	}
}
