package aws

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"orthanc-oauth/internal/util/hint"
)

// MaxUpload is the size limit of one STOW-RS request in bytes, reading AWS's "1 GB" generously as 1
// GiB. This package does not enforce it, and leaves that to the service.
const MaxUpload = 1 << 30

var (
	limitUpload   = hint.New("AWS HealthImaging accepts at most 1 GB per upload", "send fewer images at a time")
	limitRetrieve = hint.New("AWS HealthImaging cannot return a whole study or series, or a study's metadata", "retrieve single instances, frames, or the metadata of a series")
)

// Limits describes the limitations of HealthImaging, in one sentence each, for display to an
// operator who is setting it up.
func Limits() []string { return []string{limitUpload.String(), limitRetrieve.String()} }

// ExplainLimit describes the limitation that a request runs into, and what to do about it. Both
// results are empty if there is none.
func ExplainLimit(method string, u *url.URL, length int64) (cause, fix string) {
	switch {
	case method == http.MethodPost && length > 1e9:
		return limitUpload.Parts()
	case method == http.MethodGet && wholeResourcePattern.MatchString(strings.TrimRight(u.Path, "/")):
		return limitRetrieve.Parts()
	}
	return "", ""
}

// wholeResourcePattern matches the path of a study, its metadata, or a series. It does not match
// searches, whose paths end in a fixed word such as "series".
var wholeResourcePattern = regexp.MustCompile(`/studies/[^/]+(/metadata|/series/[^/]+)?$`)

const wantURL = "expected https://dicom-medical-imaging.<region>.amazonaws.com/datastore/<id>/"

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
		return "", fmt.Errorf("%q is not the name of an AWS region, such as eu-west-1; correct Region", region)
	}
	if otherAPIHost.MatchString(host) {
		return "", errors.New("the host belongs to a HealthImaging API other than DICOMweb; " + wantURL)
	}
	match := dicomHost.FindStringSubmatch(host)
	switch {
	case match == nil && region == "":
		return "", errors.New("the host name contains no region, and Region is not set; " + wantURL)
	case match != nil && region != "" && match[1] != region:
		return "", fmt.Errorf("the host is in region %s, but Region is %s; remove Region, or correct the host or Region", match[1], region)
	case match != nil && u.Scheme != "https":
		return "", errors.New("HealthImaging requires https; start Url with https://")
	case match != nil && !datastorePath.MatchString(u.Path):
		return "", errors.New("the path does not name a data store; " + wantURL)
	case match != nil:
		return match[1], nil
	}
	return region, nil
}
