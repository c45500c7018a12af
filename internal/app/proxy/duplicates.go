package proxy

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
)

// maxAnswer bounds a STOW response that is read into memory. It is enough for about
// 30,000 instances.
const maxAnswer = 8 << 20

// countDuplicatesAsStored rewrites the response to an upload that an earlier attempt may have
// stored. If the archive reports only duplicates as failures, they are listed as stored
// instead, because Orthanc would consider them lost. It returns the part of the new response
// body that it has read.
func countDuplicatesAsStored(resp *http.Response) []byte {
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxAnswer)) // the error comes again
	said := new(verdict)
	said.hear(body)
	var answer map[string]map[string]json.RawMessage // the DICOM JSON model (PS3.18, F.2)
	if len(body) < maxAnswer && said.hadAll() && json.Unmarshal(body, &answer) == nil {
		var all, had []map[string]json.RawMessage
		errAll, errHad := json.Unmarshal(answer[storedInstances]["Value"], &all), json.Unmarshal(answer[failedInstances]["Value"], &had)
		for _, instance := range had {
			delete(instance, failureReason)
		}
		delete(answer, failedInstances)
		list, err := json.Marshal(append(all, had...))
		if errHad == nil && err == nil && (errAll == nil || answer[storedInstances] == nil) {
			answer[storedInstances] = map[string]json.RawMessage{"vr": []byte(`"SQ"`), "Value": list}
			if body, err = json.Marshal(answer); err == nil {
				resp.StatusCode, resp.ContentLength = http.StatusOK, int64(len(body))
				resp.Header.Set("Content-Length", strconv.Itoa(len(body)))
			}
		}
	}
	resp.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(body), resp.Body), resp.Body}
	return body
}
