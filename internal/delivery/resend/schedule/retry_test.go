package schedule

import (
	"strings"
	"testing"
	"time"
)

// history sends studies of 250 images of 0.5 MB, each job as large as the schedule allows.
type history struct {
	archive Archive
	studies map[string]*Retry
	now     time.Time
}

// failures names the ways in which a job of a history can fail.
var failures = map[string]Failure{
	"502":       {},
	"cut":       {Duration: time.Minute, WasSending: true},
	"cut504":    {Duration: time.Minute, WasSending: true, TimedOut: true},
	"hang":      {Duration: time.Minute, TimedOut: true},
	"503":       {Duration: time.Minute, WasSending: true, IsAnySizeHit: true},
	"413":       {IsTooLarge: true, IsRefused: true},
	"400":       {IsDivisible: true, IsRefused: true},
	"half400":   {Kind: HalfJob, IsDivisible: true, IsRefused: true},
	"partial":   {Duration: time.Minute, IsPartial: true},
	"user":      {Kind: UserJob, Duration: time.Minute, WasSending: true},
	"singlecut": {Size: Size{Images: 1, Bytes: 30_000_000}, Duration: time.Minute, WasSending: true, TimedOut: true},
	"single":    {Size: Size{Images: 1, Bytes: 500_000}},
}

// play takes durations, and events of the form STUDY:RESULT. A result is "ok" or one of the failures.
func play(events string) *history {
	h := &history{studies: map[string]*Retry{}, now: start}
	for event := range strings.FieldsSeq(events) {
		if name, result, isJob := strings.Cut(event, ":"); isJob {
			h.send(name, result)
		} else {
			pause, _ := time.ParseDuration(event)
			h.now = h.now.Add(pause)
		}
	}
	return h
}

func (h *history) nextImages(name string) int {
	if h.studies[name] == nil {
		h.studies[name] = new(Retry)
	}
	limit := h.archive.NextLimit(h.now, h.studies[name])
	return lowerLimit(lowerLimit(250, limit.Images), int(limit.Bytes/500_000))
}

func (h *history) send(name, result string) {
	job, failed := failures[result]
	job.IsForwarded = name != "manual"
	if job.WasUntried = h.studies[name] == nil; job.WasUntried && job.Kind == ResendJob {
		job.Kind = OrderJob
	}
	if images := h.nextImages(name); job.Size.Images == 0 {
		job.Size = Size{Images: images, Bytes: int64(images) * 500_000}
	}
	job.BytesSent = min(job.Size.Bytes, 96_000_000)
	job.StartedAt = h.now
	h.now = h.now.Add(time.Second)
	h.archive.RecordUpload(h.now, Upload{Bytes: job.Size.Bytes, Failed: failed, HasStored: !failed || job.IsPartial})
	if failed {
		h.archive.RecordFailure(h.now, h.studies[name], job)
	} else {
		h.archive.RecordArrival(h.now, h.studies[name])
	}
}

// Each case checks the study of its first event.
func TestRetry(t *testing.T) {
	for _, c := range []struct {
		name, events string
		delay        time.Duration
		images       int
		isAtFault    bool
	}{
		{"the first failure with Forward", "a:502", ShortRetryDelay, 250, false},
		{"without Forward", "manual:502", RetryDelay, 250, false},
		{"the second failure", "a:502 a:502", RetryDelay, 250, false},
		{"a probe", "a:502 a:502 a:502", 0, 250, false},
		{"a probe that hangs", "a:502 a:502 a:hang", RetryDelay, 64, false},
		{"a user's job", "a:user", RetryDelay, 64, false},
		{"cut off", "a:cut", ShortRetryDelay, 64, false},
		{"cut off twice with 504", "a:cut504 a:cut504", ShortRetryDelay, 21, false},
		{"no response", "a:hang", RetryDelay, 64, false},
		{"a busy archive", "a:503 b:ok a:503", RetryDelay, 250, true},
		{"too large", "a:413", ShortRetryDelay, 64, false},
		{"a rejected image", "a:400 b:ok a:400", RetryDelay, 250, true},
		{"the rest after that image was found", "a:400 b:ok a:400 a:half400", ShortRetryDelay, 250, true},
		{"a part has arrived", "a:partial", ShortRetryDelay, 250, false},
		{"others arrive in between", "a:502 b:ok a:502", RetryDelay, 64, true},
		{"they keep arriving", "a:502 b:ok a:502 b:ok a:502", 2 * RetryDelay, 21, true},
		{"a reduction that was not enough", "a:502 b:ok a:502 a:502", RetryDelay, 21, true},
		{"the longest delay", strings.Repeat("a:502 b:ok ", 9) + "a:502", MaxRetryDelay, 1, true},
		{"it has advanced", "a:hang a:ok a:hang", ShortRetryDelay, 21, false},
		{"it has advanced, and so have others", "a:hang a:ok b:ok a:hang", ShortRetryDelay, 21, false},
		{"an outage, after which another study arrives", "a:503 b:503 a:503 c:ok", -time.Second, 250, false},
		{"it advances at last", "a:502 b:ok a:502 a:ok", ShortRetryDelay - time.Second, 64, false},
		{"it advances after its failure", "a:hang a:hang a:ok", ShortRetryDelay - time.Second, 21, false},
		{"the size grows back", "a:cut" + strings.Repeat(" a:ok", 12), ShortRetryDelay - 12*time.Second, 128, false},
		{"a single file that was cut off", "a:singlecut", ShortRetryDelay, 250, false},
	} {
		h := play(c.events)
		name, _, _ := strings.Cut(c.events, ":")
		delay := h.studies[name].Attempts().NextAt.Sub(h.now)
		isAtFault := h.studies[name].IsAtFault()
		if images := h.nextImages(name); delay != c.delay || images != c.images || isAtFault != c.isAtFault {
			t.Errorf("%s: %d images follow after %v, and at fault is %v; want %d, %v and %v", c.name, images, delay, isAtFault, c.images, c.delay, c.isAtFault)
		}
	}
}

func TestLearnedSize(t *testing.T) {
	const learned = "a:cut a:ok b:cut b:ok "
	for _, c := range []struct {
		name, events string
		images       int
	}{
		{"one study", "a:cut a:ok a:cut a:ok", 250},
		{"two studies", learned, 64},
		{"two rejected sizes", "a:413 a:ok b:413 b:ok", 64},
		{"no smaller job has arrived", "a:cut a:ok b:cut c:cut", 250},
		{"one outage", "a:cut b:cut c:cut a:ok b:ok c:ok", 250},
		{"two outages with large jobs in between", "a:cut a:ok x:ok x:ok x:ok x:ok b:cut b:ok", 250},
		{"two outages on different days", "a:cut a:ok 24h b:cut b:ok", 250},
		{"two studies with a bad image", "a:cut a:ok a:single b:cut b:ok", 250},
		{"one study does not lower it", learned + "c:cut c:cut c:ok", 64},
		{"two studies do", learned + "c:cut c:ok d:cut d:ok", 21},
		{"the lowest size", strings.Repeat("a:cut ", 6) + "a:ok " + strings.Repeat("b:cut ", 6) + "b:ok", 8},
		{"it grows back", learned + "6h", 128},
		{"one study then restores it", learned + "6h c:cut c:ok", 64},
		{"it is forgotten", learned + "c:cut c:cut c:cut c:ok d:cut d:cut d:cut d:ok 24h", 250},
	} {
		if got := play(c.events).nextImages("new"); got != c.images {
			t.Errorf("%s: a new study begins with %d images, want %d", c.name, got, c.images)
		}
	}
}
