package idptest

import (
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"net/textproto"
	"net/url"
	"strings"
	"sync"
)

// TargetConfig configures a Target.
type TargetConfig struct {
	// MaxBytes limits the total size of the stored instances. The default is 256 MiB. An instance
	// that does not fit is reported as failed (out of resources).
	MaxBytes int64
	// Discard makes the target read instances and report them as stored without keeping them. It
	// can then receive studies of any size with constant memory.
	Discard bool
}

// TargetCounts counts what a Target has received.
type TargetCounts struct {
	Stored   int   `json:"stored"` // instances accepted
	Failed   int   `json:"failed"` // instances refused
	Bytes    int64 `json:"bytes"`  // total size of the instances received
	Queries  int   `json:"queries"`
	Retrieve int   `json:"retrieves"`
}

// Target is a small DICOMweb server: STOW-RS of application/dicom, QIDO-RS for
// studies, series and instances, WADO-RS of whole studies, series and instances
// (DICOM PS3.18). It keeps instances in memory.
type Target struct {
	cfg TargetConfig

	mu        sync.Mutex
	instances []Instance
	bytes     int64
	counts    TargetCounts
}

// NewTarget returns an empty Target.
func NewTarget(cfg TargetConfig) *Target {
	if cfg.MaxBytes == 0 {
		cfg.MaxBytes = 256 << 20
	}
	return &Target{cfg: cfg}
}

// Counts returns the counts so far.
func (t *Target) Counts() TargetCounts {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.counts
}

// dicomResource is a parsed DICOMweb path: its UIDs and, for a search, the level that is searched.
type dicomResource struct {
	study, series, sop string
	level              string // "studies", "series" or "instances" for a search; "" otherwise
}

// parseResource parses /studies/{}/series/{}/instances/{} wherever it starts in the path, so that a
// target works under any base path.
func parseResource(path string) (dicomResource, bool) {
	var r dicomResource
	parts := strings.Split(strings.Trim(path, "/"), "/")
	for len(parts) > 0 && parts[0] != "studies" && parts[0] != "series" && parts[0] != "instances" {
		parts = parts[1:]
	}
	for len(parts) > 0 {
		uid := ""
		if len(parts) > 1 {
			uid = parts[1]
		}
		r.level = ""
		switch parts[0] {
		case "studies":
			r.study = uid
		case "series":
			r.series = uid
		case "instances":
			r.sop = uid
		default:
			return r, false
		}
		if uid == "" {
			r.level = parts[0]
			return r, true
		}
		parts = parts[2:]
	}
	return r, r.study != ""
}

// ServeHTTP implements http.Handler.
func (t *Target) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	res, ok := parseResource(r.URL.Path)
	switch {
	case !ok:
		http.NotFound(w, r)
	case r.Method == http.MethodPost && (res.level == "studies" || res.level == "" && res.series == ""):
		t.serveStow(w, r)
	case r.Method != http.MethodGet:
		w.Header().Set("Allow", "GET, POST")
		http.Error(w, "method not allowed", http.StatusMethodNotAllowed)
	case res.level != "":
		t.serveQido(w, r, res)
	default:
		t.serveWado(w, res)
	}
}

// serveStow handles STOW-RS requests.
func (t *Target) serveStow(w http.ResponseWriter, r *http.Request) {
	kind, params, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if err != nil || kind != "multipart/related" || params["boundary"] == "" {
		http.Error(w, "want multipart/related with a boundary", http.StatusUnsupportedMediaType)
		return
	}
	var outcome stowOutcome
	parts := multipart.NewReader(r.Body, params["boundary"])
	for {
		part, err := parts.NextRawPart()
		if err == io.EOF { //nolint:errorlint // a wrapped EOF means that the request broke off
			break
		}
		if err != nil {
			http.Error(w, "read part: "+err.Error(), http.StatusBadRequest)
			return
		}
		instance, reason, err := t.readInstance(part)
		if err != nil {
			http.Error(w, "read instance: "+err.Error(), http.StatusBadRequest)
			return
		}
		outcome.add(instance, reason)
	}
	outcome.write(w)
}

// Failure reasons of STOW-RS (DICOM PS3.18, table I.2-2).
const (
	outOfResources   = 0xA700
	cannotUnderstand = 0xC000
)

// headBytes is how much of an instance is parsed with Discard. That is enough, because the
// identifying elements come first.
const headBytes = 256 << 10

// readInstance reads and stores one part of a STOW-RS request. It returns the instance and a
// failure reason, which is 0 if the instance was stored. An error means that the request broke off.
func (t *Target) readInstance(part io.Reader) (Instance, int, error) {
	limit := t.freeBytes()
	if t.cfg.Discard {
		limit = headBytes
	}
	raw, err := io.ReadAll(io.LimitReader(part, limit))
	if err != nil {
		return Instance{}, 0, err
	}
	rest, err := io.Copy(io.Discard, part)
	if err != nil {
		return Instance{}, 0, err
	}
	instance, err := ParseInstance(raw)
	return t.storeInstance(instance, int64(len(raw))+rest, rest > 0, err)
}

func (t *Target) freeBytes() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return max(t.cfg.MaxBytes-t.bytes, 0)
}

func (t *Target) storeInstance(instance Instance, size int64, truncated bool, parseErr error) (Instance, int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts.Bytes += size
	switch {
	case t.cfg.Discard && parseErr == nil:
		t.counts.Stored++
		return instance, 0, nil
	case truncated || t.bytes+size > t.cfg.MaxBytes:
		t.counts.Failed++
		return instance, outOfResources, nil
	case parseErr != nil:
		t.counts.Failed++
		return instance, cannotUnderstand, nil
	}
	t.counts.Stored++
	for n := range t.instances {
		if t.instances[n].SOP == instance.SOP { // a duplicate replaces the earlier copy
			t.bytes += size - int64(len(t.instances[n].Raw))
			t.instances[n] = instance
			return instance, 0, nil
		}
	}
	t.bytes += size
	t.instances = append(t.instances, instance)
	return instance, 0, nil
}

// dicomAttributes is a DICOM JSON object (DICOM PS3.18, annex F).
type dicomAttributes map[string]dicomAttribute

type dicomAttribute struct {
	VR    string `json:"vr"`
	Value []any  `json:"Value,omitempty"`
}

func (a dicomAttributes) set(tag uint32, vr, value string) {
	attr := dicomAttribute{VR: vr}
	if value != "" && vr == "PN" {
		attr.Value = []any{map[string]string{"Alphabetic": value}}
	} else if value != "" {
		attr.Value = []any{value}
	}
	a[fmt.Sprintf("%08X", tag)] = attr
}

// stowOutcome collects the body of a STOW-RS response.
type stowOutcome struct{ stored, failed []any }

func (o *stowOutcome) add(instance Instance, reason int) {
	a := dicomAttributes{}
	a.set(0x0008_1150, "UI", instance.Class)
	a.set(0x0008_1155, "UI", instance.SOP)
	if reason == 0 {
		o.stored = append(o.stored, a)
		return
	}
	a["00081197"] = dicomAttribute{VR: "US", Value: []any{reason}}
	o.failed = append(o.failed, a)
}

func (o *stowOutcome) write(w http.ResponseWriter) {
	body := dicomAttributes{}
	if len(o.stored) > 0 {
		body["00081199"] = dicomAttribute{VR: "SQ", Value: o.stored}
	}
	if len(o.failed) > 0 {
		body["00081198"] = dicomAttribute{VR: "SQ", Value: o.failed}
	}
	status := http.StatusOK
	switch {
	case len(o.stored) == 0:
		status = http.StatusConflict
	case len(o.failed) > 0:
		status = http.StatusAccepted
	}
	w.Header().Set("Content-Type", "application/dicom+json")
	writeJSON(w, status, body)
}

func (t *Target) findInstances(res dicomResource) (out []Instance) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, instance := range t.instances {
		if (res.study == "" || instance.Study == res.study) && (res.series == "" || instance.Series == res.series) && (res.sop == "" || instance.SOP == res.sop) {
			out = append(out, instance)
		}
	}
	return out
}

// serveQido handles QIDO-RS requests. It returns one object for each study, series or instance.
func (t *Target) serveQido(w http.ResponseWriter, r *http.Request, res dicomResource) {
	t.mu.Lock()
	t.counts.Queries++
	t.mu.Unlock()
	query := r.URL.Query()
	body := []dicomAttributes{}
	seen := map[string]bool{}
	for _, instance := range t.findInstances(res) {
		uid := map[string]string{"studies": instance.Study, "series": instance.Series, "instances": instance.SOP}[res.level]
		if seen[uid] || !matchesQuery(instance, query) {
			continue
		}
		seen[uid] = true
		body = append(body, instance.qidoAttributes(res.level))
	}
	w.Header().Set("Content-Type", "application/dicom+json")
	writeJSON(w, http.StatusOK, body)
}

// matchesQuery reports whether an instance matches a query. It supports only a few search keys, by
// keyword and by tag.
func matchesQuery(instance Instance, query url.Values) bool {
	for name, value := range map[string]string{
		"StudyInstanceUID": instance.Study, "0020000D": instance.Study,
		"SeriesInstanceUID": instance.Series, "0020000E": instance.Series,
		"SOPInstanceUID": instance.SOP, "00080018": instance.SOP,
		"PatientID": instance.PatientID, "00100020": instance.PatientID,
		"PatientName": instance.PatientName, "00100010": instance.PatientName,
	} {
		if want := query.Get(name); want != "" && want != "*" && want != value {
			return false
		}
	}
	return true
}

func (i Instance) qidoAttributes(level string) dicomAttributes {
	a := dicomAttributes{}
	a.set(tagStudyDate, "DA", i.StudyDate)
	a.set(tagPatientName, "PN", i.PatientName)
	a.set(tagPatientID, "LO", i.PatientID)
	a.set(tagStudy, "UI", i.Study)
	if level != "studies" {
		a.set(tagModality, "CS", i.Modality)
		a.set(tagSeries, "UI", i.Series)
	}
	if level == "instances" {
		a.set(tagClass, "UI", i.Class)
		a.set(tagSOP, "UI", i.SOP)
	}
	return a
}

// serveWado handles WADO-RS requests for whole instances.
func (t *Target) serveWado(w http.ResponseWriter, res dicomResource) {
	t.mu.Lock()
	t.counts.Retrieve++
	t.mu.Unlock()
	found := t.findInstances(res)
	if len(found) == 0 {
		http.Error(w, "no such instances", http.StatusNotFound)
		return
	}
	body := multipart.NewWriter(w)
	w.Header().Set("Content-Type", `multipart/related; type="application/dicom"; boundary=`+body.Boundary())
	for _, instance := range found {
		part, err := body.CreatePart(textproto.MIMEHeader{"Content-Type": {"application/dicom"}})
		if err != nil {
			return
		}
		if _, err := part.Write(instance.Raw); err != nil {
			return
		}
	}
	_ = body.Close()
}
