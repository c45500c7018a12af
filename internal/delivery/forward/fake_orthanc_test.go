package forward

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/orthanc"
)

// The fakes imitate what the tests of package plugin and of chaos/forward observe with real Orthancs.
// They run in virtual time, and can delay a change or lose a part of the database on command.
//
// An image's id has the form "STUDY.N", and each study has one series.

var errDatabaseDown = errors.New("the database is down")

type fakeChange struct {
	logEntry
	visibleAt time.Time // Its transaction commits then.
}

// databaseContent is what a backup holds.
type databaseContent struct {
	lastSeq    int64
	writtenSeq int64             // An empty page of the log has it as Last.
	labels     map[string]string // It holds the study of each label.
	changes    []fakeChange
	images     map[string]time.Time // An image is visible from that time on.
	metadata   map[string]map[string]string
	properties map[string]string // by DatabaseServerIdentifier
}

func (c databaseContent) clone() databaseContent {
	c.changes = slices.Clone(c.changes)
	c.images = maps.Clone(c.images)
	c.labels = maps.Clone(c.labels)
	c.properties = maps.Clone(c.properties)
	c.metadata = maps.Clone(c.metadata)
	for study, values := range c.metadata {
		c.metadata[study] = maps.Clone(values)
	}
	return c
}

// fakeDatabase is shared by all Orthancs of a test. Its mutex also guards those Orthancs and the archives.
type fakeDatabase struct {
	mu sync.Mutex
	databaseContent
	isDown, isFull bool
	calls          int
}

func studyOf(image string) string {
	study, _, _ := strings.Cut(image, ".")
	return study
}

func (d *fakeDatabase) logChange(kind, id string, delay time.Duration) {
	d.lastSeq++
	d.writtenSeq = d.lastSeq
	entry := logEntry{Seq: d.lastSeq, ChangeType: kind, ID: id, Date: time.Now().UTC().Format(orthanc.TimeLayout)}
	d.changes = append(d.changes, fakeChange{entry, time.Now().Add(delay)})
}

func (d *fakeDatabase) store(image string, delay time.Duration) {
	if _, exists := d.images[image]; exists {
		d.eraseChanges(image)
	}
	d.images[image] = time.Now().Add(delay)
	if d.metadata[studyOf(image)] == nil {
		d.metadata[studyOf(image)] = map[string]string{}
	}
	d.logChange("NewInstance", image, delay)
}

func (d *fakeDatabase) eraseChanges(id string) {
	d.changes = slices.DeleteFunc(d.changes, func(c fakeChange) bool { return c.ID == id })
}

func (d *fakeDatabase) delete(image string) {
	delete(d.images, image)
	d.eraseChanges(image)
	if study := studyOf(image); len(d.imagesOf(study)) == 0 {
		delete(d.metadata, study)
		d.eraseChanges(study)
	}
}

func (d *fakeDatabase) has(image string) bool {
	visibleAt, exists := d.images[image]
	return exists && !visibleAt.After(time.Now())
}

func (d *fakeDatabase) imagesOf(study string) (images []string) {
	for image := range d.images {
		if studyOf(image) == study && d.has(image) {
			images = append(images, image)
		}
	}
	return images
}

func (d *fakeDatabase) serveChanges(query string) any {
	var since int64
	var limit int
	page := logPage{Done: true, Last: d.writtenSeq}
	_, _ = fmt.Sscanf(query, "since=%d&limit=%d", &since, &limit) // The query "last" leaves both at 0.
	for _, c := range d.changes {
		switch {
		case c.visibleAt.After(time.Now()) || c.Seq <= since:
		case query == "last":
			page.Changes = []logEntry{c.logEntry}
			page.Last = c.Seq
		case len(page.Changes) < limit:
			page.Changes = append(page.Changes, c.logEntry)
			page.Last = c.Seq
		default:
			page.Done = false
		}
	}
	return page
}

// serveLabel has only what an offer needs: each label is on one study.
func (d *fakeDatabase) serveLabel(method, study, label string) {
	delete(d.labels, label)
	if method == http.MethodPut {
		d.labels[label] = study
	}
}

func (d *fakeDatabase) findLabelled(body []byte) (studies []string) {
	var query struct {
		Labels []string
		Since  int
	}
	_ = json.Unmarshal(body, &query)
	if study := d.labels[query.Labels[0]]; study != "" && query.Since == 0 {
		studies = append(studies, study)
	}
	return studies
}

func (d *fakeDatabase) serveMetadata(request orthanc.Request, study, key string) (orthanc.Response, error) {
	values := d.metadata[study]
	text, exists := values[key]
	switch {
	case values == nil, request.Method == http.MethodGet && !exists:
		return orthanc.Response{}, orthanc.ErrNotFound
	case request.Method == http.MethodGet:
		return orthanc.Response{ETag: text, Body: []byte(text)}, nil
	case d.isFull:
		return orthanc.Response{}, errDatabaseDown
	case exists && request.IfMatch != "" && request.IfMatch != text: // Without the header, Orthanc overwrites.
		return orthanc.Response{}, orthanc.ErrConflict
	}
	values[key] = string(request.Body)
	d.logChange("UpdatedMetadata", study, 0)
	return orthanc.Response{}, nil
}

// fakeOrthanc is one process of Orthanc, together with its resend engine.
type fakeOrthanc struct {
	*site
	identifier string
	caps       resend.Capabilities
	isKilled   bool
	latency    time.Duration
	writeDelay time.Duration // Each PUT takes this much longer.

	servers []resend.Server
	orders  []*fakeOrder
	open    map[string]int // the number of open uploads, by server
}

func (o *fakeOrthanc) GlobalProperty(int) (string, error) {
	o.db.mu.Lock()
	defer o.db.mu.Unlock()
	if o.db.isDown || o.isKilled {
		return "", errDatabaseDown
	}
	return o.db.properties[o.identifier], nil
}

func (o *fakeOrthanc) SetGlobalProperty(_ int, text string) error {
	o.db.mu.Lock()
	defer o.db.mu.Unlock()
	if o.db.isDown || o.db.isFull || o.isKilled {
		return errDatabaseDown
	}
	o.db.properties[o.identifier] = text
	return nil
}

func (o *fakeOrthanc) Do(request orthanc.Request) (orthanc.Response, error) {
	time.Sleep(time.Millisecond + o.latency) // Other Orthancs can act between two calls.
	if request.Method == http.MethodPut {
		time.Sleep(o.writeDelay)
	}
	o.db.mu.Lock()
	defer o.db.mu.Unlock()
	o.db.calls++
	route, query, _ := strings.Cut(request.URI, "?")
	path := strings.Split(route, "/")[1:]
	var result any
	switch {
	case o.db.isDown || o.isKilled:
		return orthanc.Response{}, errDatabaseDown
	case path[0] == "changes":
		result = o.db.serveChanges(query)
	case path[0] == "instances" && o.db.has(path[1]):
		result = map[string]any{"ParentStudy": studyOf(path[1]), "Instances": o.db.imagesOf(studyOf(path[1]))}
	case request.URI == orthanc.CarriersURI:
		result = slices.Sorted(maps.Keys(o.db.metadata))
	case route == "/tools/find":
		result = o.db.findLabelled(request.Body)
	case path[0] == "studies" && len(path) == 4 && path[2] == "labels":
		o.db.serveLabel(request.Method, path[1], path[3])
	case path[0] == "studies" && len(path) == 4:
		return o.db.serveMetadata(request, path[1], path[3])
	case path[0] == "studies" && o.db.metadata[path[1]] != nil:
		result = o.db.metadata[path[1]]
	default:
		return orthanc.Response{}, orthanc.ErrNotFound
	}
	body, err := json.Marshal(result)
	return orthanc.Response{Body: body}, err
}
