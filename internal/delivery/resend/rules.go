package resend

import (
	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/orders"
	"orthanc-oauth/internal/domain/cause"
)

// This file keeps the engine's own jobs from sending a study that is withheld, or that the current rules of their server
// leave out. A study is judged before its job is submitted, and again when the upload begins, because an operator can
// withhold it, the rules can change and a series can arrive meanwhile.

// causeToBeJudged is shown only until the turn of the listed study has come.
var causeToBeJudged = cause.Text("the server's Match or Exclude no longer select the study, or it was withheld, so it is about to be held")

// IsLeftOut reports whether a server's rules leave a study out. It calls Orthanc only if the server has rules.
func (s *state) IsLeftOut(server, study string) (bool, error) {
	verdict, err := s.cfg.Rules.Of(server).JudgeByID(study, s.rt.Client.Get)
	return verdict.IsLeftOut(), err
}

// judgeStudy returns why a job must not send a study, or the zero value. The batch is nil for an order, which overrides nothing.
func (s *state) judgeStudy(server, study string, batch *backlog.Batch) (reason cause.Cause, err error) {
	if batch == nil || !batch.OverridesDrop() {
		if record, err := s.drops.read(study); record.Withholds(server) {
			return backlog.CauseDropped, nil
		} else if err != nil {
			return reason, err
		}
	}
	if batch != nil && batch.OverridesRules() {
		return reason, nil
	}
	if isLeftOut, err := s.IsLeftOut(server, study); !isLeftOut {
		return reason, err
	}
	return CauseLeftOut, nil
}

// endUnlessSelected ends a batch that must not be sent, and reports whether it has. A study that cannot be
// judged keeps waiting.
func (s *sender) endUnlessSelected(b *batch) (hasEnded bool) {
	g := b.content.Group()
	reason, err := s.judgeStudy(g.To().Server, g.Key().Study, b.content)
	switch {
	case err != nil:
		s.rt.Log.Warn("cannot find out whether a study may be sent; it stays in the list of unsent studies", "server", g.To().Server, "study", g.Key().Study, "error", err,
			"hint", "check Orthanc's storage and its log, then run orthanc-oauth resend")
		s.rejectBatch(b, err.Error())
	case !reason.IsZero():
		s.rt.WithLock(func() { s.endBatchLocked(b, func(content *backlog.Batch) { s.backlog.HoldUnwanted(content, reason) }) })
	}
	return !reason.IsZero() || err != nil
}

// listUnlessSelected lists a taken order that must not be sent, and reports whether it has. The list then holds the
// study or tries it again.
func (r *orderRunner) listUnlessSelected(o *orders.Order) (isListed bool, err error) {
	shown := causeToBeJudged
	if reason, err := r.judgeStudy(o.To().Server, o.Study(), nil); err != nil {
		shown = cause.Text(err.Error())
	} else if reason.IsZero() {
		return false, nil
	}
	r.rt.WithLock(func() { o.SkipJob(shown) })
	return true, r.list(o)
}

// violatesRules reports whether the job with this upload.BatchHeader must not begin its upload. Its images then wait
// for a new job, which holds or lists them.
func (s *sender) violatesRules(id string) bool {
	var server, study string
	var content *backlog.Batch
	s.rt.WithLock(func() {
		if b := s.batches[id]; b != nil {
			content = b.content
			server = content.Group().To().Server
			study = content.Group().Key().Study
		} else if o := s.orders.FindSubmitted(id); o != nil {
			server = o.To().Server
			study = o.Study()
		}
	})
	reason, err := s.judgeStudy(server, study, content)
	return !reason.IsZero() || err != nil
}
