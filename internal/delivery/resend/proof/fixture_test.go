package proof

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
)

// The tables of this package describe situations around one job. Unless a row says otherwise, a
// user has submitted that job to send the images a and b to the archive "pacs", and it has ended a
// second after the last upload.

var (
	pacs         = archives.NewDestination("pacs", "https://pacs.example")
	otherArchive = archives.NewDestination("other", "https://other.example")
)

var outcomesByName = map[string]upload.Outcome{
	"":          upload.OutcomeStored,
	"duplicate": upload.OutcomeDuplicate,
	"refused":   upload.OutcomeRefused,
	"omitted":   upload.OutcomeOmitted,
	"unknown":   upload.OutcomeUnknown,
	"failed":    upload.OutcomeFailed,
}

// sent describes an upload. Its name is its position in the situation, from "1".
type sent struct {
	// images lists the images with their outcomes, as in "a b:refused". The default is stored. The
	// UID of an image is the first letter of its name, so a and a2 share theirs. Of "a?" the proxy
	// has read only the UID, and of "?" nothing.
	images  string
	others  upload.Outcome // See upload.Result.Others.
	to      archives.Destination
	headers string
	resumes string // The upload has the boundary of this earlier upload.

	isEarly, isLate bool // It began before the job's submission, or after its end.
	isRunning       bool // The proxy has not reported its result.
	isMarked        bool // It had the job's BatchHeader.
	isRemembered    bool // It was matched to the job when that last ended.
	isClaimed       bool // It was matched to another job.
}

func uidOf(id string) string { return "uid-" + id[:1] }

func parseImage(name string) dicomweb.Image {
	if name == "?" {
		return dicomweb.Image{ID: name, Uncertain: true}
	}
	return dicomweb.Image{ID: name, UID: uidOf(name), Uncertain: strings.HasSuffix(name, "?")}
}

// result returns what the proxy reports about the upload.
func (s sent) result() (first dicomweb.Image, result upload.Result) {
	result = upload.Result{Images: map[dicomweb.Image]upload.Outcome{}, Duplicates: map[string]int{}, Others: s.others}
	for field := range strings.FieldsSeq(s.images) {
		name, outcomeName, _ := strings.Cut(field, ":")
		outcome, isKnown := outcomesByName[outcomeName]
		if !isKnown {
			panic("unknown outcome in " + field)
		}
		image := parseImage(name)
		first = cmp.Or(first, image)
		result.Images[image] = outcome
		result.Failed = result.Failed || !outcome.IsConfirmed()
		if outcome == upload.OutcomeDuplicate {
			result.Duplicates[image.UID]++
		}
	}
	if !result.Failed {
		result.Confirmed = len(result.Images)
	}
	return first, result
}

// jobTrait changes the description of the job.
type jobTrait func(*Job)

func succeeded(j *Job) { j.Succeeded = true }
func failed(j *Job)    { j.Failed = true }
func paused(j *Job)    { j.Paused = true }
func restored(j *Job)  { j.Restored = true }

func neverStarted(j *Job) {
	j.Started = false
	j.HasRun = false
}

func vanished(j *Job) {
	j.MayHaveFailed = true
	j.HasRun = false
}

func ofThePlugin(j *Job) {
	j.IsOwn = true
	j.IsSubmitted = true
}

func withUnknownContent(j *Job) {
	j.To = archives.Destination{}
	j.Instances = nil
}

func withImages(ids ...string) jobTrait { return func(j *Job) { j.Instances = ids } }

func deliveredElsewhere(id, headers string) jobTrait {
	return func(j *Job) { j.Proofs = map[Arrival]bool{{id, headers}: true} }
}

func job(traits ...jobTrait) []jobTrait { return traits }

// situation is a job, the uploads around it, and the state of Orthanc. Lists of images are
// separated by spaces.
type situation struct {
	job     []jobTrait
	uploads []sent

	endsAfter          time.Duration // the time from the last upload to the job's end
	settledAfter       time.Duration // the time from the job's end to its judgement
	deleted            string        // Orthanc no longer has these images.
	sharingUID         string        // Orthanc has another image with the UID of each of these.
	ofOtherJobs        string        // Other open jobs have these images.
	suspectsOwnHeaders bool
}

// playedSituation is a situation whose uploads have been logged.
type playedSituation struct {
	situation
	log       *Log
	facts     Job
	cancelled map[string]func() error // by upload; see upload.Policy.Wanted
}

// play runs a subtest in virtual time, in which it logs the uploads and then calls check.
func (s situation) play(t *testing.T, name string, check func(*testing.T, *playedSituation)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			p := &playedSituation{situation: s, log: NewLog(), cancelled: map[string]func() error{}}
			p.facts = Job{ID: "1", To: pacs, Instances: []string{"a", "b"}, Started: true, HasRun: true}
			for _, trait := range s.job {
				trait(&p.facts)
			}
			p.logUploads(func(u sent) bool { return u.isEarly })
			p.facts.SubmittedAt = time.Now()
			p.logUploads(func(u sent) bool { return !u.isEarly && !u.isLate })
			time.Sleep(cmp.Or(s.endsAfter, time.Second))
			p.facts.EndedAt = time.Now()
			p.facts.PausedAt = time.Now()
			p.logUploads(func(u sent) bool { return u.isLate })
			time.Sleep(s.settledAfter)
			check(t, p)
		})
	})
}

func (p *playedSituation) logUploads(isDue func(sent) bool) {
	for i, s := range p.uploads {
		if isDue(s) {
			time.Sleep(time.Millisecond)
			p.logUpload(strconv.Itoa(i+1), s)
			time.Sleep(time.Millisecond)
		}
	}
}

func (p *playedSituation) logUpload(name string, s sent) {
	first, result := s.result()
	request := upload.Request{Boundary: cmp.Or(s.resumes, name), First: first, Headers: s.headers}
	uploads := p.log.Begin(cmp.Or(s.to, pacs), request, time.Time{})
	p.cancelled[name] = uploads.Admit(false).Err
	if !s.isRunning {
		uploads.Record(result, name, archives.UploadTiming{})
	}
	if s.isMarked {
		p.facts.Marked = uploads
	}
	if s.isRemembered {
		p.facts.Uploads = uploads
	}
	if s.isMarked || s.isRemembered || s.isClaimed {
		uploads.Claim()
	}
}

func contains(list, id string) bool { return slices.Contains(strings.Fields(list), id) }

// gather collects the evidence in the steps that package resend takes.
func (p *playedSituation) gather() *Evidence {
	uids := map[string]string{}
	for _, id := range p.facts.Instances {
		if !contains(p.deleted, id) {
			uids[id] = uidOf(id)
		}
	}
	evidence := p.log.Gather(p.facts, uids, p.suspectsOwnHeaders, func(_, id string) bool { return contains(p.ofOtherJobs, id) })
	unique := evidence.UncertainUIDs()
	maps.DeleteFunc(unique, func(id, _ string) bool { return contains(p.sharingUID, id) })
	evidence.SetUniqueUIDs(unique)
	shared := evidence.DuplicateUIDs()
	maps.DeleteFunc(shared, func(id, _ string) bool { return !contains(p.sharingUID, id) })
	evidence.SetSharedUIDs(shared)
	evidence.CountDeletedInstances(p.log)
	return &evidence
}

// wantArrived fails the test unless exactly these images of the job count as delivered.
func (p *playedSituation) wantArrived(t *testing.T, want string) {
	t.Helper()
	evidence := p.gather()
	arrived := slices.DeleteFunc(slices.Clone(p.facts.Instances), func(id string) bool { return !evidence.IsDelivered(id) })
	wantList(t, "the delivered images", arrived, want)
}

// wantList compares a set of names with a sorted list.
func wantList(t *testing.T, subject string, names []string, want string) {
	t.Helper()
	if got := strings.Join(slices.Sorted(slices.Values(names)), " "); got != want {
		t.Errorf("%s are %q, want %q", subject, got, want)
	}
}

// arrivalCase says which images have arrived in a situation.
type arrivalCase struct {
	name    string
	given   situation
	arrived string
}

func checkArrivals(t *testing.T, cases []arrivalCase) {
	t.Helper()
	for _, test := range cases {
		test.given.play(t, test.name, func(t *testing.T, p *playedSituation) { p.wantArrived(t, test.arrived) })
	}
}
