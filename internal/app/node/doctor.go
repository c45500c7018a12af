package node

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/app/proxy"
	"orthanc-oauth/internal/util/safefile"
)

// checks are what the doctor looks at.
func (n *Node) checks() []doctor.Check {
	all := []doctor.Check{
		{Group: "configuration", Name: "configuration", Run: n.checkConfiguration},
		{Group: "configuration", Name: "files", Run: n.checkFiles},
	}
	for _, s := range n.now().servers {
		group := "server " + s.conf.Name
		if !s.conf.IsAccount() { // a cloud's own library knows where its services are
			all = append(all, doctor.Check{Group: group, Name: "provider connection", Run: s.reachProvider})
		}
		all = append(
			all,
			doctor.Check{Group: group, Name: "archive connection", Run: s.reachArchive},
			doctor.Check{Group: group, Name: "token", Run: func(ctx context.Context) []doctor.Finding { return n.checkToken(ctx, s) }},
		)
	}
	all = append(all, n.store.checks(n)...)
	all = append(all, doctor.Disk(n.now().conf.Orthanc.StorageDirectory)...)
	if n.cfg.Apart {
		return all // a shell's limit says nothing of Orthanc's
	}
	return append(all, doctor.Files()...)
}

// checkConfiguration repeats what "check" warns of, but for the modes of files: those are
// looked at again.
func (n *Node) checkConfiguration(context.Context) []doctor.Finding {
	found := []doctor.Finding{{
		Name: "configuration", State: doctor.Right,
		Seen: fmt.Sprintf("read without errors; servers: %d, backend: %s, version: %s", len(n.now().servers), n.now().conf.Backend, Version),
	}}
	if what, do := n.cfg.Trouble(); what != "" {
		found = append(found, doctor.Finding{Name: "orthanc", State: doctor.Wrong, Seen: what, Do: do})
	}
	for _, w := range n.now().conf.Warnings {
		if !w.Exposed {
			found = append(found, doctor.Finding{Name: "configuration", State: doctor.Note, Seen: w.String()})
		}
	}
	return found
}

// checkFiles tells of all files with secrets, and of the others that something is wrong with.
func (n *Node) checkFiles(context.Context) (found []doctor.Finding) {
	files := n.now().conf.Obeyed
	exposed := safefile.Exposures(files)
	for _, e := range exposed {
		f := doctor.Finding{Name: "file", State: doctor.Wrong, Seen: e.Path + ": " + e.Who, Do: e.Do}
		if slices.Contains(files, safefile.File{Path: e.Path, Secret: true}) {
			f.Name, f.Do = "secret file", e.Do+"; and renew the secret if others may have read it"
		}
		found = append(found, f)
	}
	for _, file := range files {
		switch _, err := os.Stat(file.Path); {
		case !file.Secret, slices.ContainsFunc(exposed, func(e safefile.Exposure) bool { return e.Path == file.Path }):
		case err != nil:
			found = append(found, doctor.Finding{
				Name: "secret file", State: doctor.Wrong, Seen: file.Path + " cannot be checked: " + err.Error(),
				Do: "restore the file; the secret read earlier stays in use until a restart",
			})
		default:
			found = append(found, doctor.Finding{Name: "secret file", State: doctor.Right, Seen: file.Path + ": not readable by other users"})
		}
	}
	return found
}

func (s *server) reachProvider(ctx context.Context) []doctor.Finding {
	transport, err := s.tokenTransport()
	key := cmp.Or(map[config.Discovery]string{config.ByIssuer: "Issuer", config.ByFHIR: "FhirBase"}[s.conf.Discovery], "TokenEndpoint")
	return s.reach(ctx, transport, err, doctor.Way{Whose: "provider", URL: s.conf.TokenEndpoint, Key: key, Verify: "TokenVerifySSL"})
}

func (s *server) reachArchive(ctx context.Context) []doctor.Finding {
	var transport *http.Transport
	tc, err := s.transportConfig(s.conf.VerifySSL)
	if err == nil {
		transport, err = proxy.NewPlainTransport(tc)
	}
	return s.reach(ctx, transport, err, doctor.Way{Whose: "archive", URL: s.conf.URL, Key: "Url", Verify: "VerifySSL"})
}

func (s *server) reach(ctx context.Context, transport *http.Transport, err error, way doctor.Way) []doctor.Finding {
	if err != nil {
		return []doctor.Finding{{Name: way.Whose + " connection", State: doctor.Wrong, Seen: err.Error(), Do: "correct the file named here in the settings of server " + s.conf.Name}}
	}
	way.Transport = transport
	return way.Reach(ctx)
}

// checkToken obtains a token, unless one is held, and shows it to the archive. Of the
// token only what it allows is told.
func (n *Node) checkToken(ctx context.Context, s *server) []doctor.Finding {
	t, err := s.source.Token(ctx)
	if err != nil {
		f := problem.NoToken(s.conf.Name, err)
		return []doctor.Finding{
			{Name: "token", State: doctor.Wrong, Seen: "none: " + f.Reason() + "; " + f.Err.Error(), Do: f.Help()},
			{Name: "archive", State: doctor.Note, Seen: "not tested, there is no token"},
		}
	}
	found := []doctor.Finding{{
		Name: "token", State: doctor.Right,
		Seen: fmt.Sprintf("good for %v, from %s", time.Until(t.Expiry()).Round(time.Second), t.Origin()),
	}}
	claims, isJWT := doctor.ReadClaims(t.Reveal())
	allows := "the token is opaque, so its rights cannot be shown"
	if isJWT {
		allows = "the token is " + claims.String()
		found = append(found, saysOf(claims))
	}
	if s.source.EndsEarly() {
		found = append(found, doctor.Finding{Name: "token", State: doctor.Wrong, Seen: "tokens are repeatedly refused before they expire", Do: "let the instances share: CacheBackend gossip or redis; and give other programs a ClientId of their own"})
	}
	found = append(found, n.showArchive(ctx, s, allows))
	if slices.ContainsFunc(found, func(f doctor.Finding) bool { return f.State == doctor.Wrong }) {
		return found
	}
	return append(found, n.imagesOf(ctx, s)...) // an archive that is full answers queries
}

// imagesOf says why images do not go out to a server, or will soon not.
func (n *Node) imagesOf(ctx context.Context, s *server) (found []doctor.Finding) {
	for _, st := range n.serverStatus(ctx) {
		if t := st.Trouble; t != nil && st.Name == s.conf.Name {
			found = append(found, doctor.Finding{Name: "images", State: doctor.Wrong, Seen: t.When() + ": " + t.Cause, Do: t.Do})
		}
	}
	return found
}

func saysOf(claims doctor.Claims) doctor.Finding {
	f := doctor.Finding{Name: "token says", State: doctor.Right, Seen: claims.String()}
	if !claims.Expires.IsZero() && claims.Expires.Before(time.Now()) {
		f.State = doctor.Wrong
		f.Seen += "; it ended at " + claims.Expires.UTC().Format(time.RFC3339) + ", according to the token itself"
		f.Do = "set the clocks of this machine and of the provider; here: timedatectl status"
	}
	return f
}

// showArchive asks the archive one harmless question. What the token allows stands beside
// a refusal: it is the other half of the reason.
func (n *Node) showArchive(ctx context.Context, s *server, allows string) doctor.Finding {
	a := n.proxy.Probe(ctx, s.conf.Name)
	f := doctor.Finding{Name: "archive", State: doctor.Wrong, Seen: a.Message, Do: strings.Join(a.Troubleshooting, "; ")}
	if a.Failure != nil { // a stranger may get the report: see problem.Trouble
		f.Seen, f.Do = a.Failure.Error(), a.Failure.Help()
		if cause := a.Failure.Cause; !strings.Contains(f.Seen, cause) {
			f.Seen = cause + "; " + f.Seen
		}
	}
	switch {
	case ctx.Err() != nil:
		f.Seen, f.Do = "no answer in time", "find out why the archive is slow"
	case a.Accepted && a.Message == "":
		return doctor.Finding{Name: "archive", State: doctor.Right, Seen: "takes the token, and answers a query"}
	case a.Accepted: // some archives only store
		f.State, f.Do = doctor.Note, "if nothing arrives there either, correct Url: it is what stands before /studies"
	case slices.Contains([]int{http.StatusUnauthorized, http.StatusForbidden}, a.HTTPStatus):
		f.Seen += "; " + allows
	}
	return f
}
