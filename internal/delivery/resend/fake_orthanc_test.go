package resend

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/rules"
	"orthanc-oauth/internal/domain/upload"
)

// The fakes imitate what the tests of package plugin observe with real Orthancs. They run in
// virtual time, so that these tests can cover hours, crashes and large backlogs.
//
// An instance's id has the form "STUDY.N", and uidOf returns its UID.

var (
	errDatabaseDown = errors.New("the database is down")
	errException    = errors.New("orthanc error -1: Internal error") // The plugin makes this of an exception in Orthanc.
)

type fakeInstance struct {
	file       string
	labels     map[string]bool
	receivedAt time.Time
}

// fakeDatabase is the database of one or more Orthancs. Its mutex also guards those Orthancs.
type fakeDatabase struct {
	mu          sync.Mutex
	down        bool
	unreadable  string // The files of the images whose IDs begin with this text, if any, have no tags.
	tagReads    int
	instances   map[string]*fakeInstance
	everStored  map[string]map[string]bool // by study. It spares a search of all instances.
	metadata    map[string]string          // by URI; the text also serves as its ETag
	studyLabels map[labelOnStudy]bool
	properties  map[string]map[int]string // by DatabaseServerIdentifier
	serial      int
	changes     []fakeChange
	lastSeq     int64

	writes, writtenBytes int // They do not include the labels of studies.
	studyLabelWrites     int
	uidSearches          int
	// A search for labelled instances takes searchTime for each page, and counts in searchedPages.
	searchTime     time.Duration
	searchedPages  int
	studyReadTime  time.Duration // A request for the instances of a study takes this long.
	seriesReadTime time.Duration // The same for a series.
	// If abortsWrites is true, every second write fails, as if it had overlapped with another.
	abortsWrites, abortedLast bool
}

func (d *fakeDatabase) abortsNextWrite() bool {
	d.abortedLast = d.abortsWrites && !d.abortedLast
	return d.abortedLast
}

func studyOf(instance string) string {
	study, _, _ := strings.Cut(instance, ".")
	return study
}

// uidOf gives the instances of the studies "a" and "a-twin" the same UIDs.
func uidOf(instance string) string { return "uid-" + strings.Replace(instance, "-twin", "", 1) }

// expandLocked returns the instances of a study, or the instance itself.
func (d *fakeDatabase) expandLocked(resource string) (ids []string) {
	if d.instances[resource] != nil {
		return []string{resource}
	}
	for id := range d.everStored[resource] {
		if d.instances[id] != nil {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

func (d *fakeDatabase) nextID(prefix string) string {
	d.serial++
	return prefix + strconv.Itoa(d.serial)
}

func (d *fakeDatabase) countWrite(size int) {
	d.writes++
	d.writtenBytes += size
}

func (d *fakeDatabase) serveInstance(method, id, label string) (any, error) {
	instance := d.instances[id]
	switch {
	case instance == nil:
		return nil, orthanc.ErrNotFound
	case method == http.MethodGet:
		return d.describeInstance(id), nil
	case method == http.MethodPut:
		instance.labels[label] = true
	default:
		delete(instance.labels, label)
	}
	d.countWrite(len(label))
	return nil, nil
}

func (d *fakeDatabase) describeInstance(id string) map[string]any {
	instance := d.instances[id]
	return map[string]any{
		"ID": id, "FileUuid": instance.file, "FileSize": sizeOf(id), "ParentSeries": studyOf(id), "Labels": slices.Collect(maps.Keys(instance.labels)),
		"MainDicomTags": map[string]string{"SOPInstanceUID": uidOf(id)},
	}
}

// serveStudy responds with the study's labels.
func (d *fakeDatabase) serveStudy(method, study, label string) (labels []string, err error) {
	switch {
	case len(d.expandLocked(study)) == 0:
		return nil, orthanc.ErrNotFound
	case method == http.MethodPut:
		d.studyLabels[labelOnStudy{label, study}] = true
		d.studyLabelWrites++
		return nil, nil
	case method == http.MethodDelete:
		delete(d.studyLabels, labelOnStudy{label, study})
		d.studyLabelWrites++
		return nil, nil
	}
	for ref := range d.studyLabels {
		if ref.study == study {
			labels = append(labels, ref.label)
		}
	}
	return labels, nil
}

func (d *fakeDatabase) serveMetadata(request orthanc.Request) (orthanc.Response, error) {
	text, exists := d.metadata[request.URI]
	switch {
	case request.Method == http.MethodGet && exists:
		return orthanc.Response{ETag: text, Body: []byte(text)}, nil
	case request.Method == http.MethodGet:
		return orthanc.Response{}, orthanc.ErrNotFound
	case exists && request.IfMatch != "" && request.IfMatch != text: // Without the header, Orthanc overwrites.
		return orthanc.Response{}, orthanc.ErrConflict
	case request.Method == http.MethodPut:
		d.metadata[request.URI] = string(request.Body)
	default:
		delete(d.metadata, request.URI)
	}
	d.countWrite(len(request.Body))
	return orthanc.Response{}, nil
}

// fakeFindLimit is LimitFindInstances.
const fakeFindLimit = 1000

func (d *fakeDatabase) serveTools(tool string, body []byte) any {
	var query struct {
		Labels, Resources []string
		Level             string
		Since             int
		Query             struct{ SOPInstanceUID string }
	}
	_ = json.Unmarshal(body, &query)
	if tool == "bulk-content" {
		return d.bulkContent(query.Resources[0], query.Level)
	}
	if uid := query.Query.SOPInstanceUID; uid != "" {
		d.uidSearches++
		uids := strings.Split(uid, `\`)
		return slices.DeleteFunc(slices.Collect(maps.Keys(d.instances)), func(id string) bool { return !slices.Contains(uids, uidOf(id)) })
	}
	labels, labelled := map[string]bool{}, []string{}
	for ref := range d.studyLabels {
		labels[ref.label] = true
		if query.Level == "Study" && ref.label == query.Labels[0] {
			labelled = append(labelled, ref.study)
		}
	}
	for id, instance := range d.instances {
		maps.Copy(labels, instance.labels)
		if query.Level == "Instance" && instance.labels[query.Labels[0]] {
			labelled = append(labelled, id)
		}
	}
	if tool == "labels" {
		return slices.Collect(maps.Keys(labels))
	}
	slices.Sort(labelled)
	return labelled[min(query.Since, len(labelled)):min(query.Since+fakeFindLimit, len(labelled))]
}

func (d *fakeDatabase) bulkContent(resource, level string) (found []map[string]any) {
	for _, id := range d.expandLocked(resource) {
		if level == "" && id != resource {
			return []map[string]any{{"ID": resource, "Type": "Study"}}
		}
		received := map[string]string{"ReceptionDate": d.instances[id].receivedAt.UTC().Format(orthanc.TimeLayout)}
		found = append(found, map[string]any{"ID": id, "Type": "Instance", "Metadata": received})
	}
	return found
}

// orthancOptions describes a fake Orthanc. The zero value is the newest version on SQLite.
type orthancOptions struct {
	dicomWeb    string // the version of the DICOMweb plugin
	manual      bool   // "Resend" is false
	shared      bool
	noLabels    bool
	readOnly    bool
	identifier  string
	host        string
	historySize int  // 0 means 10, and -1 means none
	workers     int  // 0 means 2
	slowWrites  bool // Writes take as long as they can on a busy disk.
	// initialMarkDelay is the markDelay from the start on.
	initialMarkDelay time.Duration
	// If memory is not 0, Orthanc is killed when the largest files of its running jobs add up to more.
	memory int64
	// If server is not nil, it replaces the usual ones, and the Orthanc has the real package forward.
	server       *Server
	secondServer *Server // Unless it is nil, it is configured together with server.
	rules        *rules.Registry
}

type fakeJob struct {
	id, server         string
	instances, studies []string
	headers            map[string]string
	state              orthanc.JobState
	priority           int
	gate               chan struct{} // If it is not nil, the job's upload waits until it is closed.
	cancelled, paused  bool
	reported           bool // The content is visible.
	seemsQueued        bool // No read of the job happens to fall between its start and the time when it is forgotten.
	position           int  // Instances before it have been read, and are skipped by the next run.
	readLimit          int  // If it is not 0, the next run is paused after so many instances.

	isExport bool // The job writes a ZIP file, and uploads nothing.
	throws   bool // A read of the job fails with errException.
	reads    int

	createdAt, completedAt time.Time
}

// fakeOrthanc is one process of Orthanc with its job queue.
type fakeOrthanc struct {
	orthancOptions
	db      *fakeDatabase
	archive *fakeArchive
	engine  *Engine
	urls    map[string]string // by server name

	jobs            map[string]*fakeJob
	queue, history  []*fakeJob
	running         int
	killed          bool
	killAtWrite     int           // If it is not 0, this write of a property and all later ones fail.
	cut             chan struct{} // It is closed when the proxy cuts its connections.
	heldEvents      []heldEvent
	holdsEvents     bool
	unreadableFiles map[string]bool // A job that comes to one of these instances fails without an upload.
	unsendable      string          // No job can be submitted for this instance.
	beforeSubmit    func()          // It runs before Orthanc accepts a job of the engine.
	onSubmit        func()          // It runs before the response to a submitted job.
	panicsAt        string          // A request for this URI panics.
	throwsBelow     string          // Requests whose URIs begin like this fail with errException.
	newestFirst     bool            // The newest queued job starts first. Orthanc keeps no order within one priority.
	submitted       int
	listDelay       time.Duration // A request for the list of jobs takes this long.
	instanceDelay   time.Duration // A request about an instance takes this long.
	markDelay       time.Duration // Each read and write of a study's mark or record of drops waits this long.
}

func (o *fakeOrthanc) GlobalProperty(id int) (string, error) {
	o.db.mu.Lock()
	defer o.db.mu.Unlock()
	if o.db.down || o.killed {
		return "", errDatabaseDown
	}
	return o.db.properties[o.identifier][id], nil
}

func (o *fakeOrthanc) SetGlobalProperty(id int, text string) error {
	o.db.mu.Lock()
	defer o.db.mu.Unlock()
	if o.db.down || o.killed || o.readOnly || o.db.writes+1 == o.killAtWrite || o.db.abortsNextWrite() {
		return errDatabaseDown
	}
	if o.db.properties[o.identifier] == nil {
		o.db.properties[o.identifier] = map[int]string{}
	}
	o.db.properties[o.identifier][id] = text
	o.db.countWrite(len(text))
	return nil
}

func (o *fakeOrthanc) Do(request orthanc.Request) (orthanc.Response, error) {
	defer o.delayResponse(request.URI)
	path := append(strings.Split(request.URI, "/")[1:], "", "", "")
	o.delayRequest(request)
	o.db.mu.Lock()
	onSubmit := o.onSubmit
	if onSubmit != nil && path[0] == "dicom-web" {
		defer onSubmit()
	}
	defer o.db.mu.Unlock()
	if o.killed || o.db.down && !slices.Contains([]string{"jobs", "system", "plugins"}, path[0]) {
		return orthanc.Response{}, errDatabaseDown
	}
	if request.Method == http.MethodPut && o.db.abortsNextWrite() {
		return orthanc.Response{}, errDatabaseDown
	}
	if request.OfPlugin != (path[0] == "dicom-web") {
		return orthanc.Response{}, errors.New("another plugin hides this route, or Orthanc does not have it")
	}
	if o.throwsBelow != "" && strings.HasPrefix(request.URI, o.throwsBelow) {
		return orthanc.Response{}, errException
	}
	if request.URI == o.panicsAt {
		panic("on command")
	}
	if path[2] == "metadata" {
		return o.db.serveMetadata(request)
	}
	result, err := o.serveLocked(request, path)
	return orthanc.Response{Body: encodeJSON(result)}, err
}

func (o *fakeOrthanc) delayRequest(request orthanc.Request) {
	o.db.mu.Lock()
	beforeSubmit := o.beforeSubmit
	readTime := o.db.beginRead(request)
	if readsMark := strings.HasSuffix(request.URI, "/metadata?expand"); readsMark || strings.HasSuffix(request.URI, "/metadata/7948") || strings.HasSuffix(request.URI, "/metadata/7950") {
		readTime += o.markDelay
	}
	o.db.mu.Unlock()
	time.Sleep(readTime)
	if beforeSubmit != nil && request.OfPlugin {
		beforeSubmit()
		time.Sleep(time.Millisecond)
	}
	if o.slowWrites && (request.Method == http.MethodPut || strings.HasPrefix(request.URI, "/instances/")) {
		time.Sleep(10 * time.Millisecond)
	}
}

func (o *fakeOrthanc) delayResponse(uri string) {
	var delay time.Duration
	o.db.mu.Lock()
	if uri == "/jobs" {
		delay = o.listDelay
	} else if strings.HasPrefix(uri, "/instances/") {
		delay = o.instanceDelay
	}
	o.db.mu.Unlock()
	time.Sleep(delay)
}

func (o *fakeOrthanc) serveLocked(request orthanc.Request, path []string) (any, error) {
	if query, isLog := strings.CutPrefix(path[0], "changes?"); isLog {
		return o.db.serveChanges(query), nil
	}
	switch path[0] {
	case "system":
		plugin := map[bool]any{true: "postgresql"}[o.shared]
		return map[string]any{"HasLabels": !o.noLabels, "ReadOnly": o.readOnly, "DatabaseBackendPlugin": plugin}, nil
	case "plugins":
		return map[string]string{"Version": cmp.Or(o.dicomWeb, "1.24")}, nil
	case "instances":
		if strings.HasPrefix(path[2], "tags?short") {
			o.db.tagReads++
			return o.db.serveTags(path[1])
		}
		if path[2] == "series" && o.db.instances[path[1]] != nil {
			return o.db.serveSeries(studyOf(path[1]), "")
		}
		return o.db.serveInstance(request.Method, path[1], path[3])
	case "series":
		return o.db.serveSeries(path[1], path[2])
	case "studies":
		if path[2] == "" || path[2] == "series" {
			return o.db.describeForRules(path[1], path[2])
		}
		if path[2] == "instances" {
			return o.db.serveSeries(path[1], path[2])
		}
		if path[2] == "metadata?expand" {
			return o.db.serveAllMetadata(path[1]), nil
		}
		return o.db.serveStudy(request.Method, path[1], path[3])
	case orthanc.CarriersURI[1:]:
		var studies []string
		for _, id := range slices.Sorted(maps.Keys(o.db.instances)) {
			studies = append(studies, studyOf(id))
		}
		return studies, nil
	case "tools":
		return o.db.serveTools(path[1], request.Body), nil
	case "jobs":
		return o.serveJobsLocked(path[1], path[2])
	}
	var body struct {
		Resources   []string
		HTTPHeaders map[string]string
		Priority    int
	}
	_ = json.Unmarshal(request.Body, &body)
	if slices.ContainsFunc(body.Resources, func(id string) bool { return id == o.unsendable || o.db.instances[id] == nil }) {
		return nil, errors.New("the instance cannot be read")
	}
	o.submitted++
	j := o.submitLocked(path[2], body.HTTPHeaders, body.Resources)
	j.priority = body.Priority
	slices.SortStableFunc(o.queue, func(a, b *fakeJob) int { return b.priority - a.priority })
	return map[string]string{"ID": j.id}, nil
}

func (o *fakeOrthanc) serveJobsLocked(id, action string) (any, error) {
	j := o.jobs[id]
	switch {
	case id == "":
		return slices.Collect(maps.Keys(o.jobs)), nil
	case j == nil:
		return nil, orthanc.ErrNotFound
	case action == "cancel":
		o.cancelLocked(j)
		return nil, nil
	}
	j.reads++
	if j.throws {
		return nil, errException
	}
	const layout = orthanc.TimeLayout + ".000000"
	status := orthanc.Job{Type: orthanc.StowJobType, State: j.state, CreationTime: j.createdAt.UTC().Format(layout)}
	if j.isExport {
		status.Type = "Archive"
	}
	if j.seemsQueued {
		status.State = orthanc.JobPending
		return status, nil
	}
	if status.HasEnded() {
		status.CompletionTime = j.completedAt.UTC().Format(layout)
	}
	if j.cancelled && j.state == orthanc.JobFailed {
		status.ErrorCode = orthanc.ErrorCodeCancelled
	}
	if j.state == orthanc.JobRunning { // This is how Orthanc 1.12.7 counts.
		status.Timestamp = time.Now().UTC().Format(layout)
		status.EffectiveRuntime = (time.Since(j.createdAt) % (500 * time.Millisecond)).Seconds()
		if j.cancelled {
			status.EffectiveRuntime = time.Since(j.createdAt).Seconds()
		}
	}
	if j.reported {
		status.Content.Server = j.server
		status.Content.Resources.Instances, status.Content.Resources.Studies = j.instances, j.studies
	}
	return status, nil
}

func (o *fakeOrthanc) submitLocked(server string, headers map[string]string, resources []string) *fakeJob {
	j := &fakeJob{id: o.db.nextID("job-"), server: server, headers: headers, createdAt: time.Now(), reported: o.dicomWeb == ""}
	for _, resource := range resources {
		j.instances = append(j.instances, o.db.expandLocked(resource)...)
		if !strings.Contains(resource, ".") {
			j.studies = append(j.studies, resource)
		}
	}
	o.jobs[j.id] = j
	o.signalLocked(j.id, orthanc.JobPending)
	o.enqueueLocked(j)
	return j
}

func (o *fakeOrthanc) signalLocked(id string, state orthanc.JobState) {
	if o.holdsEvents {
		o.heldEvents = append(o.heldEvents, heldEvent{id: id, state: state})
	} else {
		o.engine.JobChanged(id, state)
	}
}

// enqueueLocked also resumes or resubmits a job.
func (o *fakeOrthanc) enqueueLocked(j *fakeJob) {
	o.history = slices.DeleteFunc(o.history, func(other *fakeJob) bool { return other == j })
	j.state, j.cancelled, j.paused = orthanc.JobPending, false, false
	if o.newestFirst {
		o.queue = slices.Insert(o.queue, 0, j)
	} else {
		o.queue = append(o.queue, j)
	}
	o.startJobsLocked()
}

func (o *fakeOrthanc) startJobsLocked() {
	for !o.killed && o.running < cmp.Or(o.workers, 2) && len(o.queue) > 0 {
		j := o.queue[0]
		if o.queue = o.queue[1:]; j.state == orthanc.JobPending {
			j.state, j.reported = orthanc.JobRunning, o.dicomWeb != "1.7"
			o.running++
			go o.run(j)
		}
	}
}

// cancelLocked sends no event for a job that is not running.
func (o *fakeOrthanc) cancelLocked(j *fakeJob) {
	if j.state == orthanc.JobPending || j.state == orthanc.JobPaused {
		j.cancelled = true
		o.completeLocked(j, orthanc.JobFailed)
	}
	j.cancelled = j.cancelled || j.state == orthanc.JobRunning
}

func (o *fakeOrthanc) completeLocked(j *fakeJob, state orthanc.JobState) {
	j.state, j.completedAt = state, time.Now()
	o.history = append(o.history, j)
	for len(o.history) > max(0, cmp.Or(o.historySize, 10)) {
		delete(o.jobs, o.history[0].id)
		o.history = o.history[1:]
	}
}

// run makes the job's upload through the engine's hook, as the proxy does.
func (o *fakeOrthanc) run(j *fakeJob) {
	time.Sleep(time.Millisecond)
	o.db.mu.Lock()
	gate := j.gate
	o.db.mu.Unlock()
	if gate != nil {
		select {
		case <-gate:
		case <-o.cut:
		}
	}
	if o.runsOutOfMemory() {
		return
	}
	o.db.mu.Lock()
	read := j.instances[j.position:]
	if j.readLimit > 0 {
		read, j.paused, j.readLimit = read[:j.readLimit], true, 0
	}
	unreadable := false
	if i := slices.IndexFunc(read, func(id string) bool { return o.unreadableFiles[id] }); i >= 0 {
		read, unreadable = read[:i+1], true
	}
	j.position += len(read)
	existing := slices.DeleteFunc(slices.Clone(read), func(id string) bool { return o.db.instances[id] == nil })
	request := upload.Request{
		Server: j.server, URL: o.urls[j.server], RequestID: o.db.nextID("request-"), Boundary: j.id,
		Batch: j.headers[upload.BatchHeader], Headers: j.headers["X-Tenant"], First: dicomweb.Image{Uncertain: true},
	}
	o.db.mu.Unlock()
	if len(existing) > 0 {
		request.First = o.archive.imageOf(existing[0])
	}
	failed := true
	if request.URL != "" && !unreadable { // Without a URL, the server has no OAuth.
		var activeAt atomic.Int64
		request.ActiveAt = func() time.Time { return time.Unix(0, activeAt.Load()) }
		policy, finish := o.engine.BeginUpload(request)
		result := upload.Result{Failed: true, Cause: cause.Text("the upload was not sent")}
		if !policy.WrongArchive && !policy.Withheld && len(existing) > 0 {
			o.archive.announce(o, request, existing)
			result = o.archive.receive(request.URL, existing, policy, o.cut, &activeAt)
		}
		finish(result)
		failed = result.Failed || len(existing) < len(read) || o.archive.isUnreadable()
	}
	select {
	case <-time.After(500 * time.Millisecond):
	case <-o.archive.closed:
	}
	o.finishRun(j, failed)
}

// runsOutOfMemory kills an Orthanc whose running jobs need too much, as the kernel does.
func (o *fakeOrthanc) runsOutOfMemory() bool {
	o.db.mu.Lock()
	defer o.db.mu.Unlock()
	if o.memory == 0 {
		return false
	}
	var needed int64
	for _, j := range o.jobs {
		var largest int64
		for _, id := range j.instances {
			largest = max(largest, sizeOf(id))
		}
		if j.state == orthanc.JobRunning {
			needed += largest
		}
	}
	if needed > o.memory {
		o.killed = true
		o.cutLocked()
	}
	return o.killed
}

func (o *fakeOrthanc) finishRun(j *fakeJob, failed bool) {
	o.db.mu.Lock()
	defer o.db.mu.Unlock()
	o.running--
	switch {
	case j.paused && !j.cancelled:
		j.state = orthanc.JobPaused
	case failed || j.cancelled:
		o.completeLocked(j, orthanc.JobFailed)
		o.signalLocked(j.id, orthanc.JobFailed)
	default:
		o.completeLocked(j, orthanc.JobSucceeded)
		o.signalLocked(j.id, orthanc.JobSucceeded)
	}
	o.startJobsLocked()
}

// fakeArchive stands for all archives, and for the proxy's reading of their responses.
type fakeArchive struct {
	closed chan struct{}

	mu         sync.Mutex
	line       fakeLine
	traffic    traffic
	down       bool
	uncertain  bool                                    // The proxy derives wrong ids, and knows that it may have.
	unreadable bool                                    // Orthanc cannot read the responses.
	hang       map[string]chan struct{}                // by study or URL; "" stands for all
	respond    func(instances []string) *upload.Result // If it returns nil, all instances are stored.
	// delayedFailure returns nil for a study that the archive accepts.
	delayedFailure func(study string) (failure *upload.Result, after time.Duration)
	stored         []string        // Each has the form "URL INSTANCE".
	policies       []upload.Policy // There is one for each upload.
	// onOwnUpload is called when the proxy begins to send a job of an engine. It may be nil.
	onOwnUpload func(from *fakeOrthanc, instances []string)
}

func (a *fakeArchive) announce(from *fakeOrthanc, request upload.Request, instances []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.onOwnUpload != nil && request.Batch != "" {
		a.onOwnUpload(from, instances)
	}
}

func (a *fakeArchive) isUnreadable() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.unreadable
}

func (a *fakeArchive) imageOf(instance string) dicomweb.Image {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.uncertain {
		return dicomweb.Image{ID: "wrong-" + instance, UID: uidOf(instance), Uncertain: true}
	}
	return dicomweb.Image{ID: instance, UID: uidOf(instance)}
}

// receive returns the result of an upload as the proxy reports it.
func (a *fakeArchive) receive(url string, instances []string, policy upload.Policy, cut chan struct{}, activeAt *atomic.Int64) upload.Result {
	sent, result := a.transmit(instances, cut, activeAt)
	if !result.Failed {
		result = a.store(url, instances, policy, cut)
	}
	result.BytesSent = sent
	named := result.Images
	result.Images = map[dicomweb.Image]upload.Outcome{}
	result.Duplicates = map[string]int{}
	for _, id := range instances {
		outcome, isNamed := named[dicomweb.Image{ID: id}]
		if !isNamed {
			outcome = result.Others
		}
		result.Images[a.imageOf(id)] = outcome
		if outcome == upload.OutcomeDuplicate {
			result.Duplicates[uidOf(id)]++
		}
	}
	return result
}

// store returns a result whose images have only their ids, and only if the response names them.
func (a *fakeArchive) store(url string, instances []string, policy upload.Policy, cut chan struct{}) upload.Result {
	a.mu.Lock()
	a.policies = append(a.policies, policy)
	gate := cmp.Or(a.hang[""], a.hang[url], a.hang[studyOf(instances[0])])
	var failure *upload.Result
	var delay time.Duration
	if a.delayedFailure != nil && !a.down {
		failure, delay = a.delayedFailure(studyOf(instances[0]))
	}
	a.mu.Unlock()
	if gate != nil {
		select {
		case <-gate:
		case <-cut:
		}
	}
	if failure != nil {
		select {
		case <-time.After(delay):
			return *failure
		case <-cut:
		}
	}
	select {
	case <-cut:
		return upload.Result{Failed: true, Others: upload.OutcomeUnknown, Cause: cause.Text("this instance is shutting down")}
	default:
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.down {
		return upload.Result{Failed: true, Unavailable: true, Cause: cause.Text("the archive is down")}
	}
	result := &upload.Result{Confirmed: len(instances), Images: map[dicomweb.Image]upload.Outcome{}}
	for _, id := range instances {
		result.Images[dicomweb.Image{ID: id}] = upload.OutcomeStored
	}
	if a.respond != nil {
		result = cmp.Or(a.respond(instances), result)
	}
	for _, id := range instances {
		if result.Images[dicomweb.Image{ID: id}] == upload.OutcomeStored {
			a.stored = append(a.stored, fmt.Sprint(url, " ", id))
		}
	}
	return *result
}

// heldEvent is the event of a job that Orthanc has yet to deliver.
type heldEvent struct {
	id    string
	state orthanc.JobState
}

type labelOnStudy struct{ label, study string }
