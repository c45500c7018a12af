package config

import (
	"maps"
	"slices"
)

// Orthanc and its plugins ignore keys that they do not know, so a setting of this product in one of
// their objects has no effect, and nothing but this file would say so.

// These are the names of this product's settings that Orthanc or a plugin also uses in an object.
var (
	orthancRootKeys     = slices.Concat(rootKeys, []string{"Name"})
	dicomWebSectionKeys = []string{"Servers", "Host", "Ssl", "Port"} // Sites often add Port, which has no effect, next to Host.
	// remoteKeys are those of a DICOMweb server, a peer or a modality. Sites often add a Name of their own.
	remoteKeys = []string{
		"Name", "Url", "Host", "Port", "Username", "Password", "HttpHeaders", "Timeout", "CertificateFile", "CertificateKeyFile", "CertificateKeyPassword",
		"HasDelete", "ChunkedTransfers", "HasWadoRsUniversalTransferSyntax",
	}
	googleAccountKeys = slices.Concat(authorizedUserKeys, []string{"ServiceAccountFile", "AuthorizedUserFile"})
)

// warnMisplacedSettings warns about each setting of this product that is in one of Orthanc's own
// objects instead of in the section.
func warnMisplacedSettings(c *checker, doc *configDocument) {
	warn := func(object jsonObject, place string, ownKeys []string) {
		for _, key := range object.keys() {
			isOwnKey := slices.Contains(ownKeys, canonicalKey(key, ownKeys))
			if home := doc.homeOf(key, object.values[key]); home != "" && !isOwnKey {
				at := keyPath{path: key}
				if object.path.path != "" {
					at = keyPath{path: object.path.path + "." + key}
				}
				c.warn(at, "is ignored %s; move it into %s, or remove it", place, home)
			}
		}
	}
	warnAboutEntries := func(path string, entries map[string]any, ownKeys []string) {
		for _, name := range slices.Sorted(maps.Keys(entries)) {
			entry := jsonObject{keyPath{path: path + "." + name}, objectAt(entries, name)}
			if path != dicomWebServersPath || firstOAuthKey(entry) == "" { // misplacedServerAdvice covers a whole server.
				warn(entry, "in "+path, ownKeys)
			}
		}
	}
	warn(jsonObject{values: doc.root}, "at the top level of the file", orthancRootKeys)
	warn(jsonObject{keyPath{path: "DicomWeb"}, objectAt(doc.root, "DicomWeb")}, "in the section DicomWeb", dicomWebSectionKeys)
	warnAboutEntries(dicomWebServersPath, objectAt(doc.root, "DicomWeb", "Servers"), remoteKeys)
	warnAboutEntries("OrthancPeers", objectAt(doc.root, "OrthancPeers"), remoteKeys)
	warnAboutEntries("DicomModalities", objectAt(doc.root, "DicomModalities"), remoteKeys)
	warnAboutEntries(googleAccountsPath, googleAccounts(doc.root), googleAccountKeys)
}

const dicomWebServersPath = "DicomWeb.Servers"

// homeOf returns the object of the section in which a key belongs, or "" if the key and its value
// are not a setting of this product.
func (d *configDocument) homeOf(key string, value any) string {
	isSettingOf := func(object *schemaProperty) bool {
		setting := object.Properties[canonicalKey(key, slices.Collect(maps.Keys(object.Properties)))]
		return setting != nil && !belongsToAnotherPlugin(setting, value)
	}
	section := d.section.path.path
	switch {
	case isSettingOf(sectionSchema):
		return section
	case isSettingOf(serverSchema):
		return "a server in " + section + ".Servers"
	}
	for _, name := range slices.Sorted(maps.Keys(sectionSchema.Properties)) {
		if isSettingOf(sectionSchema.Properties[name]) {
			return section + "." + name
		}
	}
	return ""
}

// belongsToAnotherPlugin reports whether value is an object that setting cannot have. The section of
// another plugin may have the same name as one of our settings, such as Redis.
func belongsToAnotherPlugin(setting *schemaProperty, value any) bool {
	object := objectAt(value)
	if setting.Properties == nil {
		return object != nil && !setting.allowsType("object")
	}
	known := knownKeys(setting)
	for key := range object {
		if !slices.Contains(known, canonicalKey(key, known)) {
			return true
		}
	}
	return false
}
