package dicomweb

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
)

// maxRewrittenResponse bounds a STOW response that is read into memory. It is enough for about
// 30,000 instances.
const maxRewrittenResponse = 8 << 20

// CountDuplicatesAsStored rewrites the response to an upload that an earlier attempt may have
// stored. If the archive reports only duplicates as failures, they are listed as stored instead,
// because Orthanc would consider them lost. It returns the part of the new response body that it
// has read. If onOriginalItem is not nil, it gets the items of that part as the archive has sent them.
func CountDuplicatesAsStored(resp *http.Response, onOriginalItem func(StoreItem)) []byte {
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxRewrittenResponse)) // The next read of the body returns the error again.
	result := &StoreResult{OnItem: onOriginalItem}
	result.Feed(body)
	var dataset map[string]map[string]json.RawMessage // the DICOM JSON model (PS3.18, F.2)
	if len(body) < maxRewrittenResponse && result.OnlyDuplicatesFailed() && json.Unmarshal(body, &dataset) == nil {
		var stored, duplicates []map[string]json.RawMessage
		errStored, errDuplicates := json.Unmarshal(dataset[tagStoredInstances]["Value"], &stored), json.Unmarshal(dataset[tagFailedInstances]["Value"], &duplicates)
		for _, instance := range duplicates {
			delete(instance, tagFailureReason)
		}
		delete(dataset, tagFailedInstances)
		list, err := json.Marshal(append(stored, duplicates...))
		if errDuplicates == nil && err == nil && (errStored == nil || dataset[tagStoredInstances] == nil) {
			dataset[tagStoredInstances] = map[string]json.RawMessage{"vr": []byte(`"SQ"`), "Value": list}
			if body, err = json.Marshal(dataset); err == nil {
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
