package aws

import (
	"net/url"
	"strings"
	"testing"
)

func TestCheckURL(t *testing.T) {
	const id = "/datastore/0123456789abcdef0123456789abcdef"
	for _, c := range []struct{ url, region, want string }{
		{"https://dicom-medical-imaging.eu-west-1.amazonaws.com" + id + "/", "", "eu-west-1"},
		{"https://dicom-medical-imaging.us-east-1.amazonaws.com" + id, "us-east-1", "us-east-1"},
		{"https://vpce-1.example.com" + id, "us-east-1", "us-east-1"},
		{"https://vpce-1.example.com" + id, "", "contains no region"},
		{"https://dicom-medical-imaging.eu-west-1.amazonaws.com" + id, "us-east-1", "remove Region"},
		{"https://dicom-medical-imaging.eu-west-1.amazonaws.com" + id, "Ireland", "such as eu-west-1"},
		{"https://medical-imaging.eu-west-1.amazonaws.com" + id, "", "API other than DICOMweb"},
		{"https://runtime-medical-imaging.eu-west-1.amazonaws.com" + id, "", "API other than DICOMweb"},
		{"https://dicom-medical-imaging.eu-west-1.amazonaws.com/", "", "name a data store"},
		{"http://dicom-medical-imaging.eu-west-1.amazonaws.com" + id, "", "requires https"},
	} {
		u, _ := url.Parse(c.url)
		got, err := CheckURL(u, c.region)
		if got != c.want && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s, %s: %q, %v; want %q", c.url, c.region, got, err, c.want)
		}
	}
}
