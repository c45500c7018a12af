package proxyresend

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/datapath/reply"
	"orthanc-oauth/internal/delivery/proxylist"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/ops/diagnosis"
)

const archiveURL = "https://archive.example/"

// Only package verify can give an image its UIDs, so each study in these tests has this one image, whose UIDs are empty.
var (
	theImage     = verify.Image{ID: "image"}
	withTheImage = proxylist.NewImageSet(keyOf(theImage))
	withAnother  = proxylist.NewImageSet(proxylist.KeyOf("1.2", "1.2.3"))
)

// A fact changes what is known about a study or its resend.
type (
	fact  func(*Resend, *study)
	facts = []fact
)

// newResend returns a plain resend with one server, and a listed study of which nothing is known but these facts.
func newResend(known ...fact) (*Resend, *study) {
	r := &Resend{
		Text: io.Discard, Bar: terminal.NewProgressBar(io.Discard), results: results{},
		site: &site{servers: 1, orthanc: orthancrest.API{Client: noOrthanc{}, Timeout: apiclient.OrthancTimeout}},
	}
	record := proxylist.Record{Study: "study", Uploads: 1, Since: at(10), FailedAt: at(10)}
	record.To.Hash = resend.Server{Name: "pacs", URL: archiveURL}.Hash()
	s := &study{
		entry: &entry{Server: "pacs", Study: "study", record: record},
		delivery: &delivery{
			server: "pacs", url: archiveURL, studies: map[string]*study{}, arrived: map[string]bool{}, hasJob: map[uploadKey]bool{},
			jobImages: map[string]map[string]bool{}, jobsOf: map[string][]*job{}, seen: map[string]proxylist.SeenStudy{},
		},
		id: "study", latest: record, finding: new(verify.Finding), images: map[string]verify.Image{theImage.ID: theImage},
		isMissing: map[string]bool{}, isInArchive: map[string]bool{}, isKept: map[string]bool{},
	}
	s.delivery.studies[s.id] = s
	for _, apply := range known {
		apply(r, s)
	}
	return r, s
}

func imageHasFailed(_ *Resend, s *study) {
	s.record.Images = withTheImage
	s.latest.Images = withTheImage
}

func imageIsMissing(_ *Resend, s *study)   { s.isMissing[theImage.ID] = true }
func imageIsInArchive(_ *Resend, s *study) { s.isInArchive[theImage.ID] = true }
func imageIsKept(_ *Resend, s *study)      { s.isKept[theImage.ID] = true }
func imageIsConfirmed(_ *Resend, s *study) { s.latest.Confirmed = withTheImage }
func imageWasResent(_ *Resend, s *study)   { s.delivery.noteJob(&job{imageIDs: []string{theImage.ID}}) }
func imageLeftTheList(_ *Resend, s *study) { s.latest.Images = nil }
func entryIsGone(_ *Resend, s *study)      { s.latest = proxylist.Record{} }
func studyFailsAgain(_ *Resend, s *study)  { s.latest.Uploads++ }
func studyIsUnlisted(_ *Resend, s *study)  { s.record.Uploads = 0 }
func studyIsNamed(r *Resend, s *study)     { r.Selection.Study = s.Study }
func serverIsNamed(r *Resend, s *study)    { r.Selection.Server = s.Server }
func heldAreSelected(r *Resend, _ *study)  { r.Selection.State = resend.StateHeld }
func twoServers(r *Resend, _ *study)       { r.site.servers = 2 }
func queriesFail(_ *Resend, s *study)      { s.queryErr = errors.New("HTTP 403") }

func uploadWasPartlyRead(_ *Resend, s *study) {
	s.record.IsIncomplete = true
	s.record.PartialUploads = []proxylist.PartialUpload{partialUpload(10, theImage.UID())}
	s.latest.PartialUploads = s.record.PartialUploads
}

func jobOfUploadIsKnown(_ *Resend, s *study) {
	s.delivery.hasJob[keyOfUpload(s.record.PartialUploads[0])] = true
}

// jobHadImage gives the study a failed job that names its image.
func jobHadImage(source jobSource) fact {
	return func(_ *Resend, s *study) {
		s.delivery.jobImages[s.id] = map[string]bool{theImage.ID: true}
		s.delivery.jobsOf[s.id] = append(s.delivery.jobsOf[s.id], &job{source: source, studyOf: map[string]string{theImage.ID: s.id}})
	}
}

func heldAs(hold resend.Hold) fact {
	return func(_ *Resend, s *study) {
		s.Hold = hold
		s.record.Hold = hold
	}
}

func foundAs(state verify.State) fact {
	return func(_ *Resend, s *study) { s.finding.State = state }
}

// noOrthanc fails each request, so a test can tell that a study has got as far as its comparison.
type noOrthanc struct{}

func (noOrthanc) Do(context.Context, string, string, any) (*http.Response, error) {
	return nil, errors.New("this test has no Orthanc")
}

// startInstance gives a resend an instance with an empty list, whose server "pacs" has this Url.
func startInstance(t *testing.T, r *Resend, url string) {
	t.Helper()
	instance := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		data := map[string]any{}
		if strings.HasSuffix(request.URL.Path, "/servers") {
			data["servers"] = []diagnosis.ServerStatus{{Name: "pacs", URL: url}}
		}
		reply.JSON(w, "1.0.0", http.StatusOK, data)
	}))
	t.Cleanup(instance.Close)
	r.site.instance = instance.URL
	r.site.client = &apiclient.Client{HTTP: instance.Client(), Authorize: func(*http.Request) {}}
}
