package config

import (
	"strings"
	"testing"
)

// besideSection returns an orthanc.json with the given members beside a valid section.
func besideSection(members string) string {
	return `{` + members + `, "DicomWebOAuth": {"Servers": {"pacs": {` + minimalServer + `}}}}`
}

func TestParse_WarnsAboutOurSettingsInOrthancsObjects(t *testing.T) {
	const intoServer = "; move it into a server in DicomWebOAuth.Servers, or remove it"
	for members, want := range map[string]string{
		`"Forward": true`:                                   "Forward: is ignored at the top level of the file" + intoServer,
		`"Peers": ["a"]`:                                    "Peers: is ignored at the top level of the file; move it into DicomWebOAuth.Gossip, or remove it",
		`"DicomWeb": {"forward": true}`:                     "DicomWeb.forward: is ignored in the section DicomWeb" + intoServer,
		`"DicomWeb": {"LogLevel": "debug"}`:                 "DicomWeb.LogLevel: is ignored in the section DicomWeb; move it into DicomWebOAuth, or remove it",
		`"DicomWeb": {"Servers": {"a": {"Forward": true}}}`: "DicomWeb.Servers.a.Forward: is ignored in DicomWeb.Servers" + intoServer,
		`"OrthancPeers": {"a": {"Forward": true}}`:          "OrthancPeers.a.Forward: is ignored in OrthancPeers" + intoServer,
		`"DicomModalities": {"a": {"Forward": true}}`:       "DicomModalities.a.Forward: is ignored in DicomModalities" + intoServer,

		`"Name": "PACS", "Scope": {"OfAnotherPlugin": 1}, "PostgreSQL": {"Host": "db"}`:                            "",
		`"DicomWeb": {"Enable": true, "Host": "pacs", "Port": 8042, "Ssl": true, "Servers": {"a": ["http://a/"]}}`: "",
		`"DicomModalities": {"a": {"AET": "A", "Host": "a", "Port": 104, "Timeout": 5}}`:                           "",
		`"DicomWeb": {"Servers": {"a": {"URL": "http://a/", "Username": "u", "Password": "p", "HttpHeaders": {}, "Timeout": 5, "HasDelete": true,
			"ChunkedTransfers": true, "HasWadoRsUniversalTransferSyntax": true, "CertificateFile": "c", "CertificateKeyFile": "k", "CertificateKeyPassword": "p"}}}`: "",
	} {
		if got := warningsOf(mustParse(t, besideSection(members), Options{})); got != want {
			t.Errorf("%s:\n got %s\nwant %s", members, got, want)
		}
	}
}

func TestParse_WarnsAboutEverySettingInTheDicomWebSection(t *testing.T) {
	for _, schema := range []*schemaProperty{sectionSchema, serverSchema} {
		for key := range schema.Properties {
			warnings := warningsOf(mustParse(t, besideSection(`"DicomWeb": {"`+key+`": "canary"}`), Options{}))
			if strings.Contains(warnings, "DicomWeb."+key+": is ignored") == (key == "Servers") || strings.Contains(warnings, "canary") {
				t.Errorf("%s: %q", key, warnings)
			}
		}
	}
}
