package config

import (
	"strings"
	"testing"
)

// Without x-file in schema.json, a secret that was pasted in place of a path would be shown.
func TestSchema_MarksEverySettingForAFile(t *testing.T) {
	var check func(name string, p *schemaProperty)
	check = func(name string, p *schemaProperty) {
		isFile := strings.HasSuffix(name, "File") || strings.HasSuffix(name, "VerifySSL")
		if isFile && !p.File {
			t.Errorf(`%s lacks "x-file": true`, name)
		}
		for key, child := range p.Properties {
			check(name+"."+key, child)
		}
	}
	check("DicomWebOAuth", sectionSchema)
	check("Servers", serverSchema)
}
