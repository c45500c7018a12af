package report

import (
	"testing"

	"orthanc-oauth/internal/app/doctor"
)

// The texts are those that 1.9.4 sends.
func TestAddOrthancAddress_ChangesOnlyAPluginsAdvice(t *testing.T) {
	t.Parallel()
	const command = "run orthanc-oauth verify pacs --since 7d"
	for rest, address := range map[string]string{
		" to find the missing studies, and send those":      " http://a:1",
		" on Orthanc's machine to find the missing studies": "",
		" to find the studies that the archive lacks":       "",
	} {
		if got := AddOrthancAddress(command+rest, "http://a:1"); got != command+address+rest {
			t.Error(got)
		}
	}
}

func TestCompleteFinding_RecoversTheFieldsThatAnOldReplyLacks(t *testing.T) {
	t.Parallel()
	f := doctor.Finding{
		Observed: "east has been offline since noon. Details: at 12:00", Peers: []doctor.Peer{{Attention: "offline with unsent studies"}},
		Fix: "configure server pacs on all instances with the same TokenEndpoint, ClientId, client secret, Scope and Audience",
	}
	completeFinding(&f)
	f.MarkRunning()
	got := [...]string{serverOfFinding(f), f.Cause, f.Observed, f.Peers[0].Attention}
	want := [...]string{"pacs", "east has been offline since noon", "east has been disconnected from gossip since noon. Details: at 12:00", "disconnected from gossip with unsent studies"}
	if got != want {
		t.Errorf("got %q", got)
	}
}

func TestFixOf_AddressesTheCommandsOfEitherRelease(t *testing.T) {
	t.Parallel()
	summary := doctorSummary{results: []DoctorResult{{IsAddressGiven: true}}}
	const resend = "orthanc-oauth resend pacs"
	for want, f := range map[string]doctor.Finding{
		"resend: " + resend + " http://a:1":               {Fix: "resend: " + resend, Commands: []string{resend}},
		"as in " + resend + ": " + resend + " http://a:1": doctor.Finding{}.WithSteps(doctor.Steps{Advice: "as in " + resend, Commands: []string{resend}}),
	} {
		if got := summary.fixOf(sharedFinding{Finding: f, urls: []string{"http://a:1"}}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
