package config

import (
	"strings"
	"testing"
)

// namesFile goes by the wording of x-allowed in schema.json. Rewording that must not show a secret that was
// pasted in place of a path.
func TestNamesFile_RecognizesEverySettingForAFile(t *testing.T) {
	var check func(name string, p *schemaProperty)
	check = func(name string, p *schemaProperty) {
		isFile := strings.HasSuffix(name, "File") || strings.HasSuffix(name, "VerifySSL")
		if isFile && !p.namesFile() {
			t.Errorf(`x-allowed of %s must end in " file", but is %q`, name, p.Allowed)
		}
		for key, child := range p.Properties {
			check(name+"."+key, child)
		}
	}
	check("DicomWebOAuth", sectionSchema)
	check("Servers", serverSchema)
}
