package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// configDocument is a configuration file: the section that is ours, and the rest of
// orthanc.json if the file is one.
type configDocument struct {
	section            jsonObject
	root               map[string]any  // nil in a file that holds only the section
	serversByName      bool            // Servers was an object by name
	googleAccountNames map[string]bool // servers that stand in the section of Google's plugin
}

// The two places where the section may stand in orthanc.json: inside of the
// DICOMweb plugin's section, or beside it, where a package can have a file of its
// own (Orthanc takes a section from one file only).
const (
	nestedSectionPath   = "DicomWeb.OAuth"
	topLevelSectionPath = "DicomWebOAuth"
)

// errNoSection says that a file is one of Orthanc's and not about this plugin.
var errNoSection = fmt.Errorf("no section %q or %q", nestedSectionPath, topLevelSectionPath)

// findSection finds the section in a parsed file. Without one the error is errNoSection. Case does
// not matter: the Orthanc team's images make DicomWeb.Oauth of the variable that one would expect.
func findSection(root map[string]any) (*configDocument, error) {
	doc := &configDocument{root: root}
	var near []string
	for _, found := range sectionCandidates(root) {
		switch {
		case !strings.EqualFold(found.path, found.expectedPath):
			near = append(near, fmt.Sprintf("did you mean %q by %q?", found.expectedPath, found.path))
		case doc.section.path.path != "":
			return nil, fmt.Errorf("found both %q and %q; keep one", doc.section.path.path, found.path)
		default:
			doc.section = jsonObject{keyPath{path: found.path}, objectAt(found.value)}
		}
	}
	switch {
	case doc.section.values != nil:
	case doc.section.path.path != "":
		return nil, fmt.Errorf("%s: allowed: an object", doc.section.path.path)
	case holdsOnlySection(root):
		doc = &configDocument{section: jsonObject{values: root}}
	case len(googleAccounts(root)) > 0:
		doc.section = jsonObject{keyPath{path: topLevelSectionPath}, map[string]any{}}
	default:
		return nil, fmt.Errorf("%w; %s", errNoSection, slices.Concat(near, misplacedServerAdvice(root), []string{"orthanc-oauth init makes one"})[0])
	}
	return doc, nil
}

// sectionCandidate is what stands at one of the two places, or nearly.
type sectionCandidate struct {
	expectedPath, path string
	value              any
}

// sectionCandidates includes names that are two letters off, which would be passed over in
// silence: Orthanc's configuration has sections of many plugins.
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

// holdsOnlySection tells a section from an orthanc.json without one: an Orthanc
// that has loaded a plugin has Plugins, and its plugins may have sections that are
// named like keys of ours. Keys that Orthanc or its plugins have as well, at the
// root, do not count.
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

// itemPath returns the place of an element of an array. That of a server has its name.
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

// rawServerName returns the name of a server, also before the walk has come to it.
func rawServerName(server any) string {
	e := jsonObject{values: objectAt(server)}
	name, given := e.values["Name"]
	if !given {
		name = e.values[canonicalKey("Name", e.keys())]
	}
	return stripUnsetVariables(valueOr(serverSchema.Properties["Name"].coerceValue(name), ""))
}

func compareServerNames(a, b any) int { return strings.Compare(rawServerName(a), rawServerName(b)) }

// serverObjects returns the elements of Servers that are objects, with their places.
func (d *configDocument) serverObjects() (all []jsonObject) {
	for i, item := range listAt(d.section.values, "Servers") {
		if server := objectAt(item); server != nil {
			all = append(all, jsonObject{d.itemPath(d.section.path.child("Servers"), i, item), server})
		}
	}
	return all
}

// rewriteStrings puts what rewrite returns in the place of every string of a tree, and
// returns what stands for v then.
func (d *configDocument) rewriteStrings(v any, at keyPath, rewrite func(text string, at keyPath) string) any {
	switch t := v.(type) {
	case string:
		return rewrite(t, at)
	case []any:
		for i := range t {
			t[i] = d.rewriteStrings(t[i], d.itemPath(at, i, t[i]), rewrite)
		}
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(t)) {
			t[key] = d.rewriteStrings(t[key], at.child(key), rewrite)
		}
	}
	return v
}
