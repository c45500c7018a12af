package verify

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/rules"
)

const (
	studyPageSize = 1000
	// pluginUserPrefix begins the user name of each DICOMweb server that the plugin has registered.
	pluginUserPrefix = "orthanc-oauth-"
)

// study is Orthanc's description of a study.
type study struct {
	ID            string
	IsStable      bool
	LastUpdate    string
	Labels        []string
	MainDicomTags struct{ StudyInstanceUID, StudyDate, AccessionNumber, StudyDescription string }

	PatientMainDicomTags struct{ PatientID, PatientName string }
}

// date returns StudyDate without the separators that some devices put into it.
func (s study) date() string { return rules.CleanDate(s.MainDicomTags.StudyDate) }

// patient identifies the study's patient. Studies without a patient ID may belong to anybody.
func (s study) patient() string { return cmp.Or(s.PatientMainDicomTags.PatientID, s.ID) }

func (s study) index() (index rules.Index) {
	index.MainDicomTags.StudyDate = s.MainDicomTags.StudyDate
	index.MainDicomTags.AccessionNumber = s.MainDicomTags.AccessionNumber
	index.MainDicomTags.StudyDescription = s.MainDicomTags.StudyDescription
	index.PatientMainDicomTags = s.PatientMainDicomTags
	return index
}

// metadata has the metadata of a study, by name or by number.
type metadata map[string]string

// isAnonymizedCopy reports whether Orthanc has created the study by anonymizing another one.
func (m metadata) isAnonymizedCopy() bool {
	_, isCopy := m["AnonymizedFrom"]
	return isCopy
}

// server is a DICOMweb server of Orthanc.
type server struct {
	name          string // This is the name under which the plugin records its holds and drops.
	url           string // It has no credentials.
	hasForward    bool
	isPlugins     bool
	mayBeSidecars bool // Orthanc has no server of the plugin.
	rules         rules.Set
	rulesErr      error // The server is the plugin's, but its rules are not known.
}

// Image identifies a DICOM instance in Orthanc and in the archive.
type Image struct {
	ID   string // This is Orthanc's ID.
	Size int64
	// IsSent is set by the caller for an image that was in a job. See Comparison.RecheckSent.
	IsSent bool

	uid       string
	seriesUID string
}

// orthancReader reads what an Orthanc stores.
type orthancReader struct{ rest orthancrest.API }

// dicomWebRoot returns the path of the DICOMweb plugin, which its setting Root can change.
func (o orthancReader) dicomWebRoot(ctx context.Context) (string, error) {
	plugin, err := o.rest.With(ctx).DICOMwebPlugin()
	if orthanc.IsNotFound(err) {
		return "", err
	}
	root, isKnown := strings.CutSuffix(strings.TrimLeft(plugin.RootURI, "./"), "app/client/index.html")
	if !isKnown { // An authorization plugin may hide the route, for example.
		return "/dicom-web/", nil
	}
	return "/" + root, nil
}

// servers returns Orthanc's DICOMweb servers by name.
func (o orthancReader) servers(ctx context.Context, dicomWebRoot string) (map[string]server, error) {
	var registered map[string]struct{ URL, Username string }
	if err := o.rest.With(ctx).Get(dicomWebRoot+"servers?expand", &registered); err != nil {
		return nil, err
	}
	// For the plugin's servers, the DICOMweb plugin knows only the address of the plugin's proxy.
	var plugin struct {
		Data struct {
			Servers []struct {
				Name, URL string
				Forward   any
				Rules     rules.Texts
			}
		}
	}
	// With a sidecar, the route is missing, and an authorization plugin may deny it.
	err := o.rest.With(ctx).Get("/dicomweb-oauth/servers", &plugin)
	if status, _ := errors.AsType[orthancrest.StatusError](err); status >= http.StatusInternalServerError || errors.Is(err, orthancrest.ErrTimeout) {
		return nil, err
	}
	servers := map[string]server{}
	for name, s := range registered {
		unknown := server{name: name, url: withoutCredentials(s.URL), mayBeSidecars: len(plugin.Data.Servers) == 0}
		if strings.HasPrefix(s.Username, pluginUserPrefix) {
			unknown.rulesErr = cmp.Or(err, errors.New("the plugin does not list the server"))
		}
		servers[name] = unknown
	}
	for _, s := range plugin.Data.Servers {
		set, err := s.Rules.Parse()
		servers[s.Name] = server{name: s.Name, url: withoutCredentials(s.URL), hasForward: s.Forward != nil, isPlugins: true, rules: set, rulesErr: err}
		// A name that the plugin has taken over from the Python plugin leads to the same address of the proxy.
		for alias, other := range registered {
			if other == registered[s.Name] {
				servers[alias] = servers[s.Name]
			}
		}
	}
	return servers, nil
}

func withoutCredentials(address string) string {
	parsed, err := url.Parse(address)
	if err != nil {
		return ""
	}
	return (&url.URL{Scheme: parsed.Scheme, Host: parsed.Host, Path: parsed.Path}).String()
}

// eachStudy calls visit once for each study, and progress after each page.
//
// It does not use /tools/find, because LimitFindResults cuts that route's results silently. Pages
// of /studies skip a study if an earlier one is deleted, so eachStudy first fetches all IDs, and
// then fetches singly those that no page has contained.
func (o orthancReader) eachStudy(ctx context.Context, visit func(study), progress func(done, total int)) error {
	unread := map[string]struct{}{}
	if err := o.rest.With(ctx).Get("/studies", orthanc.Each(func(id string) { unread[id] = struct{}{} })); err != nil {
		return err
	}
	total := len(unread)
	for offset := 0; len(unread) > 0; {
		progress(total-len(unread), total)
		unreadBefore := len(unread)
		err := o.rest.With(ctx).Get(orthanc.StudyPageURI(offset, studyPageSize), orthanc.Each(func(s study) {
			offset++
			if _, isUnread := unread[s.ID]; isUnread {
				delete(unread, s.ID)
				visit(s)
			}
		}))
		if err != nil {
			return err
		}
		if len(unread) == unreadBefore {
			break
		}
	}
	for id := range unread {
		switch s, err := o.study(ctx, id); {
		case err == nil:
			visit(s)
		case !orthanc.IsNotFound(err):
			return err
		}
	}
	return nil
}

func (o orthancReader) study(ctx context.Context, id string) (s study, err error) {
	err = o.rest.With(ctx).Get(orthanc.StudyURI(id), &s)
	return s, err
}

func (o orthancReader) metadata(ctx context.Context, id string) (m metadata, err error) {
	if err = o.rest.With(ctx).Get(orthanc.StudyURI(id)+"/metadata?expand", &m); err != nil {
		return m, err
	}
	return m, o.addNamedDropRecord(ctx, id, m)
}

// addNamedDropRecord reads the record of drops by its number, if m may have it under a name.
func (o orthancReader) addNamedDropRecord(ctx context.Context, id string, m metadata) error {
	if !orthanc.MayBeUnderName(m, droprecord.Metadata) {
		return nil
	}
	stored, err := o.rest.With(ctx).ReadMetadata(id, droprecord.Metadata)
	if len(stored.Body) > 0 {
		m[droprecord.Metadata] = string(stored.Body)
	}
	return err
}

// series returns the UID of each series of a study by its ID, and their different modalities.
func (o orthancReader) series(ctx context.Context, id string) (uids map[string]string, modalities []string, err error) {
	uids = map[string]string{}
	err = o.rest.With(ctx).Get(orthanc.StudyURI(id)+"/series", orthanc.Each(func(r orthanc.Resource) {
		uids[r.ID] = r.MainDicomTags.SeriesInstanceUID
		modalities = append(modalities, r.MainDicomTags.Modality)
	}))
	slices.Sort(modalities)
	return uids, slices.Compact(modalities), err
}

// images returns all images of a study, and their modalities. LimitFindInstances does not apply to these routes.
func (o orthancReader) images(ctx context.Context, id string) (images []Image, modalities []string, err error) {
	seriesUIDs, modalities, err := o.series(ctx, id)
	if err != nil {
		return nil, nil, err
	}
	err = o.rest.With(ctx).Get(orthanc.StudyURI(id)+"/instances", orthanc.Each(func(r orthanc.Resource) {
		// A series that has arrived between the two requests is left for the next comparison.
		if seriesUID, isKnown := seriesUIDs[r.ParentSeries]; isKnown {
			images = append(images, Image{ID: r.ID, Size: r.FileSize, uid: r.MainDicomTags.SOPInstanceUID, seriesUID: seriesUID})
		}
	}))
	if err == nil && len(images) == 0 {
		err = orthanc.ErrMalformed
	}
	return images, modalities, err
}
