package send

import (
	"context"
	"fmt"
	"net/url"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/taskgroup"
)

// This file asks the plugin in Orthanc. Its routes are missing at a site with a sidecar.

// settleTime is how long the plugin may need to list the studies of a failed job.
const settleTime = 3 * time.Second

// dropRecordTime is how long a job waits for the plugin to record dropped studies in their metadata.
const dropRecordTime = 30 * time.Second

var errUnrecordedDrops = stopError("stopped, because the plugin has not yet recorded which studies were dropped, so they could be sent by mistake")

// HeldStudies returns the studies that the plugin holds for an operator's decision. It leaves out those
// that the archive has rejected, as a plain resend does. That is the hold which a failure of this run or
// of an earlier one causes, and the archive is free to reject them again.
//
// A study that has just been dropped is neither held nor marked in its metadata, so HeldStudies waits
// until the plugin has recorded all drops.
func (o Orthanc) HeldStudies(ctx context.Context) (map[string]bool, error) {
	for began := time.Now(); ; {
		held := map[string]bool{}
		backlog, err := o.eachUnsent(ctx, resend.StateHeld, func(s diagnosis.UnsentStudy) {
			if s.Hold.NeedsDecision() {
				held[s.Study] = true
			}
			if s.Hold.NeedsDecision() && s.StudyUID != 0 {
				held[keyOfUID(s.StudyUID)] = true
			}
		})
		switch {
		case err != nil:
			return nil, fmt.Errorf("cannot ask the plugin for the held studies: %w", err)
		case backlog == nil || backlog.UnrecordedDrops == 0:
			return held, nil
		case time.Since(began) >= dropRecordTime:
			return nil, fmt.Errorf("%w; %s", errUnrecordedDrops,
				terminal.AdviseIn(ctx, hint.Do("run this command again later, and {command} if this keeps happening", hint.Command{"status"})))
		case !taskgroup.Sleep(ctx, time.Second):
			return nil, ctx.Err()
		}
	}
}

// dueWithin is how soon a retry of the plugin must come to count as under way. A later one is no conflict, because
// the command's own upload removes the study from the list.
const dueWithin = time.Minute

// DueStudies returns the studies that the plugin is sending or about to send. The command would deliver their
// images a second time.
func (o Orthanc) DueStudies(ctx context.Context) (map[string]bool, error) {
	due := map[string]bool{}
	_, err := o.eachUnsent(ctx, resend.StateWaiting, func(s diagnosis.UnsentStudy) {
		isRetrySoon := !s.NextAttempt.IsZero() && time.Until(s.NextAttempt) < dueWithin
		if s.Sending || s.Queued || isRetrySoon {
			due[s.Study] = true
		}
	})
	if err != nil {
		return nil, fmt.Errorf("cannot ask the plugin which studies it is about to send, so they could arrive twice: %w", err)
	}
	return due, nil
}

// RetriedStudies counts the failed studies that the plugin is going to resend by itself. It waits until
// that is true of all of them, or settleTime has passed.
func (o Orthanc) RetriedStudies(ctx context.Context, failed map[string]bool) (count int) {
	for began := time.Now(); ; {
		count = 0
		backlog, err := o.eachUnsent(ctx, resend.StateWaiting, func(s diagnosis.UnsentStudy) {
			if failed[s.Study] && (!s.NextAttempt.IsZero() || s.Sending || s.Queued) {
				count++
			}
		})
		isFinal := err != nil || backlog == nil || count == len(failed) || time.Since(began) > settleTime
		if isFinal || !taskgroup.Sleep(ctx, settleTime/6) {
			return count
		}
	}
}

// eachUnsent visits the unsent studies in one state. The status is nil without the plugin.
func (o Orthanc) eachUnsent(ctx context.Context, state resend.State, visit func(diagnosis.UnsentStudy)) (*diagnosis.BacklogStatus, error) {
	for offset := 0; ; {
		var page struct{ Data admin.UnsentList }
		err := o.API.With(ctx).Get(fmt.Sprintf("/dicomweb-oauth/unsent?server=%s&state=%s&offset=%d&limit=%d", url.QueryEscape(o.Server), state, offset, admin.MaxUnsentPage), &page)
		if orthanc.IsNotFound(err) && offset == 0 {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		for _, s := range page.Data.Studies {
			visit(s)
		}
		offset += len(page.Data.Studies)
		if len(page.Data.Studies) == 0 || offset >= page.Data.Total {
			return page.Data.Backlog, nil
		}
	}
}

// failureCause returns the plugin's record of why a job has failed. The job itself never has the archive's status.
func (o Orthanc) failureCause(ctx context.Context, id string, job orthanc.Job) string {
	var recent struct{ Data admin.Failures }
	if err := o.API.With(ctx).Get("/dicomweb-oauth/failures?server="+url.QueryEscape(o.Server), &recent); err != nil {
		return terminal.AdviseIn(ctx, hint.Do("the upload failed; for the archive's response, run {command}", hint.Command{"failures", "--sidecar"}))
	}
	if createdAt := orthanc.ParseTime(job.CreationTime); !createdAt.IsZero() {
		for _, f := range recent.Data.Failures {
			if f.Operation == "STOW" && f.Time.After(createdAt) && (f.Job == id || f.Job == "") {
				return f.Cause
			}
		}
	}
	return "the job failed without an error of the archive; see Orthanc's log"
}
