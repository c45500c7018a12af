package config

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

const (
	excludeResearch = `"Exclude": ["PatientID=RES-*"]`
	excludePhantom  = `"Exclude": ["PatientName=*PHANTOM*"]`
	excludeBoth     = `"Exclude": ["PatientName=*PHANTOM*", "PatientID=RES-*"]`
)

// serverAt returns the object of a server whose archive is on host, with further settings.
func serverAt(host string, settings ...string) string {
	const login = `"TokenEndpoint": "https://idp.example/token", "ClientId": "c", "ClientSecret": "a-secret-of-more-than-20-characters"`
	return objectOf(append([]string{`"Url": "https://` + host + `.example/"`, login}, settings...)...)
}

func objectOf(members ...string) string { return "{" + strings.Join(members, ", ") + "}" }

// serversOf returns the setting Servers with these servers, all of which have the name "a".
func serversOf(servers ...string) string {
	return `"Servers": {"a": ` + strings.Join(servers, `, "a": `) + "}"
}

func sectionOf(settings ...string) string { return `"DicomWebOAuth": ` + objectOf(settings...) }

func fileWithServer(settings ...string) string {
	return objectOf(sectionOf(serversOf(serverAt("first", settings...))))
}

// readEverywhere returns the errors of text as a file, as one file of a folder, and at Orthanc's start. It also
// returns the warnings about the file.
func readEverywhere(t *testing.T, text string) (errs map[string]error, warnings string) {
	t.Helper()
	path := writeFile(t, "orthanc.json", text)
	var tree any
	if err := json.Unmarshal([]byte(text), &tree); err != nil {
		t.Fatal(err)
	}
	lastValues, _ := json.Marshal(tree)
	fromOrthanc := mustParse(t, string(lastValues), Options{})
	cfg, fileErr := parseAt(path, Options{Expand: true})
	_, folderErr := parseAt(filepath.Dir(path), Options{Expand: true})
	return map[string]error{
		"a file": fileErr, "a folder": folderErr,
		"the start": fromOrthanc.CheckOriginalFiles([]string{path}), "the start with a folder": fromOrthanc.CheckOriginalFiles([]string{filepath.Dir(path)}),
	}, warningsOf(cfg)
}

func TestRepeatedKey_IsAnErrorIfAServerLosesItsURLOrAPattern(t *testing.T) {
	first, second := serverAt("first"), serverAt("second")
	named := func(name, host string) string { return serverAt(host, `"Name": "`+name+`"`) }
	nested := func(servers string) string { return `"DicomWeb": {"OAuth": {` + servers + `}}` }
	for name, tt := range map[string]struct{ text, key, setting string }{
		"Exclude":                    {fileWithServer(excludeResearch, excludePhantom), "Exclude", "Exclude"},
		"an empty list last":         {fileWithServer(excludeResearch, `"Exclude": []`), "Exclude", "Exclude"},
		"a string first":             {fileWithServer(`"Exclude": "PatientID=RES-*"`, excludePhantom), "Exclude", "Exclude"},
		"the third list":             {fileWithServer(excludeResearch, excludeBoth, excludePhantom), "Exclude", "Exclude"},
		"lower case":                 {fileWithServer(`"exclude": ["PatientID=RES-*"]`, `"exclude": []`), "exclude", "Exclude"},
		"Match":                      {fileWithServer(`"Match": ["ModalitiesInStudy=CT"]`, `"Match": ["ModalitiesInStudy=MR"]`), "Match", "Match"},
		"Url":                        {fileWithServer(`"Url": "https://second.example/"`), "Url", "Url"},
		"a server that is enabled":   {fileWithServer(`"Enabled": false`, excludeResearch, excludePhantom, `"Enabled": true`), "Exclude", "Exclude"},
		"after many other repeats":   {fileWithServer(strings.Repeat(`"Scope": "s", `, 2*maxListed)+excludeResearch, excludePhantom), "Exclude", "Exclude"},
		"a copied server":            {objectOf(sectionOf(serversOf(first, second))), "a", "Url"},
		"a disabled copy last":       {objectOf(sectionOf(serversOf(first, serverAt("second", `"Enabled": false`)))), "a", "Url"},
		"a copy without the pattern": {objectOf(sectionOf(serversOf(serverAt("first", excludeResearch), first))), "a", "Exclude"},
		"a pattern moved to Match":   {objectOf(sectionOf(serversOf(serverAt("first", excludeResearch), serverAt("first", `"Match": ["PatientID=RES-*"]`)))), "a", "Exclude"},
		"the old name of Url":        {objectOf(sectionOf(serversOf(strings.Replace(first, "Url", "DicomWebRoot", 1), second))), "a", "Url"},
		"Servers":                    {objectOf(sectionOf(serversOf(first), `"Servers": {"b": `+second+`}`)), "Servers", "Url"},
		"no server is left":          {objectOf(sectionOf(serversOf(first), `"Servers": {}`)), "Servers", "Url"},
		"a server in a list":         {withSection(`"Servers": [` + serverAt("first", excludeResearch, excludePhantom, `"Name": "a"`) + `]`), "Exclude", "Exclude"},
		"lists that swap archives": {withSection(`"Servers": [` + named("a", "first") + `, ` + named("b", "second") + `], ` +
			`"Servers": [` + named("b", "first") + `, ` + named("a", "second") + `]`), "Servers", "Url"},
		"the section":                {objectOf(sectionOf(serversOf(first)), sectionOf(serversOf(second))), "DicomWebOAuth", "Url"},
		"the nested section":         {`{"DicomWeb": {"OAuth": {` + serversOf(first) + `}, "OAuth": {` + serversOf(second) + `}}}`, "OAuth", "Url"},
		"DicomWeb":                   {objectOf(nested(serversOf(first)), nested(serversOf(second))), "DicomWeb", "Url"},
		"a file of only the section": {objectOf(serversOf(first, second)), "a", "Url"},
	} {
		t.Run(name, func(t *testing.T) {
			errs, warnings := readEverywhere(t, tt.text)
			want := fmt.Sprintf(`key %q appears twice, first in line 1, and only the last one is used, so server "a" loses the first one's %s;`, tt.key, tt.setting)
			for place, err := range errs {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("for %s, the error is %v, want %s", place, err, want)
				} else if strings.Contains(err.Error(), "RES-") || strings.Contains(err.Error(), ".example") {
					t.Errorf("for %s, the error shows a pattern or a Url: %v", place, err)
				}
			}
			if strings.Contains(warnings, fmt.Sprintf("key %q", tt.key)) {
				t.Errorf("a warning advises removing the value that is lost: %s", warnings)
			}
		})
	}
}

func TestRepeatedKey_IsOnlyAWarningIfNoServerLosesAnything(t *testing.T) {
	first, second := serverAt("first"), serverAt("second")
	otherServers := `"Servers": {"x": {"Url": "http://x.example/"}, "x": {"Url": "http://y.example/"}}`
	for name, text := range map[string]string{
		"the same list":                fileWithServer(excludeResearch, excludeResearch),
		"an empty list first":          fileWithServer(`"Exclude": []`, excludeResearch),
		"a longer list last":           fileWithServer(excludeResearch, excludeBoth),
		"two lists, and then both":     fileWithServer(excludeResearch, excludePhantom, excludeBoth),
		"the same Url":                 fileWithServer(`"Url": "https://first.example/"`),
		"a header called Url":          fileWithServer(`"HttpHeaders": {"Url": "1", "Url": "2"}`),
		"another setting":              fileWithServer(`"Forward": true`, `"Forward": false`),
		"a disabled server":            fileWithServer(excludeResearch, excludePhantom, `"Enabled": false`),
		"disabled in other spellings":  fileWithServer(`"enable": "False"`, excludeResearch, excludePhantom),
		"an unset variable first":      objectOf(sectionOf(serversOf(`{"Url": "${NOT_SET}"}`, first))),
		"a disabled copy first":        objectOf(sectionOf(serversOf(serverAt("first", `"Enabled": false`), second))),
		"a copy that merges the lists": objectOf(sectionOf(serversOf(serverAt("first", excludeResearch, excludePhantom), serverAt("first", excludeBoth)))),
		"a copy with the new key":      objectOf(sectionOf(serversOf(strings.Replace(first, "Url", "DicomWebRoot", 1), first))),
		"a list, and then an object":   objectOf(sectionOf(`"Servers": [`+serverAt("first", `"Name": "a"`)+`]`, serversOf(first))),
		"a disabled section":           objectOf(sectionOf(serversOf(first, second), `"Enabled": false`)),
		"a disabled section first":     objectOf(sectionOf(serversOf(first), `"Enabled": false`), sectionOf(serversOf(second))),
		"a disabled section last":      objectOf(sectionOf(serversOf(first)), sectionOf(`"Enabled": false`)),
		"no section is left":           `{"DicomWeb": {"OAuth": {` + serversOf(first) + `}}, "DicomWeb": {}}`,
		"Orthanc's own servers":        objectOf(sectionOf(serversOf(first)), `"DicomWeb": {`+otherServers+`}`),
		"servers outside the section":  objectOf(sectionOf(serversOf(first)), otherServers),
	} {
		t.Run(name, func(t *testing.T) {
			errs, warnings := readEverywhere(t, text)
			for place, err := range errs {
				if err != nil {
					t.Errorf("for %s, the error is %v, want none", place, err)
				}
			}
			if !strings.Contains(warnings, "appears twice") {
				t.Errorf("the warnings are %q, want one about the repeated key", warnings)
			}
		})
	}
}

func TestRepeatedKey_NamesTheFileAndBothLines(t *testing.T) {
	text := "// A comment\n" + fileWithServer("\n"+excludeResearch, "/* another\none */\n"+`"Exclude": []`, "\n"+excludePhantom)
	_, err := ParseFiles([]File{{"oauth.json", []byte(text)}}, Options{Expand: true})
	const want = `file "oauth.json": malformed JSON at line 6, column 9: key "Exclude" appears twice, first in line 3,`
	if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "merge the two") {
		t.Errorf("the error is %v, want %s and the cure", err, want)
	}
}

func TestRepeatedKey_StopsASidecarWhoseFolderLosesAServer(t *testing.T) {
	secret := writeFile(t, "secret", "0123456789012345678901234")
	logins := fmt.Sprintf(`"UsersFile": %q, "AdminTokenFile": %q`, secret, secret)
	for host, isRefused := range map[string]bool{"first": false, "second": true} {
		text := objectOf(sectionOf(logins, serversOf(serverAt("first"), serverAt(host))))
		if _, err := ParseFiles([]File{{"oauth.json", []byte(text)}}, Options{Sidecar: true}); (err != nil) != isRefused {
			t.Errorf("with a copy for the %s archive, the error is %v; want an error: %t", host, err, isRefused)
		}
	}
}
