package verify

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
)

const (
	// orthancTimeLayout is the format of LastUpdate and of /tools/now. Both are in UTC.
	orthancTimeLayout = "20060102T150405"
	studyPageSize     = 1000
)

// study is Orthanc's description of a study, without patient data.
type study struct {
	ID            string
	IsStable      bool
	LastUpdate    string
	Labels        []string
	MainDicomTags struct{ StudyInstanceUID string }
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
	url        string // It has no credentials.
	hasForward bool
}

// image identifies a DICOM instance in Orthanc and in the archive.
type image struct {
	id        string // This is Orthanc's ID.
	uid       string
	seriesUID string
}

// orthanc reads what an Orthanc stores.
type orthanc struct{ rest restAPI }

// hasLabels reports whether Orthanc and its database support labels. It fails if the address is
// not that of an Orthanc.
func (o orthanc) hasLabels(ctx context.Context) (bool, error) {
	var system struct {
		APIVersion int
		HasLabels  bool
	}
	err := o.rest.get(ctx, "/system", &system)
	if err == nil && system.APIVersion == 0 {
		err = errMalformed
	}
	return system.HasLabels, err
}

// now returns the time by Orthanc's clock, which also sets LastUpdate.
func (o orthanc) now(ctx context.Context) (now time.Time, err error) {
	err = o.rest.call(ctx, http.MethodGet, "/tools/now", nil, func(body io.Reader) error {
		text, err := io.ReadAll(io.LimitReader(body, int64(len(orthancTimeLayout))))
		if err == nil {
			now, err = time.Parse(orthancTimeLayout, string(text))
		}
		return err
	})
	return now, err
}

// dicomWebRoot returns the path of the DICOMweb plugin, which its setting Root can change.
func (o orthanc) dicomWebRoot(ctx context.Context) (string, error) {
	var plugin struct{ RootURI string }
	if err := o.rest.get(ctx, "/plugins/dicom-web", &plugin); isNotFound(err) {
		return "", err
	}
	root, isKnown := strings.CutSuffix(strings.TrimLeft(plugin.RootURI, "./"), "app/client/index.html")
	if !isKnown { // An authorization plugin may hide the route, for example.
		return "/dicom-web/", nil
	}
	return "/" + root, nil
}

// servers returns Orthanc's DICOMweb servers by name.
func (o orthanc) servers(ctx context.Context, dicomWebRoot string) (map[string]server, error) {
	var registered map[string]struct{ URL string }
	if err := o.rest.get(ctx, dicomWebRoot+"servers?expand", &registered); err != nil {
		return nil, err
	}
	servers := map[string]server{}
	for name, s := range registered {
		servers[name] = server{url: withoutCredentials(s.URL)}
	}
	// For the plugin's servers, the DICOMweb plugin knows only the address of the plugin's proxy.
	var plugin struct {
		Data struct {
			Servers []struct {
				Name, URL string
				Forward   any
			}
		}
	}
	_ = o.rest.get(ctx, "/dicomweb-oauth/servers", &plugin) // The route is missing with a sidecar.
	for _, s := range plugin.Data.Servers {
		servers[s.Name] = server{url: withoutCredentials(s.URL), hasForward: s.Forward != nil}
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
func (o orthanc) eachStudy(ctx context.Context, visit func(study), progress func(done, total int)) error {
	unread := map[string]struct{}{}
	if err := getEach(ctx, o.rest, "/studies", func(id string) { unread[id] = struct{}{} }); err != nil {
		return err
	}
	total := len(unread)
	for offset := 0; len(unread) > 0; {
		progress(total-len(unread), total)
		unreadBefore := len(unread)
		path := fmt.Sprintf("/studies?expand&since=%d&limit=%d", offset, studyPageSize)
		err := getEach(ctx, o.rest, path, func(s study) {
			offset++
			if _, isUnread := unread[s.ID]; isUnread {
				delete(unread, s.ID)
				visit(s)
			}
		})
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
		case !isNotFound(err):
			return err
		}
	}
	return nil
}

func (o orthanc) study(ctx context.Context, id string) (s study, err error) {
	err = o.rest.get(ctx, studyPath(id), &s)
	return s, err
}

func (o orthanc) metadata(ctx context.Context, id string) (m metadata, err error) {
	err = o.rest.get(ctx, studyPath(id)+"/metadata?expand", &m)
	return m, err
}

// images returns all images of a study. LimitFindInstances does not apply to these routes.
func (o orthanc) images(ctx context.Context, id string) ([]image, error) {
	type resource struct {
		ID, ParentSeries string
		MainDicomTags    struct{ SeriesInstanceUID, SOPInstanceUID string }
	}
	seriesUIDs := map[string]string{}
	err := getEach(ctx, o.rest, studyPath(id)+"/series", func(r resource) { seriesUIDs[r.ID] = r.MainDicomTags.SeriesInstanceUID })
	if err != nil {
		return nil, err
	}
	var images []image
	err = getEach(ctx, o.rest, studyPath(id)+"/instances", func(r resource) {
		// A series that has arrived between the two requests is left for the next comparison.
		if seriesUID, isKnown := seriesUIDs[r.ParentSeries]; isKnown {
			images = append(images, image{id: r.ID, uid: r.MainDicomTags.SOPInstanceUID, seriesUID: seriesUID})
		}
	})
	return images, err
}

func studyPath(id string) string { return "/studies/" + url.PathEscape(id) }
