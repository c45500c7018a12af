package aws

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
)

// MaxUpload is the size limit of one STOW-RS request in bytes, reading AWS's "1 GB" generously as 1
// GiB. This package does not enforce it, and leaves that to the service.
const MaxUpload = 1 << 30

const (
	limitUpload   = "AWS HealthImaging takes at most 1 GB in one upload; send fewer instances at a time"
	limitRetrieve = "AWS HealthImaging gives out no whole study or series, and no metadata of a study; retrieve instances, frames, or the metadata of a series"
)

// Limits describes the limitations of HealthImaging, in one sentence each, for display to an
// operator who is setting it up.
func Limits() []string { return []string{limitUpload, limitRetrieve} }

// LimitOf returns the description of the limitation that a request runs into, or "" if there is
// none.
func LimitOf(method string, u *url.URL, length int64) string {
	switch {
	case method == http.MethodPost && length > 1e9:
		return limitUpload
	case method == http.MethodGet && wholeResourcePattern.MatchString(strings.TrimRight(u.Path, "/")):
		return limitRetrieve
	}
	return ""
}

// wholeResourcePattern matches the path of a study, its metadata, or a series. It does not match
// searches, whose paths end in a fixed word such as "series".
var wholeResourcePattern = regexp.MustCompile(`/studies/[^/]+(/metadata|/series/[^/]+)?$`)

const wantURL = "want https://dicom-medical-imaging.<region>.amazonaws.com/datastore/<id>/"

var (
	dicomHost     = regexp.MustCompile(`^dicom-medical-imaging(?:-fips)?\.([a-z0-9-]+)\.amazonaws\.com$`)
	otherAPIHost  = regexp.MustCompile(`^(?:runtime-)?medical-imaging(?:-fips)?\.([a-z0-9-]+)\.amazonaws\.com$`)
	datastorePath = regexp.MustCompile(`^/datastore/[0-9a-z]{32}/?$`)
	regionPattern = regexp.MustCompile(`^[a-z]{2,4}(-[a-z]+)+-[0-9]+$`)
)

// CheckURL validates the base URL of a data store together with the configured region, which may be
// empty. It returns the region to sign for.
func CheckURL(u *url.URL, region string) (string, error) {
	host := strings.ToLower(u.Hostname())
	if region != "" && !regionPattern.MatchString(region) {
		return "", fmt.Errorf("region %q is not one, as eu-west-1 is", region)
	}
	if otherAPIHost.MatchString(host) {
		return "", errors.New("host is that of another API of HealthImaging, which is not DICOMweb; " + wantURL)
	}
	match := dicomHost.FindStringSubmatch(host)
	switch {
	case match == nil && region == "":
		return "", errors.New("host names no region, so Region has to; " + wantURL)
	case match != nil && region != "" && match[1] != region:
		return "", fmt.Errorf("host is in region %s and Region is %s; remove Region, or correct one of them", match[1], region)
	case match != nil && u.Scheme != "https":
		return "", errors.New("HealthImaging speaks https only")
	case match != nil && !datastorePath.MatchString(u.Path):
		return "", errors.New("path does not name a data store; " + wantURL)
	case match != nil:
		return match[1], nil
	}
	return region, nil
}
