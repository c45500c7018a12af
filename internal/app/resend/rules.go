package resend

import (
	"orthanc-oauth/internal/app/cause"
	"orthanc-oauth/internal/app/resend/orders"
)

// This file keeps the engine's own jobs within the current rules of their server. A study is judged before its job
// is submitted, and again when the upload begins, because the rules can change and a series can arrive meanwhile.

// causeToBeJudged is shown only until the turn of the listed study has come.
var causeToBeJudged = cause.Text("the server's Match or Exclude no longer select the study, so it is about to be held")

// IsLeftOut reports whether a server's rules leave a study out. It calls Orthanc only if the server has rules.
func (s *state) IsLeftOut(server, study string) (bool, error) {
	verdict, err := s.cfg.Rules.Of(server).JudgeByID(study, s.rt.Client.Get)
	return verdict.IsLeftOut(), err
}

// endUnlessSelected ends a batch that the rules do not allow, and reports whether it has. A study that cannot be
// judged keeps waiting.
func (s *sender) endUnlessSelected(b *batch) (hasEnded bool) {
	if b.content.OverridesRules() {
		return false
	}
	g := b.content.Group()
	isLeftOut, err := s.IsLeftOut(g.To().Server, g.Key().Study)
	switch {
	case err != nil:
		s.rt.Log.Warn("cannot compare a study with the server's rules; it stays in the list of unsent studies", "server", g.To().Server, "study", g.Key().Study, "error", err,
			"hint", "check Orthanc's storage and its log, then run orthanc-oauth resend")
		s.rejectBatch(b, err.Error())
	case isLeftOut:
		s.rt.WithLock(func() { s.endBatchLocked(b, s.backlog.HoldLeftOut) })
	}
	return isLeftOut || err != nil
}

// listUnlessSelected lists a taken order instead of sending it if the rules do not allow that, and reports whether
// it has. The list then holds the study or tries it again.
func (r *orderRunner) listUnlessSelected(o *orders.Order) (isListed bool, err error) {
	reason := causeToBeJudged
	if isLeftOut, err := r.IsLeftOut(o.To().Server, o.Study()); err != nil {
		reason = cause.Text(err.Error())
	} else if !isLeftOut {
		return false, nil
	}
	r.rt.WithLock(func() { o.SkipJob(reason) })
	return true, r.list(o)
}

// violatesRules reports whether the job with this upload.BatchHeader must not begin its upload. Its images then wait
// for a new job, which holds or lists them.
func (s *sender) violatesRules(id string) bool {
	var server, study string
	s.rt.WithLock(func() {
		if b := s.batches[id]; b != nil && !b.content.OverridesRules() {
			server = b.content.Group().To().Server
			study = b.content.Group().Key().Study
		} else if o := s.orders.FindSubmitted(id); o != nil {
			server = o.To().Server
			study = o.Study()
		}
	})
	isLeftOut, err := s.IsLeftOut(server, study)
	return isLeftOut || err != nil
}
