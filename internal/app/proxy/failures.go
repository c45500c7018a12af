package proxy

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"orthanc-oauth/internal/app/problem"
)

// maxFailures is how many failures of a server are remembered: those of a routing
// rule's last burst, in 64 KiB at most.
const maxFailures = 64

// maxDetail bounds a text of a remembered failure, in bytes. What is said for a log is
// shorter, but for the names in it.
const maxDetail = 600

// Failure is a transfer that did not succeed, as an operator sees it later. It names no
// patient: neither path nor query is kept, nor any UID.
type Failure struct {
	Time      time.Time `json:"time"` // of its end
	Server    string    `json:"server"`
	Operation string    `json:"operation"`        // "STOW", "QIDO", "WADO", "DELETE", "UPS" or "other"
	Request   string    `json:"request_id"`       // as in the log
	Job       string    `json:"job_id,omitempty"` // Orthanc's, where it is known; a moment after the failure
	Unsent    bool      `json:"unsent,omitempty"` // and what that was to send has not arrived since

	Cause  string `json:"cause"`            // in one sentence
	Do     string `json:"do,omitempty"`     // about it
	Half   string `json:"half,omitempty"`   // that failed: "token", "archive" or "caller"; "" for a fault of ours
	Detail string `json:"detail,omitempty"` // what the log has, with the words of the provider
	Said   string `json:"said,omitempty"`   // by the archive, which may name a patient; see Config.Private

	OfImages bool `json:"-"` // it is about what was sent: the next study may well arrive

	ErrorCode    string `json:"error_code,omitempty"`    // absent where the archive's own answer was passed on
	HTTPStatus   int    `json:"http_status"`             // that the caller got
	RemoteStatus int    `json:"remote_status,omitempty"` // the archive's own

	Size     int64 `json:"size_bytes,omitempty"` // of the upload, where the caller said it
	Sent     int64 `json:"sent_bytes"`           // of it, when it failed
	Received int64 `json:"received_bytes"`       // of the answer
	Millis   int64 `json:"duration_ms"`
}

// failures are the last ones of one server. They outlive a changed configuration.
type failures struct {
	mu    sync.Mutex
	last  []Failure // a ring once it is full; the oldest is at total % maxFailures
	total int64
	day   day
}

func (f *failures) add(one Failure) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.last) < maxFailures {
		f.last = append(f.last, one)
	} else {
		f.last[f.total%maxFailures] = one
	}
	f.total++
	if one.Operation == opStore && one.Half != problem.Caller {
		f.day.hours(one.Time).Failed[23]++
	}
}

// stored notes that an upload has succeeded.
func (f *failures) stored() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.day.hours(time.Now()).Sent[23]++
}

// belongs adds the job to a failure that is still remembered.
func (f *failures) belongs(one Failure, job string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range f.last {
		if f.last[i].Request == one.Request && f.last[i].Time.Equal(one.Time) {
			f.last[i].Job = job
		}
	}
}

func (f *failures) list() ([]Failure, int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.last), f.total
}

// Record is what the requests to a server have come to.
type Record struct {
	Archive ArchiveStatus
	NoToken *problem.Trouble // why the last request had no token that the archive takes
	Served  time.Time        // when a transfer last succeeded; zero for never
	Sent    time.Time        // and that was an upload
	Last    *Failure         // the newest
	Day     Day
}

// Record returns that of a server: nothing where it is not configured.
func (p *Proxy) Record(name string) (r Record) {
	up := (*p.upstreams.Load())[name]
	if up == nil {
		return Record{Archive: ArchiveStatus{State: ArchiveUnknown}}
	}
	h, f := up.health, up.failures
	h.mu.Lock()
	defer h.mu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	r = Record{Archive: h.status(), NoToken: h.noToken, Served: h.served, Sent: h.sent, Day: *f.day.hours(time.Now())}
	if f.total > 0 {
		last := f.last[(f.total-1)%maxFailures]
		r.Last = &last
	}
	return r
}

// Failures returns the remembered failures of a server, or of all where the name is "",
// newest first, and how many there have been since the start, by server. It returns
// false where no such server is configured.
func (p *Proxy) Failures(server string) (last []Failure, total map[string]int64, ok bool) {
	total = map[string]int64{}
	for name, up := range *p.upstreams.Load() {
		if server == "" || server == name {
			some, n := up.failures.list()
			last, total[name] = append(last, some...), n
		}
	}
	slices.SortFunc(last, func(a, b Failure) int {
		return cmp.Or(b.Time.Compare(a.Time), strings.Compare(a.Server, b.Server))
	})
	return last, total, server == "" || len(total) > 0
}

// FindJobs has find say to which of Orthanc's jobs a failed transfer belongs, "" where
// that is not known. It may block: no transfer waits for it. It is called before any
// request is served.
func (p *Proxy) FindJobs(find func(Failure) (id string)) { p.findJob = find }

// addJob looks for the job of a failure.
func (p *Proxy) addJob(up *upstream, one Failure) {
	if p.findJob == nil {
		return
	}
	p.life.Go("job of a failure", func(context.Context) {
		if id := p.findJob(one); id != "" {
			up.failures.belongs(one, shorten(id))
		}
	})
}

// Failed returns how many transfers have failed since the start.
func (p *Proxy) Failed() (total int64) {
	for _, up := range *p.upstreams.Load() {
		_, n := up.failures.list()
		total += n
	}
	return total
}

// remember keeps a transfer that did not succeed.
func (t *transfer) remember(r *http.Request, status int, took time.Duration) (one Failure, failed bool) {
	f := cmp.Or(t.failure, t.cut)
	t.said = t.said.end()
	if sent, known := t.instances(); known && t.said != nil && t.result == "ok" {
		t.said.over(sent)
	}
	if f == nil {
		if status < http.StatusBadRequest && !t.said.isFailure(status) {
			t.up.health.succeeded(t.said != nil)
			return one, false // as nearly all of them
		}
		f = t.answerMeans(r, status)
	}
	// The archive's own answer to a query says nothing about uploads. Nor does a permission
	// that is missing, of a client that may store.
	if upload := t.operation == opStore; upload || f.Code != "" && (f.Code != problem.CodeScope || !t.up.health.stores()) {
		t.up.health.met(f, upload)
	}
	one = Failure{
		Time: time.Now().UTC(), Server: t.server, Operation: t.operation, Request: t.id.String(),
		Cause: shorten(f.Reason()), Do: shorten(f.Help()), Half: f.Half, OfImages: f.OfImages,
		ErrorCode: f.Code, HTTPStatus: status, RemoteStatus: t.remote, Millis: took.Milliseconds(),
		Size: max(0, r.ContentLength), Sent: t.sent.Load(), Received: t.got.Load(),
	}
	if f.Code != "" {
		one.Detail = shorten(f.Error())
		t.remark = &remark{[]string{f.Words.Description}, []byte(f.Words.Body)}
	}
	if t.up.proxy.cfg.Private && f.Half == problem.Archive {
		one.Said = t.remark.words(append(named(t.target), t.up.secrets()...))
	}
	t.up.failures.add(one)
	return one, true
}

// answerMeans returns what an answer of the archive's own means, which has gone to the caller
// as it was.
func (t *transfer) answerMeans(r *http.Request, status int) *problem.Trouble {
	f := t.meaning(status)
	f.Cause += fmt.Sprintf(" (it answered %s with %d", t.operation, status)
	if t.said != nil && t.said.reason != 0 {
		f.Cause += fmt.Sprintf(", reason %04X", t.said.reason)
	}
	f.Cause += ")"
	f.Because(t.limit(r))
	if status >= http.StatusBadRequest {
		t.up.nameDroppedHeaders(f, r)
	}
	return f
}

// meaning returns what the archive says by a status and the words beside it.
func (t *transfer) meaning(status int) *problem.Trouble {
	known, phrase := answers[status], t.remark.known()
	vague := slices.Contains([]int{http.StatusBadRequest, http.StatusConflict, http.StatusUnprocessableEntity, http.StatusInternalServerError}, status)
	switch {
	case t.said != nil && t.said.failed+t.said.silent > 0:
		known = storedMeans(t.said, phrase)
	case phrase != nil && vague:
		known = phrase
	case known != nil:
	case status == http.StatusUnprocessableEntity:
		known = answers[http.StatusBadRequest]
	case status >= http.StatusInternalServerError:
		known = because("the archive has an internal error", "see its log for the reason; send again once that is fixed")
	default:
		known = because("the archive refuses the request", "see its log for the reason")
	}
	f := *known
	f.Remote = status
	return &f
}

func shorten(text string) string {
	if len(text) <= maxDetail {
		return text
	}
	return strings.ToValidUTF8(text[:maxDetail], "") + "..." // a copy: the whole text is let go
}
