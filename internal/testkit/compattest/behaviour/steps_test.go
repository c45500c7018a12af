package behaviour

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// A step does one thing, and adds its result to the transcript.
type step func(ctx context.Context, e *testEnv) error

const studyUID = "1.2.826.0.1.3680043.10.1337.1"

// query is the simplest request to a sidecar.
var query = request("GET /pacs/studies", "")

// request sends a request, such as "GET /pacs/studies", to the sidecar's DICOMweb port or to
// Orthanc. Headers are written as "Name: value".
func request(line, body string, headers ...string) step {
	return func(ctx context.Context, e *testEnv) error {
		res, response, err := e.sendAndRecordStatus(ctx, e.data, line, e.expandPlaceholders(body), headers)
		if err != nil {
			return err
		}
		var failure struct {
			Code string `json:"error_code"`
			Data struct {
				Code string `json:"error_code"`
			}
		}
		_ = json.Unmarshal(response, &failure) // Any other response leaves the codes empty.
		if code := failure.Code + failure.Data.Code; code != "" {
			e.recordStepFact("error code %s", code)
			e.transcript.addNote("answer: " + string(response))
			response = nil // The wording of an error may change.
		}
		// Whether Orthanc sends these headers depends on its version and on the response's size.
		for _, name := range []string{"Date", "Connection", "Keep-Alive"} {
			res.Header.Del(name)
		}
		for _, line := range describeMessage(res.Header, response) {
			e.recordStepFact("answer %s", line)
		}
		return nil
	}
}

// upload sends one image with the given number of pixel bytes through a sidecar.
func upload(pixels int, headers ...string) step {
	return uploadTo("/pacs/studies", pixels, headers...)
}

func uploadTo(path string, pixels int, headers ...string) step {
	return func(ctx context.Context, e *testEnv) error {
		body := "--B\r\nContent-Type: application/dicom\r\n\r\n" + string(testImage(1, pixels).Raw) + "\r\n--B--\r\n"
		kind := []string{`Content-Type: multipart/related; type="application/dicom"; boundary=B`, "Accept: application/dicom+json"}
		return request("POST "+path, body, append(kind, headers...)...)(ctx, e)
	}
}

func testImage(number, pixels int) idptest.Instance {
	d := idptest.Instance{
		Class: "1.2.840.10008.5.1.4.1.1.7", SOP: fmt.Sprintf("%s.1.%d", studyUID, number), Series: studyUID + ".1", Study: studyUID,
		StudyDate: "20240229", Modality: "OT", PatientName: "Test", PatientID: "TEST",
	}
	d.Raw = d.Encode(pixels)
	return d
}

// adminCall calls an admin route, such as "GET status", and records the named fields of its data.
// A field is a path such as "servers.0.name", and includes all that is below it.
func adminCall(route string, fields ...string) step {
	return func(ctx context.Context, e *testEnv) error {
		_, response, err := e.sendAndRecordStatus(ctx, e.admin, strings.Replace(route, " ", " /dicomweb-oauth/", 1), "", nil)
		if err != nil || len(fields) == 0 {
			return err
		}
		var envelope struct{ Data any }
		err = json.Unmarshal(response, &envelope)
		e.recordFields("", envelope.Data, fields)
		return err
	}
}

func (e *testEnv) recordFields(path string, value any, fields []string) {
	switch value := value.(type) {
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(value)) {
			e.recordFields(path+name+".", value[name], fields)
		}
	case []any:
		for i, element := range value {
			e.recordFields(path+strconv.Itoa(i)+".", element, fields)
		}
	default:
		if slices.ContainsFunc(fields, func(field string) bool { return strings.HasPrefix(path, field+".") }) {
			text, _ := json.Marshal(value)
			e.recordStepFact("field %s = %s", strings.TrimSuffix(path, "."), text)
		}
	}
}

// recordMetrics records the samples of the named metrics.
func recordMetrics(names ...string) step {
	return func(ctx context.Context, e *testEnv) error {
		_, response, err := e.sendAndRecordStatus(ctx, e.admin, "GET /dicomweb-oauth/metrics", "", nil)
		for line := range strings.Lines(string(response)) {
			if end := strings.IndexAny(line, "{ "); end > 0 && slices.Contains(names, line[:end]) {
				e.recordStepFact("metric %s", strings.TrimSpace(line))
			}
		}
		return err
	}
}

// sendAndRecordStatus makes a request and records its status.
func (e *testEnv) sendAndRecordStatus(ctx context.Context, to proctest.Client, line, body string, headers []string) (*http.Response, []byte, error) {
	method, path, _ := strings.Cut(line, " ")
	req, err := http.NewRequestWithContext(ctx, method, to.Base+path, strings.NewReader(body))
	if err != nil {
		return nil, nil, err
	}
	if to.Token != "" {
		req.Header.Set("Authorization", "Bearer "+to.Token)
	} else {
		req.SetBasicAuth(to.User, to.Password)
	}
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		req.Header.Set(name, value)
	}
	if req.Header.Get("Transfer-Encoding") == "chunked" {
		req.ContentLength = -1
	}
	res, err := to.HTTP.Transport.RoundTrip(req) // The transport is called directly, because the client would follow redirects.
	if err != nil {
		return nil, nil, err
	}
	defer res.Body.Close()
	response, err := io.ReadAll(res.Body)
	if err != nil {
		return nil, nil, err
	}
	e.recordStepFact("status %d", res.StatusCode)
	return res, response, nil
}

// runCommand runs the build's own binary, and records its exit code.
func runCommand(line string) step {
	return func(ctx context.Context, e *testEnv) error {
		name := fmt.Sprintf("step-%d", e.step.Load())
		p, err := e.fleet.Start(proctest.Spec{Name: name, Path: e.build.Binary, Args: strings.Fields(e.expandPlaceholders(line)), Env: e.env})
		if err != nil {
			return err
		}
		select {
		case <-p.Done():
		case <-ctx.Done():
			return ctx.Err()
		}
		e.recordStepFact("exit code %d", p.ExitCode())
		e.transcript.addNote("output: " + p.Log(16<<10))
		return nil
	}
}

// instanceCommand runs a command, such as "status", against the running instance.
func instanceCommand(line string) step {
	return func(ctx context.Context, e *testEnv) error {
		login := " --token-file {dir}/admin-token "
		if e.orthanc != nil {
			login = " --user " + user + " --password-file {dir}/password "
		}
		return runCommand(line+" --timeout "+waitTimeout.String()+login+e.admin.Base)(ctx, e)
	}
}

// editFile replaces a text in a file of the scenario.
func editFile(name, old, replacement string) step {
	return func(_ context.Context, e *testEnv) error {
		text, err := os.ReadFile(e.expandPlaceholders("{dir}/" + name))
		if err == nil {
			_, err = e.fleet.WriteFile(name, bytes.ReplaceAll(text, []byte(old), []byte(replacement)))
		}
		return err
	}
}

// revokeGrantedTokens makes the archive reject all tokens granted so far.
func revokeGrantedTokens(_ context.Context, e *testEnv) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.revoked = len(e.tokens)
	return nil
}

// stopInstance sends SIGTERM to the instance and records its exit code.
func stopInstance(ctx context.Context, e *testEnv) error {
	if err := e.process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	select {
	case <-e.process.Done():
		e.recordStepFact("exit code %d", e.process.ExitCode())
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// study has only one image. Orthanc sends several images in no fixed order, which would make
// transcripts differ.
var study = proctest.Study{UID: studyUID, Instances: []idptest.Instance{testImage(1, 512)}}

// sendStudy has Orthanc send a study to the archive, as a job.
func sendStudy(ctx context.Context, e *testEnv) error {
	err := e.orthanc.Stow(ctx, "pacs", study)
	e.recordStepFact("job succeeded: %t", err == nil)
	return err
}

// retrieveStudy has Orthanc delete its study and fetch it from the archive.
func retrieveStudy(ctx context.Context, e *testEnv) error {
	images, err := e.orthanc.Retrieve(ctx, "pacs", study)
	e.recordStepFact("images retrieved: %d.", images)
	return err
}
