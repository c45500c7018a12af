package node

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// loadExpiries reads the expiry times of the server's credentials. They are cached, so that the
// status never waits for a file.
func (s *serverState) loadExpiries(conf *config.Config) {
	expiries := conf.CredentialExpiries(s.conf.Name)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expiries = expiries
}

// expiryStatus describes the credentials whose expiry is known, the earliest first.
func (s *serverState) expiryStatus() (all []diagnosis.CredentialExpiry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.expiries {
		all = append(all, describeExpiry(s.conf.Name, e, time.Now()))
	}
	return all
}

// expiredClientCertificate returns the server's client certificate if that has expired.
func (s *serverState) expiredClientCertificate() (certificate diagnosis.CredentialExpiry, hasExpired bool) {
	for _, e := range s.expiryStatus() {
		if e.Kind == string(config.ClientCertificateCredential) && e.Expires.Before(time.Now()) {
			return e, true
		}
	}
	return certificate, false
}

func describeExpiry(server string, e config.CredentialExpiry, now time.Time) diagnosis.CredentialExpiry {
	left, date := e.Time.Sub(now), e.Time.UTC().Format(time.DateOnly)
	status := diagnosis.CredentialExpiry{
		Server: server, Kind: string(e.Kind), Expires: e.Time.UTC(),
		DaysLeft: int(left / (24 * time.Hour)), Soon: e.IsDue(now),
	}
	when := "expires in " + wording.Count(status.DaysLeft, "day", "days") + ", on " + date
	switch {
	case left <= 0:
		when = "expired on " + date
	case status.DaysLeft == 0:
		when = "expires within a day, on " + date
	}
	status.Text = fmt.Sprintf("the %s of server %s %s", e.Kind, server, when)
	if status.Soon {
		status.Advice = renewalAdvice(e)
	}
	if status.Soon && e.Kind == config.ClientSecretCredential {
		status.Commands = []hint.Command{reloadCommand}
	}
	return status
}

func renewalAdvice(e config.CredentialExpiry) string {
	place := cmp.Or(e.File, "the configuration")
	switch e.Kind {
	case config.ClientSecretCredential:
		return "create a new client secret at the identity provider and save it in " + place + ", then update " + config.SecretExpiryKey + " and reload"
	case config.AssertionCertificateCredential:
		return "register a new certificate at the identity provider, then replace " + place + " and its private key"
	}
	return "get a new certificate from its issuer, then replace " + place + " and its private key"
}

// checkExpiries never fails, because the date of a client secret is only a reminder that may be
// out of date. If a credential has really expired, the token check fails.
func (s *serverState) checkExpiries(context.Context) (findings []doctor.Finding) {
	for _, e := range s.expiryStatus() {
		f := doctor.Finding{Name: "credential expiry", State: doctor.StateOK, Observed: e.Text}.WithSteps(e.Notice().Steps)
		if e.Soon {
			f.State = doctor.StateNote
		}
		findings = append(findings, f)
	}
	return findings
}
