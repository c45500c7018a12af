package proxy

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/testkit/waitfor"
)

// recordingObserver gives each upload the same policy, and passes on what it learns.
type recordingObserver struct {
	policy     upload.Policy
	uploads    chan upload.Request
	results    chan upload.Result
	ownHeaders atomic.Bool
}

func newRecordingObserver(policy upload.Policy) *recordingObserver {
	if policy.Wanted == nil {
		policy.Wanted = context.Background()
	}
	policy.AwaitCancel = func() {}
	return &recordingObserver{policy: policy, uploads: make(chan upload.Request, 1), results: make(chan upload.Result, 1)}
}

func (o *recordingObserver) BeginUpload(request upload.Request) (upload.Policy, func(upload.Result)) {
	o.uploads <- request
	return o.policy, func(result upload.Result) { o.results <- result }
}

func (o *recordingObserver) NoteOwnHeaders(string, string) { o.ownHeaders.Store(true) }

func (o *recordingObserver) install(c *Config, _ *TransportConfig) { c.Uploads = o }

// newJobUpload returns an upload of two images with the UIDs 1.2.3 and 1.2.4.
func (p *proxyFixture) newJobUpload() *http.Request {
	return p.newUploadOf(idptest.Instance{SOP: "1.2.3"}, idptest.Instance{SOP: "1.2.4"})
}

func (p *proxyFixture) newUploadOf(images ...idptest.Instance) *http.Request {
	var body []byte
	for _, image := range images {
		file := image.Encode(16)
		body = fmt.Appendf(body, "--edge\r\nContent-Type: application/dicom\r\nContent-Length: %d\r\n\r\n%s\r\n", len(file), file)
	}
	request := p.newRequest(http.MethodPost, "/pacs/studies", strings.NewReader(string(body)+"--edge--"))
	request.Header.Set("Content-Type", multipartType)
	return request
}

func readAndRespond(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		if status == 0 {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}

func TestJobUpload_ReportsWhatBecameOfEachImage(t *testing.T) {
	const (
		failed, unknown, omitted = upload.OutcomeFailed, upload.OutcomeUnknown, upload.OutcomeOmitted
		notProcessed, refused    = upload.OutcomeNotProcessed, upload.OutcomeRefused
		duplicate, stored        = upload.OutcomeDuplicate, upload.OutcomeStored
	)
	withReason := func(reason string) string { return strings.Replace(failedItem, "42752", reason, 1) }
	bothStored := storedItem + "," + strings.Replace(storedItem, `"1.2.3"`, `"1.2.4"`, 1)
	for name, c := range map[string]struct {
		status        int
		body          string
		first, second upload.Outcome
		flags         string
	}{
		"all stored":              {200, stowResponse(bothStored, ""), stored, stored, ""},
		"new UIDs":                {200, stowResponse(strings.ReplaceAll(bothStored, `"1.2.`, `"9.9.`), ""), stored, stored, ""},
		"out of resources":        {202, stowResponse(storedItem, failedItem), stored, failed, "failed unavailable"},
		"stored and failed":       {200, stowResponse(bothStored, withReason("49152")), stored, refused, "failed"},
		"stored and a duplicate":  {202, stowResponse(bothStored, withReason("45070")), stored, stored, ""},
		"refused and a duplicate": {202, stowResponse(storedItem, withReason("49152")+","+withReason("45070")), stored, refused, "failed"},
		"too few new UIDs":        {200, stowResponse(strings.ReplaceAll(storedItem, `"1.2.`, `"9.9.`), ""), omitted, omitted, "failed"},
		"a corrupt image":         {202, stowResponse(storedItem, withReason("49152")), stored, refused, "failed"},
		"dcm4chee's A778":         {202, stowResponse(storedItem, withReason("42872")), stored, refused, "failed"},
		"dcm4chee's A77A":         {202, stowResponse(storedItem, withReason("42874")), stored, failed, "failed"},
		"dcm4chee's A77B":         {202, stowResponse(storedItem, withReason("42875")), stored, refused, "failed"},
		"Azure's 45071":           {409, stowResponse("", withReason("45071")), failed, failed, "failed"},
		"a resource limitation":   {202, stowResponse(storedItem, withReason("531")), stored, failed, "failed unavailable"},
		"a processing failure":    {409, stowResponse("", withReason("272")), notProcessed, notProcessed, "failed"},
		"a duplicate":             {409, stowResponse("", withReason("45070")), omitted, duplicate, "failed"},
		"an omitted image":        {200, stowResponse(storedItem, ""), stored, omitted, "failed"},
		"one image twice":         {200, stowResponse(storedItem+","+storedItem, ""), stored, omitted, "failed"},
		"an error with a list":    {500, stowResponse("", withReason("272")), unknown, failed, "failed"},
		"an error after storing":  {500, stowResponse(bothStored, ""), unknown, unknown, "failed"},
		"an internal error":       {500, "", unknown, unknown, "failed divisible"},
		"an invalid request":      {400, "", refused, refused, "failed divisible"},
		"a size limit":            {413, "", refused, refused, "failed divisible large"},
		"a wrong address":         {404, "", failed, failed, "failed unavailable"},
		"a gateway's timeout":     {504, "", unknown, unknown, "failed unavailable"},
		"a connection that ends":  {0, "", unknown, unknown, "failed unavailable cut"},
	} {
		t.Run(name, func(t *testing.T) {
			observer := newRecordingObserver(upload.Policy{})
			r := newFixture(t, readAndRespond(c.status, c.body), observer.install)
			r.do(r.newJobUpload())
			if got := <-observer.uploads; got.First.UID != "1.2.3" || got.Boundary != "edge" || got.Headers != "" || got.Server != "pacs" {
				t.Errorf("%+v", got)
			}
			got, byUID := <-observer.results, map[string]upload.Outcome{}
			for image, outcome := range got.Images {
				byUID[image.UID] = outcome
			}
			if !maps.Equal(byUID, map[string]upload.Outcome{"1.2.3": c.first, "1.2.4": c.second}) || got.Failed == (got.Cause.Text == "") {
				t.Errorf("%+v", got)
			}
			for flag, value := range map[string]bool{"failed": got.Failed, "unavailable": got.Unavailable, "divisible": got.Divisible, "large": got.TooLarge, "cut": got.CutOff} {
				wantEqual(t, flag, value, strings.Contains(c.flags, flag))
			}
		})
	}
}

// Each study has several uploads with different images, as a large one has.
func TestJobUpload_OneRefusedStudyIsNoOutage(t *testing.T) {
	const corrupt, beingDeleted, outOfResources = "49152", "42874", "42752"
	for name, c := range map[string]struct {
		reason, studies string
		isJob, fails    bool
	}{
		"one study":                  {corrupt, "1111", true, false},
		"one study without a job":    {corrupt, "1111", false, false},
		"two studies":                {corrupt, "1112", true, false},
		"three studies":              {corrupt, "123", true, true},
		"three studies without jobs": {corrupt, "123", false, true},
		"a reason that may pass":     {beingDeleted, "111", true, true},
		"a full archive":             {outOfResources, "1", true, true},
	} {
		t.Run(name, func(t *testing.T) {
			var uid atomic.Value
			observer := newRecordingObserver(upload.Policy{})
			r := newFixture(t, func(w http.ResponseWriter, r *http.Request) {
				item := strings.NewReplacer("42752", c.reason, "1.2.4", uid.Load().(string)).Replace(failedItem)
				readAndRespond(http.StatusConflict, stowResponse("", item))(w, r)
			}, func(config *Config, _ *TransportConfig) {
				if c.isJob {
					config.Uploads = observer
				}
			})
			for i, study := range strings.Split(c.studies, "") {
				image := idptest.Instance{Study: "1.2." + study, SOP: "1.2." + study + ".1"}
				if c.isJob {
					image.SOP += fmt.Sprint(i)
				}
				uid.Store(image.SOP)
				r.do(r.newUploadOf(image))
				waitfor.Success(t, waitfor.HangTimeout, func() error {
					if r.proxy.FailureCount() <= int64(i) {
						return errors.New("the failure is not recorded")
					}
					return nil
				})
				if c.isJob {
					<-observer.uploads
					<-observer.results
				}
			}
			wantEqual(t, "the archive fails", r.proxy.Record("pacs").Archive.Fails(), c.fails)
		})
	}
}

func TestJobUpload_OneConfirmationDoesNotCountForTwoImagesWithTheSameUID(t *testing.T) {
	observer := newRecordingObserver(upload.Policy{})
	r := newFixture(t, readAndRespond(http.StatusOK, stowResponse(storedItem, "")), observer.install)
	r.do(r.newUploadOf(idptest.Instance{SOP: "1.2.3", PatientID: "a"}, idptest.Instance{SOP: "1.2.3", PatientID: "b"}))
	got := slices.Collect(maps.Values((<-observer.results).Images))
	if !slices.Equal(got, []upload.Outcome{upload.OutcomeOmitted, upload.OutcomeOmitted}) {
		t.Errorf("outcomes %v", got)
	}
}

func TestJobUpload_ReportsDuplicatesEvenIfTheyCountAsStored(t *testing.T) {
	duplicate := strings.NewReplacer("42752", "273", "1.2.4", "1.2.3").Replace(failedItem)
	for _, mayBeStored := range []bool{false, true} {
		observer := newRecordingObserver(upload.Policy{MayBeStored: mayBeStored})
		r := newFixture(t, readAndRespond(http.StatusAccepted, stowResponse(storedItem, duplicate)), observer.install)
		r.do(r.newUploadOf(idptest.Instance{SOP: "1.2.3", PatientID: "a"}, idptest.Instance{SOP: "1.2.3", PatientID: "b"}))
		if got := <-observer.results; got.Failed == mayBeStored || !maps.Equal(got.Duplicates, map[string]int{"1.2.3": 2}) {
			t.Errorf("may be stored: %v, result: %+v", mayBeStored, got)
		}
	}
}

func TestDigestOwnHeaders_DiffersWithEachValue(t *testing.T) {
	digest := func(tenant, requestID string) string {
		return digestOwnHeaders(http.Header{"X-Tenant": {tenant}, "X-Site": {"1"}, "X-Request-Id": {requestID}})
	}
	wantEqual(t, "equal headers", digest("a", "1") == digest("a", "2"), true)
	wantEqual(t, "other headers", digest("a", "1") == digest("b", "1"), false)
}

func TestJobUpload_IsNotSentToAnotherArchive(t *testing.T) {
	observer := newRecordingObserver(upload.Policy{WrongArchive: true})
	r := newFixture(t, func(http.ResponseWriter, *http.Request) { t.Error("the archive received the upload") }, observer.install)
	r.do(r.newJobUpload())
	if got := <-observer.results; !got.Failed || got.Others != upload.OutcomeFailed {
		t.Errorf("%+v", got)
	}
}

func TestJobUpload_ThatIsWithheldIsNeitherSentNorAFailure(t *testing.T) {
	observer := newRecordingObserver(upload.Policy{Withheld: true})
	r := newFixture(t, func(http.ResponseWriter, *http.Request) { t.Error("the archive received the upload") }, observer.install)
	r.do(r.newJobUpload())
	if got := <-observer.results; !got.Failed || r.proxy.FailureCount() != 0 {
		t.Errorf("the result is %+v, and %d failures are recorded", got, r.proxy.FailureCount())
	}
}

func TestJobUpload_WaitsBrieflyForABusyArchiveOnlyIfItWillBeResent(t *testing.T) {
	for willBeResent, want := range map[bool]time.Duration{true: shortBusyWait, false: maxBusyWait} {
		observer := newRecordingObserver(upload.Policy{WillBeResent: willBeResent})
		inVirtualTime(t, readAndRespond(http.StatusTooManyRequests, ""), time.Hour, func(t *testing.T, r *proxyFixture) {
			begin := time.Now()
			r.do(r.newJobUpload())
			wantEqual(t, "the wait", time.Since(begin).Round(time.Second), want)
		}, observer.install)
	}
}

func TestJobUpload_IsNotToBeSentAgainIfItWillBeResent(t *testing.T) {
	for _, willBeResent := range []bool{true, false} {
		observer := newRecordingObserver(upload.Policy{WillBeResent: willBeResent})
		inVirtualTime(t, acceptOnlyToken("token-2", 1<<40, echoSizeAndChecksum), 0, func(t *testing.T, r *proxyFixture) {
			r.idp.setDelay(8 * time.Second)
			r.do(r.newJobUpload())
			advice := r.proxy.Record("pacs").LastFailure.Advice
			if !strings.Contains(advice, "doctor") || strings.Contains(advice, "again") == willBeResent {
				t.Errorf("will be resent: %t; the advice is %q", willBeResent, advice)
			}
		}, observer.install, withWaitLimits(WaitLimits{Overloaded: func() bool { return true }}))
	}
}

// The Python plugin's address calls the proxy without an HTTP server, and its uploads have no job.
func TestJobUpload_DoesNotIncludeUploadsOnTheOldAddress(t *testing.T) {
	observer := newRecordingObserver(upload.Policy{WillBeResent: true})
	r := newFixture(t, readAndRespond(http.StatusBadGateway, ""), observer.install)
	r.proxy.ServeHTTP(httptest.NewRecorder(), r.newJobUpload())
	wantEqual(t, "observed uploads", len(observer.uploads), 0)
}

func TestJobUpload_NotesAJobsOwnHeaders(t *testing.T) {
	for header, want := range map[string]bool{"X-Tenant": true, "Authorization": true, "X-Request-Id": false, upload.BatchHeader: false} {
		observer := newRecordingObserver(upload.Policy{})
		r := newFixture(t, readAndRespond(http.StatusBadGateway, ""), observer.install)
		request := r.newJobUpload()
		request.Header.Set(header, "value")
		r.do(request)
		wantEqual(t, header, observer.ownHeaders.Load() || (<-observer.uploads).Headers != "", want)
	}
}

func TestRecordJobFailure_AddsTheJobOrANewFailure(t *testing.T) {
	observer := newRecordingObserver(upload.Policy{})
	r := newFixture(t, readAndRespond(http.StatusBadGateway, ""), observer.install)
	r.do(r.newJobUpload())
	<-observer.results
	r.proxy.RecordJobFailure(upload.JobFailure{Job: "first", Server: "pacs", Requests: []string{(<-observer.uploads).RequestID}})
	wantEqual(t, "the job of the upload", r.proxy.Record("pacs").LastFailure.Job, "first")
	r.proxy.RecordJobFailure(upload.JobFailure{Job: "second", Server: "pacs", Cause: "unreadable"})
	wantEqual(t, "the cause of the job", r.proxy.Record("pacs").LastFailure.Cause, "unreadable")
}

func TestJobUpload_IsNotRepeatedAfterACancel(t *testing.T) {
	for _, status := range []int{http.StatusUnauthorized, http.StatusServiceUnavailable} {
		wanted, cancel := context.WithCancel(t.Context())
		observer := newRecordingObserver(upload.Policy{Wanted: wanted})
		var uploads atomic.Int32
		inVirtualTime(t, func(w http.ResponseWriter, r *http.Request) {
			uploads.Add(1)
			cancel()
			readAndRespond(status, "")(w, r)
		}, time.Hour, func(t *testing.T, r *proxyFixture) {
			r.do(r.newJobUpload())
			wantEqual(t, fmt.Sprint("uploads after status ", status), uploads.Load(), 1)
		}, observer.install)
	}
}

func TestJobUpload_ThatMayBeStoredQuotesTheArchiveOnce(t *testing.T) {
	observer := newRecordingObserver(upload.Policy{MayBeStored: true})
	r := newFixture(t, readAndRespond(http.StatusInternalServerError, "Internal Error"), observer.install, func(c *Config, _ *TransportConfig) { c.Private = true })
	r.do(r.newUploadOf(idptest.Instance{SOP: "1.2.3", PatientID: "a"}))
	eventually(t, func() error {
		if r.proxy.Record("pacs").LastFailure == nil {
			return errors.New("the failure is not recorded yet")
		}
		return nil
	})
	wantEqual(t, "the archive's text", r.proxy.Record("pacs").LastFailure.ArchiveText, "Internal Error")
}

// The archive checks the token after the body, as it does behind nginx. The provider's tokens last an hour.
func TestJobUpload_ThatOutlastsItsTokenCouldBeSmaller(t *testing.T) {
	for name, c := range map[string]struct {
		status      int
		body        string
		duration    time.Duration
		replayBytes int64
		isExpired   bool
	}{
		"too large for a replay":       {status: 401, duration: 61 * time.Minute, isExpired: true},
		"the replay outlasts it too":   {status: 401, duration: 61 * time.Minute, replayBytes: 1 << 20, isExpired: true},
		"invalid_token with 400":       {status: 400, body: `{"error":"invalid_token"}`, duration: 61 * time.Minute, isExpired: true},
		"a token that is still valid":  {status: 401, duration: 30 * time.Minute},
		"two tokens that remain valid": {status: 401, duration: 20 * time.Minute, replayBytes: 1 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			archive := func(w http.ResponseWriter, r *http.Request) {
				time.Sleep(c.duration)
				w.Header().Set("Content-Type", "application/json")
				readAndRespond(c.status, c.body)(w, r)
			}
			observer := newRecordingObserver(upload.Policy{})
			inVirtualTime(t, archive, 3*time.Hour, func(t *testing.T, p *proxyFixture) {
				p.do(p.newJobUpload())
				synctest.Wait()
				result := <-observer.results
				wantEqual(t, "a smaller upload may pass", !result.HitsAnySize(), c.isExpired)
				wantEqual(t, "the cause is the expiry", result.Cause.Text == "the token expired during the upload", c.isExpired)
				wantEqual(t, "the advice names Scope", strings.Contains(result.Advice, "Scope"), !c.isExpired)
			}, observer.install, func(config *Config, _ *TransportConfig) { config.ReplayBytes = c.replayBytes })
		})
	}
}

// The proxy keeps only so many of the UIDs in a response. The other images must not be sent again.
func TestJobUpload_WithMoreImagesThanCanBeNamedIsConfirmedByItsCount(t *testing.T) {
	testenv.SkipIfShort(t)
	const count = maxNamedInstances + 1
	job := &jobUpload{scanner: dicomweb.NewImageScanner(multipartType), named: map[string]upload.Outcome{}}
	for i := range count {
		uid := fmt.Sprint("1.2.", i)
		file := idptest.Instance{SOP: uid}.Encode(2)
		fmt.Fprintf(job.scanner, "--edge\r\nContent-Length: %d\r\n\r\n%s\r\n", len(file), file)
		job.recordInstance(dicomweb.StoreItem{UID: uid})
	}
	wantEqual(t, "stored images", job.correctStoredCount(count), count)
}

// newUploadWithPrivateValue returns an upload of the image 1.2.3, which has a private value before its Study Instance UID.
func (p *proxyFixture) newUploadWithPrivateValue(statedLength, length int) *http.Request {
	const studyUIDTag = "\x20\x00\x0d\x00UI"
	private := binary.LittleEndian.AppendUint32([]byte("\x19\x00\x00\x10OB\x00\x00"), uint32(statedLength))
	file := string(idptest.Instance{SOP: "1.2.3", Study: "1.2", Series: "1.2.1"}.Encode(16))
	file = strings.Replace(file, studyUIDTag, string(private)+strings.Repeat("x", length)+studyUIDTag, 1)
	request := p.newRequest(http.MethodPost, "/pacs/studies", strings.NewReader(fmt.Sprintf("--edge\r\nContent-Length: %d\r\n\r\n%s\r\n--edge--", len(file), file)))
	request.Header.Set("Content-Type", multipartType)
	return request
}

func TestJobUpload_IsIncompleteOnlyIfAnUnconfirmedImageHasNoStudy(t *testing.T) {
	const large = maxReadAhead + 1<<20
	for name, c := range map[string]struct {
		statedLength, length int
		status               int
		hasStudy, isComplete bool
	}{
		"a large header":            {large, large, http.StatusInternalServerError, true, true},
		"a damaged file":            {large, 2, http.StatusInternalServerError, false, false},
		"a damaged file, confirmed": {large, 2, http.StatusOK, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			observer := newRecordingObserver(upload.Policy{})
			r := newFixture(t, readAndRespond(c.status, stowResponse(storedItem, "")), observer.install)
			r.do(r.newUploadWithPrivateValue(c.statedLength, c.length))
			if first := (<-observer.uploads).First; first.UID != "1.2.3" || first.Study != "" || !first.Uncertain {
				t.Errorf("before its study is known, the first image is %+v", first)
			}
			result := <-observer.results
			images := slices.Collect(maps.Keys(result.Images))
			if len(images) != 1 || (images[0].Study != "") != c.hasStudy || result.IsComplete != c.isComplete {
				t.Errorf("%+v", result)
			}
		})
	}
}
