package config

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// configDocument is a parsed configuration: this product's section and, if the file is an
// orthanc.json, the rest of that file.
type configDocument struct {
	section            jsonObject
	root               map[string]any  // nil if the file holds only the section
	serversByName      bool            // whether Servers was written as an object keyed by name
	googleAccountNames map[string]bool // the servers that come from the section of Orthanc's Google Cloud plugin
	hasSidecarLogins   bool            // see Config.HasSidecarLogins
}

// The section may be at either of two paths in orthanc.json: nested in the DICOMweb plugin's
// section, or at the top level. The top-level path lets an OS package ship its own file, because
// Orthanc reads each top-level key from only one file.
const (
	nestedSectionPath   = "DicomWeb.OAuth"
	topLevelSectionPath = "DicomWebOAuth"
)

// errNoSection means that a file is an Orthanc configuration without a section for this plugin.
var errNoSection = fmt.Errorf("no section %q or %q", nestedSectionPath, topLevelSectionPath)

// misplacedSectionError wraps errNoSection if the file has settings that seem meant for this plugin.
type misplacedSectionError struct{ error }

// Unwrap returns the wrapped error.
func (e misplacedSectionError) Unwrap() error { return e.error }

// findSection finds the section in a parsed file, and returns errNoSection if there is none. It
// ignores case, because the Orthanc team's Docker images derive keys from environment variables,
// and spell this one DicomWeb.Oauth.
func findSection(root map[string]any) (*configDocument, error) {
	doc := &configDocument{root: root}
	var near []string
	for _, found := range sectionCandidates(root) {
		switch {
		case !strings.EqualFold(found.path, found.expectedPath):
			near = append(near, fmt.Sprintf("found %q, did you mean %q?", found.path, found.expectedPath))
		case doc.section.path.path != "":
			return nil, duplicateSectionError(doc.section.path.path, found.path)
		case explainUnparsedJSON(found.value) != "":
			return nil, fmt.Errorf("%s: %s", found.path, explainUnparsedJSON(found.value))
		default:
			doc.section = jsonObject{keyPath{path: found.path}, objectAt(found.value)}
		}
	}
	switch {
	case doc.section.values != nil:
	case doc.section.path.path != "":
		return nil, fmt.Errorf("%s: the section must be a JSON object", doc.section.path.path)
	case holdsOnlySection(root):
		doc = &configDocument{section: jsonObject{values: root}}
	case len(googleAccounts(root)) > 0:
		doc.section = jsonObject{keyPath{path: topLevelSectionPath}, map[string]any{}}
	default:
		if advice := slices.Concat(near, misplacedServerAdvice(root, nestedSectionPath)); len(advice) > 0 {
			return nil, misplacedSectionError{fmt.Errorf("%w; %s", errNoSection, advice[0])}
		}
		return nil, fmt.Errorf(`%w; run "orthanc-oauth init" to create one`, errNoSection)
	}
	return doc, nil
}

// imageSectionPath is the key that the Orthanc team's Docker image derives from an environment
// variable that is not in the plugin's table, such as a variable for one setting of a server.
const imageSectionPath = "DicomWebOauth"

// duplicateSectionError returns the error for a configuration that has the section at two paths.
func duplicateSectionError(first, second string) error {
	advice := "keep one"
	if first == imageSectionPath || second == imageSectionPath {
		advice += ". The image orthancteam/orthanc creates " + strconv.Quote(imageSectionPath) + " from variables such as ORTHANC__DICOM_WEB_OAUTH__SERVERS__ARCHIVE__URL; " +
			"remove those, and put the servers into ORTHANC__DICOM_WEB_OAUTH__SERVERS as JSON"
	}
	return fmt.Errorf("found both %q and %q; %s", first, second, advice)
}

// sectionCandidate is a value whose path equals or closely resembles one of the section's two
// paths.
type sectionCandidate struct {
	expectedPath, path string
	value              any
}

// sectionCandidates returns the values that may be meant as the section, including those whose path
// is misspelled by up to two letters. Without that, a misspelled section would be silently ignored,
// like the section of any other plugin.
func sectionCandidates(root map[string]any) (all []sectionCandidate) {
	for _, key := range slices.Sorted(maps.Keys(root)) {
		if isNearMiss(key, topLevelSectionPath) {
			all = append(all, sectionCandidate{topLevelSectionPath, key, root[key]})
		}
		object := objectAt(root, key)
		for _, inner := range slices.Sorted(maps.Keys(object)) {
			if path := key + "." + inner; isNearMiss(path, nestedSectionPath) {
				all = append(all, sectionCandidate{nestedSectionPath, path, object[inner]})
			}
		}
	}
	return all
}

// holdsOnlySection reports whether root is the section itself, rather than an orthanc.json without
// the section. The evidence is a key of the section that Orthanc and its plugins do not also use at
// the root.
//
// A file with the key Plugins always counts as an orthanc.json. This rule is needed because another
// plugin's section may have the same name as a key of this product, such as Redis.
func holdsOnlySection(root map[string]any) bool {
	if _, whole := root["Plugins"]; whole {
		return false
	}
	for key := range root {
		key = canonicalKey(key, knownKeys(sectionSchema))
		known := sectionSchema.Properties[key] != nil || key == "CacheType" || key == "RedisUrl"
		if known && key != "Enabled" && !slices.Contains(rootKeys, key) {
			return true
		}
	}
	return false
}

// itemPath returns the path of an array element. The path of a server includes the server's name.
func (d *configDocument) itemPath(array keyPath, i int, value any) keyPath {
	if array != d.section.path.child("Servers") {
		return array.item(i)
	}
	at := array
	if !d.serversByName {
		at = array.item(i)
	}
	if at.server = rawServerName(value); d.googleAccountNames[at.server] {
		at.path = googleAccountsPath
	}
	return at
}

// rawServerName returns the name in a server's JSON object. It also works before the object has
// been normalized.
func rawServerName(server any) string {
	e := jsonObject{values: objectAt(server)}
	name, given := e.values["Name"]
	if !given {
		name = e.values[canonicalKey("Name", e.keys())]
	}
	return stripUnsetVariables(valueOr(serverSchema.Properties["Name"].coerceValue(name), ""))
}

func compareServerNames(a, b any) int { return strings.Compare(rawServerName(a), rawServerName(b)) }

// serverObjects returns the elements of Servers that are objects, each with its path.
func (d *configDocument) serverObjects() (all []jsonObject) {
	for i, item := range listAt(d.section.values, "Servers") {
		if server := objectAt(item); server != nil {
			all = append(all, jsonObject{d.itemPath(d.section.path.child("Servers"), i, item), server})
		}
	}
	return all
}

// visitStrings calls visit for each string in the tree v for which matches returns true.
func (d *configDocument) visitStrings(v any, at keyPath, matches func(string) bool, visit func(text string, at keyPath)) {
	// Building a path is expensive in a very long array, so values that will not be visited are
	// skipped first.
	needsPath := func(v any) bool {
		switch t := v.(type) {
		case string:
			return matches(t)
		case []any, map[string]any:
			return true
		}
		return false
	}
	switch t := v.(type) {
	case string:
		visit(t, at)
	case []any:
		for i, item := range t {
			if needsPath(item) {
				d.visitStrings(item, d.itemPath(at, i, item), matches, visit)
			}
		}
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(t)) {
			if needsPath(t[key]) {
				d.visitStrings(t[key], at.child(key), matches, visit)
			}
		}
	}
}
