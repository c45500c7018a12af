package main

import (
	"context"
	"errors"
	"slices"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/ops/admin"
)

// setRules applies the rules of the node's servers. It precedes the other effects of a reload, so that a server
// never forwards without its rules.
func (p *plugin) setRules(servers []resend.Server) {
	for _, s := range p.node.Servers() {
		p.rules.Put(s.Name, s.Rules)
	}
	p.servers.Store(&servers)
}

// judgeForScript tells forward.lua whether to send a study. Any other DICOMweb server of Orthanc has no rules.
func (p *plugin) judgeForScript(ctx context.Context, name, study string) admin.Verdict {
	servers := *p.servers.Load()
	i := slices.IndexFunc(servers, func(s resend.Server) bool { return s.Name == name || slices.Contains(s.Aliases, name) })
	if i < 0 {
		return admin.VerdictSelected
	}
	to := servers[i]
	client := orthanc.NewClient(p.host)
	verdict, err := p.rules.Of(to.Name).JudgeByID(study, client.Get)
	if err != nil {
		if !errors.Is(client.Get(orthanc.StudyURI(study), nil), orthanc.ErrNotFound) {
			listErr := p.unsent.AddUnjudged(ctx, to, study, cause.Text(err.Error()))
			p.log.Warn("forward.lua does not send a study, because its tags cannot be read", "server", to.Name, "study", study, "error", errors.Join(err, listErr),
				"hint", "check Orthanc's storage and its log, then run orthanc-oauth resend")
		}
		return admin.VerdictUnreadable
	}
	p.rules.Record(to.Name, study, verdict)
	if verdict.IsLeftOut() {
		return admin.VerdictLeftOut
	}
	return admin.VerdictSelected
}
