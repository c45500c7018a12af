package node

import (
	"context"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/app/proxy"
	"orthanc-oauth/tokens"
)

// sending says whether images go out.
func (n *Node) sending(servers []admin.ServerStatus) *admin.Sending {
	if what, do := n.cfg.Trouble(); what != "" {
		return &admin.Sending{State: admin.SendsNothing, Text: "Images do not go out. " + what + ".", Do: do}
	}
	return admin.SendingOf(servers)
}

// unsent names Orthanc's jobs that have failed and whose images have not arrived since.
func (n *Node) unsent() []string {
	if n.cfg.Unsent == nil {
		return nil
	}
	return n.cfg.Unsent.Waiting()
}

func (n *Node) status(ctx context.Context) admin.Status {
	s, _ := n.statuses(ctx)
	return s
}

// statuses returns the status of the node, and that of each server behind it.
func (n *Node) statuses(ctx context.Context) (s admin.Status, servers []admin.ServerStatus) {
	now := n.now()
	s = admin.Status{
		Status:            admin.Healthy,
		TokenManagers:     len(now.servers),
		ServersConfigured: len(now.servers) + len(now.conf.Disabled),
		Backend:           n.store.status(),
		Members:           len(n.store.members()),
		Unsent:            len(n.unsent()),
		UptimeSeconds:     int64((n.store.Clock().Now() - time.Duration(n.started.Load())) / time.Second),
	}
	degrade := func(to admin.Health, reason string) {
		if s.Status != admin.Unhealthy {
			s.Status = to
		}
		s.Reasons = append(s.Reasons, reason)
	}
	if now.refused != nil {
		degrade(admin.Degraded, "the configuration has changed and is not in use: "+OneLine(now.refused))
	}
	if what, do := n.cfg.Trouble(); what != "" {
		degrade(admin.Degraded, what+"; "+do)
	}
	for _, reason := range slices.Concat(now.conf.Degraded, n.secrets.troubles()) {
		degrade(admin.Degraded, reason)
	}
	if s.Backend.State != "ok" {
		degrade(admin.Degraded, strings.TrimSuffix(now.conf.Backend+": "+s.Backend.State+"; "+s.Backend.Reason, "; "))
	}
	if err := n.audit.Trouble(); err != nil {
		degrade(admin.Degraded, "security log: cannot be written; "+err.Error())
	}
	for _, s := range now.servers {
		if err := s.missingCA(); err != nil {
			degrade(admin.Unhealthy, "server "+s.conf.Name+": "+err.Error())
		}
	}
	for _, src := range n.tokens.Sources() {
		st := src.Status()
		if st.Key == "" {
			s.KeysPending++
		}
		if src.EndsEarly() {
			degrade(admin.Degraded, "server "+src.Name()+": tokens are repeatedly refused before they expire; "+tokens.HintEndsEarly)
		}
		if st.Asked.Near() {
			degrade(admin.Degraded, "server "+src.Name()+": "+st.Asked.String()+"; "+tokens.HintBudget)
		}
	}
	servers = n.serverStatus(ctx)
	s.Sending = n.sending(servers)
	s.Others = slices.Clone(s.Reasons)
	for _, server := range servers {
		for i, t := range admin.TroublesOf(&server) {
			to := admin.Degraded
			if t.Half == problem.Token && !t.Passing {
				to = admin.Unhealthy
			}
			degrade(to, "server "+server.Name+": "+t.String())
			if i > 0 { // the first is the server's Trouble
				s.Others = append(s.Others, s.Reasons[len(s.Reasons)-1])
			}
		}
	}
	return s, servers
}

func (n *Node) serverStatus(context.Context) []admin.ServerStatus {
	servers, jobs := n.now().servers, n.unsent()
	out := make([]admin.ServerStatus, len(servers))
	for i, s := range servers {
		st, sent := s.source.Status(), n.proxy.Record(s.conf.Name)
		shared, sharing := s.sharedWith()
		out[i] = admin.ServerStatus{
			Name:             s.conf.Name,
			URL:              s.conf.URL,
			TokenEndpoint:    config.HideQuery(s.conf.TokenEndpoint),
			Provider:         s.conf.Provider,
			HasCachedToken:   st.HasToken,
			TokenValid:       st.Valid && (st.LastError == "" || sent.NoToken == nil),
			ExpiresIn:        int64(st.ExpiresIn / time.Second),
			Source:           string(st.Origin),
			KeyPrefix:        st.Key,
			Generation:       st.Generation,
			Shared:           shared,
			Sharing:          sharing,
			LastErrorCode:    string(st.LastError),
			LastError:        st.Cause,
			Hint:             st.Hint,
			RetryAfter:       int64(st.RetryAfter / time.Second),
			TokenAcquisition: int64(st.Fills), //nolint:gosec // a count of requests
			TokensAsked:      askedOf(st.Asked),
			Lifetime:         int64(st.Life / time.Second),
			Archive:          sent.Archive,
			LastSuccess:      instant(sent.Served),
			LastSent:         instant(sent.Sent),
			LastFailure:      sent.Last,
			LastDay:          sent.Day,
			NoToken:          sent.NoToken,
		}
		if sent.Last != nil {
			sent.Last.Unsent = slices.Contains(jobs, sent.Last.Job)
		}
		if claims, ok := doctor.ReadClaims(s.source.Held().Reveal()); ok {
			out[i].Claims = &claims
		}
		out[i].Trouble = admin.TroubleOf(&out[i])
	}
	return out
}

func instant(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339Nano)
}

// logSharing says it at the start, and of changed servers.
func (n *Node) logSharing() {
	for _, group := range admin.SharedAlike(n.serverStatus(context.Background())) {
		n.cfg.Log.Info("token sharing", "servers", admin.Few(group.Names), "sharing", group.Text)
	}
}

func askedOf(a tokens.Asked) admin.TokensAsked {
	out := admin.TokensAsked{
		Minute: a.Minute, Day: a.Day, Month: a.Month, WithoutSharing: a.Alone,
		PerDay: a.Budget.PerDay, PerMonth: a.Budget.PerMonth,
	}
	if !a.Since.IsZero() {
		out.Since = a.Since.UTC().Format(time.RFC3339)
	}
	return out
}

func (n *Node) failures(server string) (admin.Failures, error) {
	last, total, ok := n.proxy.Failures(server)
	if !ok {
		return admin.Failures{}, admin.ErrUnknownServer
	}
	jobs := n.unsent()
	for i := range last {
		last[i].Unsent = slices.Contains(jobs, last[i].Job)
	}
	return admin.Failures{Failures: append([]proxy.Failure{}, last...), Total: total}, nil
}

func (n *Node) resend(server, job string) (int, error) {
	if _, err := n.find(server); server != "" && err != nil {
		return 0, err
	}
	return n.cfg.Unsent.Resend(server, job)
}

// Refuses reports whether uploads to a server have failed since an instant, and all for their
// images, which will be refused again. Which of them was whose is not known.
func (n *Node) Refuses(server string, since time.Time) bool {
	last, _, _ := n.proxy.Failures(server)
	last = slices.DeleteFunc(last, func(f proxy.Failure) bool { return f.Operation != "STOW" || f.Time.Before(since) })
	return len(last) > 0 && !slices.ContainsFunc(last, func(f proxy.Failure) bool { return !f.OfImages })
}

func (n *Node) find(name string) (*server, error) {
	for _, s := range n.now().servers {
		if s.conf.Name == name {
			return s, nil
		}
	}
	return nil, admin.ErrUnknownServer
}

// Test obtains a server's token and shows it to the server, as the admin route of that
// name does. Its error is about the token and comes from package tokens.
func (n *Node) Test(ctx context.Context, name string) (admin.TestResult, error) {
	result, err := n.test(ctx, name)
	if err == nil {
		result.Add(n.proxy.Probe(ctx, name))
	}
	return result, err
}

func (n *Node) test(ctx context.Context, name string) (admin.TestResult, error) {
	s, err := n.find(name)
	if err != nil {
		return admin.TestResult{}, err
	}
	t, err := s.source.Proven(ctx)
	return s.result(t), err
}

func (n *Node) invalidate(ctx context.Context, name string) (admin.TestResult, error) {
	s, err := n.find(name)
	if err != nil {
		return admin.TestResult{}, err
	}
	t, repeated, err := s.source.Invalidate(ctx)
	result := s.result(t)
	if repeated {
		result.Note = "the provider sent the same token again; end it there"
	}
	return result, err
}

func (s *server) result(t tokens.Token) admin.TestResult {
	return admin.TestResult{
		Server:        s.conf.Name,
		Status:        "success",
		TokenAcquired: t.Valid(),
		HasToken:      t.Valid(),
		Provider:      s.conf.Provider,
		ExpiresIn:     int64(time.Until(t.Expiry()) / time.Second),
	}
}

// Gauges returns what Orthanc's own metrics can show, and its Explorer 2 graphs: numbers
// without labels.
func (n *Node) Gauges() map[string]float64 {
	var valid, acquisitions float64
	var first time.Duration // until the first of the tokens held ends
	for _, s := range n.tokens.Sources() {
		st := s.Status()
		acquisitions += float64(st.Fills)
		if !st.Valid {
			continue
		}
		if valid++; valid == 1 || st.ExpiresIn < first {
			first = st.ExpiresIn
		}
	}
	servers := float64(len(n.now().servers))
	return map[string]float64{
		"orthanc_oauth_members":               float64(len(n.store.members())),
		"orthanc_oauth_servers":               servers,
		"orthanc_oauth_valid_tokens":          valid,
		"orthanc_oauth_servers_without_token": servers - valid,
		"orthanc_oauth_first_expiry_seconds":  first.Seconds(),
		"orthanc_oauth_acquisitions":          acquisitions,
		"orthanc_oauth_failures":              float64(n.proxy.Failed()),
	}
}
