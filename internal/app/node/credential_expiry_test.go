package node

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
)

func TestCredentialExpiry_IsReportedButNeverChangesTheHealth(t *testing.T) {
	t.Parallel()
	n := startReloadableNode(t, newTestEnv(t).configSection(secretFile(t, oldSecret), nil))
	const gauge = `orthanc_oauth_credential_expiry_timestamp_seconds{kind="client_secret",server="pacs"}`
	if strings.Contains(n.metricsText(t), gauge) {
		t.Error("a secret without a date has a gauge")
	}
	fingerprint := n.currentState().conf.Fingerprint()
	for days, want := range map[int]doctor.State{60: doctor.StateOK, 12: doctor.StateNote, -3: doctor.StateNote} {
		date := time.Now().UTC().AddDate(0, 0, days).Format(time.DateOnly)
		n.editConfig(func(_, servers map[string]any) {
			servers["pacs"] = withSetting(servers["pacs"], config.SecretExpiryKey, date)
		})
		n.mustReload(t)

		status := n.status(t.Context())
		if status.Status != diagnosis.Healthy || (len(status.ExpiringCredentials) == 1) != (want == doctor.StateNote) {
			t.Errorf("%d days: the status is %+v", days, status)
		}
		if n.currentState().conf.Fingerprint() != fingerprint || !strings.Contains(n.metricsText(t), gauge) {
			t.Errorf("%d days: the fingerprint has changed, or the gauge is missing", days)
		}
		report := n.doctor.RunChecks(t.Context())
		if text := fmt.Sprint(report); !report.OK || !strings.Contains(text, fmt.Sprint("credential expiry ", want, " the client secret of server pacs")) || !strings.Contains(text, "on "+date) {
			t.Errorf("%d days: the doctor reports %s", days, text)
		}
	}
}

func TestCredentialExpiry_SaysHowLongIsLeft(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	expiry := config.CredentialExpiry{Kind: config.ClientCertificateCredential, Time: time.Date(2030, 5, 6, 0, 0, 0, 0, time.UTC), File: "/etc/a.pem"}
	for left, want := range map[time.Duration]string{30 * day: "expires in 30 days, on", day: "expires in 1 day, on", time.Hour: "expires within a day, on", 0: "expired on"} {
		got := describeExpiry("pacs", expiry, expiry.Time.Add(-left))
		if got.Text != "the client certificate of server pacs "+want+" 2030-05-06" || !got.Soon || !strings.Contains(got.Advice, "/etc/a.pem") {
			t.Errorf("%v before: %+v", left, got)
		}
	}
}

// nginx rejects an expired certificate with status 400, and its operator may have replaced the page that says so.
func TestCredentialExpiry_OfTheClientCertificateExplainsAStatus400(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		kind   config.CredentialKind
		left   time.Duration
		status int
		want   doctor.State
	}{
		{config.ClientCertificateCredential, -time.Hour, http.StatusBadRequest, doctor.StateFailed},
		{config.ClientCertificateCredential, time.Hour, http.StatusBadRequest, doctor.StateNote},
		{config.ClientCertificateCredential, -time.Hour, http.StatusMethodNotAllowed, doctor.StateNote},
		{config.ClientSecretCredential, -time.Hour, http.StatusBadRequest, doctor.StateNote},
	} {
		s := newTransferScenario(t, nil)
		s.sendStudies(1)
		s.setArchiveResponse(c.status, "text/html", "<html>Please call the help desk.</html>", true)
		server := s.n.currentState().servers[0]
		server.mu.Lock()
		server.expiries = []config.CredentialExpiry{{Kind: c.kind, Time: time.Now().Add(c.left), File: "/etc/a.pem"}}
		server.mu.Unlock()
		got := s.n.probeFinding(t.Context(), server, s.n.proxy.ProbeQuietly(t.Context(), server.conf.Name), "")
		if got.State != c.want || strings.Contains(got.Fix, "/etc/a.pem") != (c.want == doctor.StateFailed) {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}
