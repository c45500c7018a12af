package proctest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"net/textproto"
	"net/url"
	"slices"
	"time"

	"orthanc-oauth/internal/testkit/idptest"
)

// defaultJobTimeout is the default of Orthanc.JobTimeout.
const defaultJobTimeout = 2 * time.Minute

// CheckServerRegistered returns an error unless Orthanc's DICOMweb plugin has a server of this
// name.
func (o *Orthanc) CheckServerRegistered(ctx context.Context, server string) error {
	var servers []string
	if err := o.Get(ctx, "/dicom-web/servers", &servers); err != nil {
		return err
	}
	if slices.Contains(servers, server) {
		return nil
	}
	return fmt.Errorf("server %q is not registered with Orthanc's DICOMweb yet", server)
}

// ImportStudy stores a study in this Orthanc and returns Orthanc's id for it. Calls are serialised
// because of a race in Orthanc 1.10: it removes the file of a duplicate instance together with its
// empty folders, and responds with 500 if another thread is just creating one of them.
func (o *Orthanc) ImportStudy(ctx context.Context, study Study) (string, error) {
	o.loading.Lock()
	defer o.loading.Unlock()
	var id string
	for _, d := range study.Instances {
		raw, err := o.Do(ctx, http.MethodPost, "/instances", "application/dicom", bytes.NewReader(d.Raw))
		if err != nil {
			return "", err
		}
		var stored struct{ ParentStudy string }
		if err := Decode("/instances", raw, &stored); err != nil {
			return "", err
		}
		id = stored.ParentStudy
	}
	return id, nil
}

// Stow imports a study and sends it to a server.
func (o *Orthanc) Stow(ctx context.Context, server string, study Study) error {
	id, err := o.ImportStudy(ctx, study)
	if err != nil {
		return err
	}
	return o.runJob(ctx, serverRoute(server)+"/stow", []string{id})
}

func serverRoute(server string) string { return "/dicom-web/servers/" + url.PathEscape(server) }

// runJob submits a job and polls it until it has finished. It does not use the Synchronous option,
// which is unreliable on a busy machine: dicom-web 1.7 polls the job every 100 ms, mistakes a job
// that is still queued for a failure (with the error "Success"), and drops the connection.
func (o *Orthanc) runJob(ctx context.Context, route string, resources any) error {
	var submitted struct{ ID string }
	if err := o.Post(ctx, route, map[string]any{"Resources": resources, "Synchronous": false}, &submitted); err != nil {
		return err
	}
	return Eventually(ctx, cmp.Or(o.JobTimeout, defaultJobTimeout), func(ctx context.Context) error {
		var job struct {
			State, ErrorDescription string
			Content                 struct{ FunctionErrorDetails string } // the DICOMweb plugin's own reason
		}
		if err := o.Get(ctx, "/jobs/"+submitted.ID, &job); err != nil {
			return err
		}
		switch job.State {
		case "Success":
			return nil
		case "Failure":
			return Permanent(fmt.Errorf("job of %s failed: %s %s", route, job.ErrorDescription, job.Content.FunctionErrorDetails))
		}
		return fmt.Errorf("job of %s is in state %s", route, job.State)
	})
}

// Retrieve fetches a study from a server and returns how many of its instances arrived. It first
// deletes the local copy, so that only retrieved instances are counted.
func (o *Orthanc) Retrieve(ctx context.Context, server string, study Study) (int, error) {
	id, err := o.ImportStudy(ctx, study)
	if err != nil {
		return 0, err
	}
	if _, err := o.Do(ctx, http.MethodDelete, "/studies/"+id, "", nil); err != nil {
		return 0, err
	}
	if err := o.runJob(ctx, serverRoute(server)+"/retrieve", []any{map[string]string{"Study": study.UID}}); err != nil {
		return 0, err
	}
	var instances []struct{ ID string }
	err = o.Get(ctx, "/studies/"+id+"/instances", &instances)
	return len(instances), err
}

// Query returns how many studies with this UID a server has.
func (o *Orthanc) Query(ctx context.Context, server string, study Study) (int, error) {
	body := map[string]any{"Uri": "/studies", "Arguments": map[string]string{"StudyInstanceUID": study.UID}}
	var found []map[string]any
	err := o.Post(ctx, serverRoute(server)+"/qido", body, &found)
	return len(found), err
}

// Stow sends a study to a server.
func (s *Sidecar) Stow(ctx context.Context, server string, study Study) error {
	body, contentType := StowBody(study)
	_, err := s.Data.Do(ctx, http.MethodPost, "/"+url.PathEscape(server)+"/studies", contentType, bytes.NewReader(body))
	return err
}

// StowBody encodes a study as the body of a STOW-RS request.
func StowBody(study Study) (body []byte, contentType string) {
	var buffer bytes.Buffer
	parts := multipart.NewWriter(&buffer)
	for _, d := range study.Instances {
		part, _ := parts.CreatePart(textproto.MIMEHeader{"Content-Type": {"application/dicom"}}) // Writing to memory cannot fail.
		_, _ = part.Write(d.Raw)
	}
	_ = parts.Close()
	return buffer.Bytes(), `multipart/related; type="application/dicom"; boundary=` + parts.Boundary()
}

// Retrieve fetches a study from a server and returns how many of its instances arrived intact.
func (s *Sidecar) Retrieve(ctx context.Context, server string, study Study) (int, error) {
	resp, err := s.Data.Open(ctx, "/"+url.PathEscape(server)+"/studies/"+study.UID)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	_, params, err := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	if err != nil {
		return 0, fmt.Errorf("content type of a retrieve: %w", err)
	}
	return countInstances(multipart.NewReader(resp.Body, params["boundary"]))
}

// countInstances reads a multipart response and counts the intact instances in it.
func countInstances(parts *multipart.Reader) (int, error) {
	for n := 0; ; n++ {
		part, err := parts.NextPart()
		if err == io.EOF { //nolint:errorlint // A wrapped EOF means that the response was truncated.
			return n, nil
		}
		if err != nil {
			return n, fmt.Errorf("retrieve: %w", err)
		}
		raw, err := io.ReadAll(part)
		if err != nil {
			return n, fmt.Errorf("retrieve: %w", err)
		}
		if _, err := idptest.ParseInstance(raw); err != nil {
			return n, fmt.Errorf("retrieved instance: %w", err)
		}
	}
}

// Query returns how many studies with this UID a server has.
func (s *Sidecar) Query(ctx context.Context, server string, study Study) (int, error) {
	raw, err := s.Data.Do(ctx, http.MethodGet, "/"+url.PathEscape(server)+"/studies?StudyInstanceUID="+study.UID, "", nil)
	if err != nil {
		return 0, err
	}
	var found []json.RawMessage
	err = Decode("/studies", raw, &found)
	return len(found), err
}
