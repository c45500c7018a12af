package config

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/doctest"
)

// imageFile maps environment variables to keys for the start-up program of the Orthanc team's
// Docker images. That program's default rule would turn DICOM_WEB_OAUTH into DicomWebOauth instead
// of DicomWebOAuth.
const imageFile = "../../../deploy/image/orthanc/env-var-non-standards-oauth.json"

// TestDocs_ImageKnowsEveryKey checks that imageFile has a variable for every key of the section and
// of its nested objects.
func TestDocs_ImageKnowsEveryKey(t *testing.T) {
	root := sectionSchema
	names := map[string]string{"ORTHANC__DICOM_WEB_OAUTH": topLevelSectionPath}
	addVariableNames(names, "ORTHANC__DICOM_WEB_OAUTH", topLevelSectionPath, root)
	table, err := json.MarshalIndent(names, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	doctest.CheckFile(t, imageFile, string(table)+"\n")
}

func addVariableNames(names map[string]string, variable, path string, p *schemaProperty) {
	for key, sub := range p.Properties {
		if sub.Sidecar {
			continue
		}
		variable, path := variable+"__"+upperSnakeCase(key), path+"."+key
		names[variable] = path
		addVariableNames(names, variable, path, sub)
	}
}

var (
	wordEnds   = regexp.MustCompile(`([a-z0-9])([A-Z])`)
	wordBegins = regexp.MustCompile(`([A-Z])([A-Z][a-z]{2})`)
)

// upperSnakeCase converts a key to upper snake case: CAFile becomes CA_FILE, and AllowedCIDRs becomes
// ALLOWED_CIDRS.
func upperSnakeCase(key string) string {
	return strings.ToUpper(wordBegins.ReplaceAllString(wordEnds.ReplaceAllString(key, "${1}_$2"), "${1}_$2"))
}
