package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/domain/orthanc"
)

// maxResourceList limits the size of a JSON list of resources to send. It allows over 300,000 ids.
const maxResourceList = 16 << 20

// jsonPrefixBytes are the bytes that may precede a JSON object: white space and a byte order mark.
const jsonPrefixBytes = " \t\r\n\xef\xbb\xbf"

const resourceListHint = `send {"Resources": ["ID"]} with Orthanc's ids of patients, studies, series or instances, or send DICOM files as multipart/related`

// storedInstance is Orthanc's description of a DICOM instance.
type storedInstance struct {
	ID       string
	FileSize int64
}

// isResourceList reports whether the body of an upload is meant as {"Resources": [...]} and not as
// images. Scripts often send such a list without a Content-Type or with curl's default, so the
// content is inspected too.
func isResourceList(contentType string, body *bufio.Reader) bool {
	mediaType, _, _ := strings.Cut(strings.ToLower(contentType), ";")
	switch mediaType = strings.TrimSpace(mediaType); {
	case strings.HasPrefix(mediaType, "multipart/"), mediaType == "application/dicom":
		return false
	case mediaType == "application/json":
		return true
	}
	for n := 1; ; n++ {
		begin, err := body.Peek(n)
		if err != nil {
			return true // A body that is blank or ends here contains no images.
		}
		if last := begin[n-1]; strings.IndexByte(jsonPrefixBytes, last) < 0 {
			return last == '{'
		}
	}
}

// sendResources uploads the instances that a resource list names, in one STOW request, and passes
// on the archive's response. It holds one instance in memory at a time.
func (p *plugin) sendResources(req *http.Request, server string, list io.Reader, w *relayWriter) {
	ids, failure := parseResourceList(list)
	var all []storedInstance
	if failure == nil {
		all, failure = findInstances(req.Context(), p.host, ids)
	}
	if failure != nil {
		w.failure = failure
		return
	}
	body := stowBody{boundary: rand.Text(), instances: all}
	reader, writer := io.Pipe()
	unreadable := make(chan *problem.Problem, 1)
	started := p.tasks.Go("read instances", func(context.Context) {
		defer writer.CloseWithError(io.ErrUnexpectedEOF) // The archive must not see a clean end after a failure.
		if failure := body.writeTo(writer, p.host); failure != nil {
			unreadable <- failure
			return
		}
		writer.Close() //nolint:errcheck // Closing a pipe cannot fail.
	})
	if !started {
		writer.CloseWithError(io.ErrUnexpectedEOF)
	}
	defer func() {
		reader.Close() //nolint:errcheck // Closing a pipe cannot fail.
		select {
		case w.failure = <-unreadable:
		default:
		}
	}()
	req.Header.Set("Content-Type", `multipart/related; type="application/dicom"; boundary=`+body.boundary)
	req.Header.Set("Accept", "application/dicom+json")
	p.setBody(req, server, reader, body.contentLength())
	p.node.Data().ServeHTTP(w, req)
}

// parseResourceList returns the ids. Like the Python plugin, it ignores all other keys.
func parseResourceList(list io.Reader) ([]string, *problem.Problem) {
	text, err := io.ReadAll(io.LimitReader(list, maxResourceList+1))
	if err != nil {
		return nil, badRequest("the request was cut off", "send the request again")
	}
	if len(text) > maxResourceList {
		return nil, problem.CallerError(http.StatusRequestEntityTooLarge, problem.CodeRequest,
			fmt.Sprintf("the list of resources is larger than %d MiB", maxResourceList>>20), "list studies instead of single images in Resources, or send several requests")
	}
	var request struct{ Resources []string }
	if json.Unmarshal(bytes.TrimPrefix(text, []byte("\ufeff")), &request) != nil || len(request.Resources) == 0 {
		return nil, badRequest("the body contains neither DICOM files nor JSON with a list of Resources", resourceListHint)
	}
	return request.Resources, nil
}

// findInstances returns the instances of all resources, without duplicates. Its errors identify a
// resource by its position, because they are logged and a mistaken id may be a patient ID.
func findInstances(ctx context.Context, r orthanc.API, ids []string) (all []storedInstance, failure *problem.Problem) {
	seen := map[string]bool{}
	for i, id := range ids {
		if ctx.Err() != nil {
			return nil, orthancStopping()
		}
		found, err := instancesOf(r, id)
		if err != nil {
			return nil, problem.CallerError(http.StatusInternalServerError, problem.CodeRequest,
				fmt.Sprintf("Orthanc cannot look up entry %d of Resources, so nothing was sent: %v", i+1, err),
				"check Orthanc's log and its database; then send the request again")
		}
		if len(found) == 0 {
			return nil, problem.CallerError(http.StatusNotFound, problem.CodeRequest,
				fmt.Sprintf("Orthanc cannot find entry %d of Resources, so nothing was sent", i+1), resourceListHint)
		}
		for _, instance := range found {
			if !seen[instance.ID] {
				seen[instance.ID], all = true, append(all, instance)
			}
		}
	}
	return all, nil
}

// instancesOf returns the instances of a patient, study, series or instance. It tries each level in
// turn, because an id does not show its level. Orthanc can also fail for the wrong level, so an error
// counts only if no level has the resource.
func instancesOf(r orthanc.API, id string) (found []storedInstance, failure error) {
	if id == "" || strings.Trim(id, "0123456789abcdef-") != "" {
		return nil, nil // Anything else could lead to another route of Orthanc's.
	}
	get := func(uri string, result any) (exists bool) {
		response, err := r.Do(orthanc.Request{Method: http.MethodGet, URI: uri, OfPlugin: true})
		if err != nil && !errors.Is(err, orthanc.ErrNotFound) {
			failure = err
		}
		return err == nil && json.Unmarshal(response.Body, result) == nil
	}
	var one storedInstance
	if get(orthanc.InstanceURI(id), &one) {
		return []storedInstance{one}, nil
	}
	for _, level := range []string{"studies", "series", "patients"} {
		if get("/"+level+"/"+id+"/instances", &found) && len(found) > 0 {
			return found, nil
		}
	}
	return nil, failure
}

// stowBody is a multipart/related body made of instances that are stored in Orthanc.
type stowBody struct {
	boundary  string
	instances []storedInstance
}

func (b stowBody) partHeader(size int64) string {
	return fmt.Sprintf("--%s\r\nContent-Type: application/dicom\r\nContent-Length: %d\r\n\r\n", b.boundary, size)
}

func (b stowBody) closingDelimiter() string { return "--" + b.boundary + "--\r\n" }

func (b stowBody) contentLength() int64 {
	total := int64(len(b.closingDelimiter()))
	for _, instance := range b.instances {
		total += int64(len(b.partHeader(instance.FileSize))+len("\r\n")) + instance.FileSize
	}
	return total
}

// writeTo writes the body to w. It returns an error only if Orthanc cannot read an instance. If a
// write fails, the request has ended and the proxy reports the cause.
func (b stowBody) writeTo(w io.Writer, r restAPI) *problem.Problem {
	for i, instance := range b.instances {
		file, err := r.Call(http.MethodGet, orthanc.InstanceURI(instance.ID)+"/file", nil)
		if err != nil {
			return problem.CallerError(http.StatusInternalServerError, problem.CodeRequest,
				fmt.Sprintf("the upload was aborted, because Orthanc cannot read image %d of %d: %v", i+1, len(b.instances), err),
				"check whether the image was deleted during the upload, and check Orthanc's storage; then send the request again")
		}
		for _, piece := range [][]byte{[]byte(b.partHeader(int64(len(file)))), file, []byte("\r\n")} {
			if _, err := w.Write(piece); err != nil {
				return nil
			}
		}
	}
	_, _ = io.WriteString(w, b.closingDelimiter())
	return nil
}
