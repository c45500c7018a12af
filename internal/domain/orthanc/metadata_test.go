package orthanc_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/proctest"
)

// httpAPI calls a real Orthanc over HTTP instead of through the plugin's SDK.
type httpAPI struct {
	orthanc.API
	t      *testing.T
	client proctest.Client
}

func (a httpAPI) Do(request orthanc.Request) (orthanc.Response, error) {
	req, err := http.NewRequestWithContext(a.t.Context(), request.Method, a.client.Base+request.URI, bytes.NewReader(request.Body))
	if err != nil {
		return orthanc.Response{}, err
	}
	if request.IfMatch != "" {
		req.Header.Set("If-Match", request.IfMatch)
	}
	resp, err := a.client.HTTP.Do(req)
	if err != nil {
		return orthanc.Response{}, err
	}
	defer func() { _ = resp.Body.Close() }()
	switch resp.StatusCode {
	case http.StatusOK:
		body, err := io.ReadAll(resp.Body)
		return orthanc.Response{ETag: resp.Header.Get("ETag"), Body: body}, err
	case http.StatusNotFound:
		return orthanc.Response{}, orthanc.ErrNotFound
	case http.StatusConflict:
		return orthanc.Response{}, orthanc.ErrConflict
	}
	return orthanc.Response{}, fmt.Errorf("status %d", resp.StatusCode)
}

func TestStudyMetadata_KeepsTheChangesOfTwoWriters(t *testing.T) {
	tools := fleettest.RequireOrthanc(t)
	for _, checkRevisions := range []bool{false, true} {
		t.Run(fmt.Sprint("CheckRevisions=", checkRevisions), func(t *testing.T) {
			config := proctest.OrthancConfig{Tools: tools, Name: "orthanc", Settings: map[string]any{"CheckRevisions": checkRevisions}}
			o, err := fleettest.New(t).StartOrthanc(t.Context(), config)
			if err != nil {
				t.Fatal(err)
			}
			var image struct{ ParentStudy string }
			if err := o.Post(t.Context(), "/tools/create-dicom", map[string]any{"Tags": map[string]string{"PatientID": "1"}}, &image); err != nil {
				t.Fatal(err)
			}
			client := orthanc.NewClient(httpAPI{t: t, client: o.Client})
			metadata := orthanc.StudyMetadata[bool]{Client: client, ID: "7948"}

			// The metadata is missing in the first round, and exists in the second.
			for _, round := range []string{"created", "changed"} {
				attempts := 0
				err := metadata.Update(image.ParentStudy, func(values map[string]bool) bool {
					if attempts++; attempts == 1 {
						_ = metadata.Update(image.ParentStudy, func(values map[string]bool) bool {
							values[round+" by the rival"] = true
							return true
						})
					}
					values[round] = true
					return true
				})
				stored, readErr := metadata.Read(image.ParentStudy)
				if err != nil || readErr != nil || !stored[round] || !stored[round+" by the rival"] {
					t.Errorf("after %d attempts, the metadata is %v; errors: %v, %v", attempts, stored, err, readErr)
				}
			}
		})
	}
}

func TestMayBeUnderName_AsksForNoSecondRequestWithoutAName(t *testing.T) {
	for keys, want := range map[string]bool{
		"": false,
		"LastUpdate MainDicomTagsSignature ModifiedFrom 4200": false,
		"LastUpdate Reviewer 7950":                            false,
		"LastUpdate Dropped":                                  true,
	} {
		expanded := map[string]string{}
		for key := range strings.FieldsSeq(keys) {
			expanded[key] = "value"
		}
		if got := orthanc.MayBeUnderName(expanded, "7950"); got != want {
			t.Errorf("with the keys %q, the result is %v", keys, got)
		}
	}
}
