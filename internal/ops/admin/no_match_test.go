package admin

import (
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/delivery/resend"
)

func TestUnsentActions_SayWhyAStudyWasNotFound(t *testing.T) {
	const gone, held = "27f7126f-4f66fb14-03f4081b-f9341db2-53925988", "8a8cf898-ca27c490-d0c7058c-929d0581-2bbf104d"
	h := newTestHandler(t, func(c *Config) {
		c.Backlog = &fakeBacklog{
			entries: []resend.Entry{{Server: "pacs", Study: held, State: resend.StateHeld}, {Server: "offsite", Study: gone, State: resend.StateWaiting}},
			act:     func(resend.Selection) (resend.Selected, error) { return resend.Selected{}, resend.ErrNoMatch },
		}
	})
	for _, c := range []struct{ action, study, want string }{
		{"drop", gone, "probably been sent"},
		{"resend", gone, "probably been sent"},
		{"acknowledge", gone, "acknowledged it already"},
		{"drop", held, " is held"},
		{"drop", "A12345", "not by its accession number"},
	} {
		body := `{"server": "pacs", "state": "waiting", "study": "` + c.study + `"}`
		w := serveRequest(t, h, http.MethodPost, routePrefix+"unsent/"+c.action, body, "Content-Type", "application/json")
		if w.Code != http.StatusNotFound || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s %s: got %d %s, want %q", c.action, c.study, w.Code, w.Body, c.want)
		}
	}
}

func TestUnsentActions_DoNotCallAStudySentBesideAnUncheckedEntry(t *testing.T) {
	h := newTestHandler(t, func(c *Config) {
		c.Backlog = &fakeBacklog{
			entries: []resend.Entry{{Server: "pacs", State: resend.StateUnchecked}},
			act:     func(resend.Selection) (resend.Selected, error) { return resend.Selected{}, resend.ErrNoMatch },
		}
	})
	for server, want := range map[string]string{"pacs": "a failed job may have had", "offsite": "probably been sent"} {
		body := `{"server": "` + server + `", "study": "27f7126f-4f66fb14-03f4081b-f9341db2-53925988"}`
		w := serveRequest(t, h, http.MethodPost, routePrefix+"unsent/drop", body, "Content-Type", "application/json")
		if w.Code != http.StatusNotFound || !strings.Contains(w.Body.String(), want) {
			t.Errorf("server %q: got %d %s, want %q", server, w.Code, w.Body, want)
		}
	}
}

func TestDrop_ThatFindsNothingEndsWithTheCommandThatWithholds(t *testing.T) {
	const study = "27f7126f-4f66fb14-03f4081b-f9341db2-53925988"
	for _, noMatch := range []error{resend.ErrNoMatch, resend.ErrOnlyQueued, resend.ErrListIncomplete} {
		for action, want := range map[string]bool{"drop": true, "resend": false} {
			h := newTestHandler(t, func(config *Config) {
				config.Backlog = &fakeBacklog{act: func(resend.Selection) (resend.Selected, error) { return resend.Selected{}, noMatch }}
			})
			w := serveRequest(t, h, http.MethodPost, routePrefix+"unsent/"+action, `{"study": "`+study+`"}`, "Content-Type", "application/json")
			if body := w.Body.String(); w.Code != http.StatusNotFound || strings.Contains(body, "unsent drop --study "+study+` --withhold"`) != want {
				t.Errorf("%s after %q: %d %s", action, noMatch, w.Code, body)
			}
		}
	}
}
