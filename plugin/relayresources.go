package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"orthanc-oauth/internal/app/problem"
)

// maxResourceList bounds the JSON that names what to send. It holds over 300,000 ids.
const maxResourceList = 16 << 20

// beforeJSON are the bytes that may precede a JSON object: white space and a byte order mark.
const beforeJSON = " \t\r\n\xef\xbb\xbf"

const resourceListHint = `send {"Resources": ["ID"]} with Orthanc's ids of patients, studies, series or instances, or send DICOM files as multipart/related`

// storedInstance is what Orthanc says about one of its instances.
type storedInstance struct {
	ID       string
	FileSize int64
}

// isResourceList reports whether the body of an upload is meant as {"Resources": [...]} and not as
// images. Scripts often send it without a type or with curl's default, so the content decides too.
func isResourceList(contentType string, body *bufio.Reader) bool {
	kind, _, _ := strings.Cut(strings.ToLower(contentType), ";")
	switch kind = strings.TrimSpace(kind); {
	case strings.HasPrefix(kind, "multipart/"), kind == "application/dicom":
		return false
	case kind == "application/json":
		return true
	}
	for n := 1; ; n++ {
		begin, err := body.Peek(n)
		if err != nil {
			return true // There are no images in a body that is blank or broke off here.
		}
		if last := begin[n-1]; strings.IndexByte(beforeJSON, last) < 0 {
			return last == '{'
		}
	}
}

// sendResources uploads the instances that a resource list names, in one STOW request, and passes
// on the archive's answer. It holds one instance in memory at a time.
func (p *plugin) sendResources(req *http.Request, server string, list io.Reader, w *relayWriter) {
	ids, refusal := parseResourceList(list)
	var all []storedInstance
	if refusal == nil {
		all, refusal = findInstances(req.Context(), p.host, ids)
	}
	if refusal != nil {
		w.refusal = refusal
		return
	}
	body := stowBody{boundary: rand.Text(), instances: all}
	reader, writer := io.Pipe()
	unreadable := make(chan *problem.Trouble, 1)
	begun := p.life.Go("read instances", func(context.Context) {
		defer writer.CloseWithError(io.ErrUnexpectedEOF) // The archive must not see a clean end after a failure.
		if refusal := body.writeTo(writer, p.host); refusal != nil {
			unreadable <- refusal
			return
		}
		writer.Close() //nolint:errcheck // has none
	})
	if !begun {
		writer.CloseWithError(io.ErrUnexpectedEOF)
	}
	defer func() {
		reader.Close() //nolint:errcheck // has none
		select {
		case w.refusal = <-unreadable:
		default:
		}
	}()
	req.Header.Set("Content-Type", `multipart/related; type="application/dicom"; boundary=`+body.boundary)
	req.Header.Set("Accept", "application/dicom+json")
	p.setBody(req, server, reader, body.length())
	p.node.Data().ServeHTTP(w, req)
}

// parseResourceList returns the ids. Like the Python plugin, it ignores all other keys.
func parseResourceList(list io.Reader) ([]string, *problem.Trouble) {
	text, err := io.ReadAll(io.LimitReader(list, maxResourceList+1))
	if err != nil {
		return nil, badRequest("the request broke off", "send it again")
	}
	if len(text) > maxResourceList {
		return nil, problem.Own(http.StatusRequestEntityTooLarge, problem.CodeRequest,
			fmt.Sprintf("the list of resources is larger than %d MiB", maxResourceList>>20), "name studies instead of instances, or send several requests")
	}
	var asked struct{ Resources []string }
	if json.Unmarshal(bytes.TrimPrefix(text, []byte("\ufeff")), &asked) != nil || len(asked.Resources) == 0 {
		return nil, badRequest("the body is neither images nor JSON with a list of Resources", resourceListHint)
	}
	return asked.Resources, nil
}

// findInstances returns the instances of all resources, each once. Its errors name a resource by
// its position, because they are logged and a wrong id may be a patient's.
func findInstances(ctx context.Context, r rest, ids []string) (all []storedInstance, refusal *problem.Trouble) {
	seen := map[string]bool{}
	for i, id := range ids {
		if ctx.Err() != nil {
			return nil, orthancStopping()
		}
		found := instancesOf(r, id)
		if len(found) == 0 {
			return nil, problem.Own(http.StatusNotFound, problem.CodeRequest,
				fmt.Sprintf("Orthanc does not find entry %d of Resources, so nothing was sent", i+1), resourceListHint)
		}
		for _, instance := range found {
			if !seen[instance.ID] {
				seen[instance.ID], all = true, append(all, instance)
			}
		}
	}
	return all, nil
}

// instancesOf tries each level in turn, because an id does not show its level.
func instancesOf(r rest, id string) []storedInstance {
	if id == "" || strings.Trim(id, "0123456789abcdef-") != "" {
		return nil // Anything else could lead to another route of Orthanc's.
	}
	var one storedInstance
	if call(r, http.MethodGet, "/instances/"+id, nil, &one) == nil {
		return []storedInstance{one}
	}
	for _, level := range []string{"studies", "series", "patients"} {
		var found []storedInstance
		if call(r, http.MethodGet, "/"+level+"/"+id+"/instances", nil, &found) == nil && len(found) > 0 {
			return found
		}
	}
	return nil
}

// stowBody is a multipart/related body of instances in Orthanc.
type stowBody struct {
	boundary  string
	instances []storedInstance
}

func (b stowBody) partHeader(size int64) string {
	return fmt.Sprintf("--%s\r\nContent-Type: application/dicom\r\nContent-Length: %d\r\n\r\n", b.boundary, size)
}

func (b stowBody) closing() string { return "--" + b.boundary + "--\r\n" }

func (b stowBody) length() int64 {
	total := int64(len(b.closing()))
	for _, instance := range b.instances {
		total += int64(len(b.partHeader(instance.FileSize))+len("\r\n")) + instance.FileSize
	}
	return total
}

// writeTo returns an error only if Orthanc cannot read an instance. If a write fails, the request
// is over and the data path knows why.
func (b stowBody) writeTo(w io.Writer, r rest) *problem.Trouble {
	for i, instance := range b.instances {
		file, err := r.Call(http.MethodGet, "/instances/"+instance.ID+"/file", nil)
		if err != nil {
			return problem.Own(http.StatusInternalServerError, problem.CodeRequest,
				fmt.Sprintf("the upload was aborted, because Orthanc cannot read instance %d of %d: %v", i+1, len(b.instances), err),
				"check whether it was deleted meanwhile, and check Orthanc's storage; then send the request again")
		}
		for _, piece := range [][]byte{[]byte(b.partHeader(int64(len(file)))), file, []byte("\r\n")} {
			if _, err := w.Write(piece); err != nil {
				return nil
			}
		}
	}
	_, _ = io.WriteString(w, b.closing())
	return nil
}
