package config

import (
	"encoding/json"
	"os"
	"regexp"
	"strings"
	"testing"
)

// imageFile tells the start-up program of the Orthanc team's images which variable is
// which key. Its own rule would make DicomWebOauth of DICOM_WEB_OAUTH, which nobody reads.
const imageFile = "../../../deploy/image/orthanc/env-var-non-standards-oauth.json"

// TestDocs_ImageKnowsEveryKey of the section and of the objects in it by a variable.
// With -update it writes the table.
func TestDocs_ImageKnowsEveryKey(t *testing.T) {
	root := sectionSchema
	names := map[string]string{"ORTHANC__DICOM_WEB_OAUTH": topLevelSectionPath}
	nameVariables(names, "ORTHANC__DICOM_WEB_OAUTH", topLevelSectionPath, root)
	table, err := json.MarshalIndent(names, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	want := string(table) + "\n"
	if *update {
		if err := os.WriteFile(imageFile, []byte(want), 0o644); err != nil { //nolint:gosec // no secret
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(imageFile); err != nil || string(got) != want {
		t.Errorf("%s differs from the schema (%v); run: go test ./internal/app/config -run Docs -update", imageFile, err)
	}
}

func nameVariables(names map[string]string, variable, path string, p *schemaProperty) {
	for key, sub := range p.Properties {
		if sub.Sidecar {
			continue
		}
		variable, path := variable+"__"+variableOf(key), path+"."+key
		names[variable] = path
		nameVariables(names, variable, path, sub)
	}
}

var (
	wordEnds   = regexp.MustCompile(`([a-z0-9])([A-Z])`)
	wordBegins = regexp.MustCompile(`([A-Z])([A-Z][a-z]{2})`)
)

// variableOf splits a key at its capitals: CAFile is CA_FILE, AllowedCIDRs ALLOWED_CIDRS.
func variableOf(key string) string {
	return strings.ToUpper(wordBegins.ReplaceAllString(wordEnds.ReplaceAllString(key, "${1}_$2"), "${1}_$2"))
}
