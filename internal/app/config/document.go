package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// document is a configuration file: the section that is ours, and the rest of
// orthanc.json if the file is one.
type document struct {
	section  element
	root     map[string]any  // nil in a file that holds only the section
	byName   bool            // Servers was an object by name
	accounts map[string]bool // servers that stand in the section of Google's plugin
}

// The two places where the section may stand in orthanc.json: inside of the
// DICOMweb plugin's section, or beside it, where a package can have a file of its
// own (Orthanc takes a section from one file only).
const (
	insideBase = "DicomWeb.OAuth"
	besideBase = "DicomWebOAuth"
)

// errNoSection says that a file is one of Orthanc's and not about this plugin.
var errNoSection = fmt.Errorf("no section %q or %q", insideBase, besideBase)

// locate finds the section in a parsed file. Without one the error is errNoSection. Case does
// not matter: the Orthanc team's images make DicomWeb.Oauth of the variable that one would expect.
func locate(root map[string]any) (*document, error) {
	doc := &document{root: root}
	var near []string
	for _, found := range candidates(root) {
		switch {
		case !strings.EqualFold(found.path, found.base):
			near = append(near, fmt.Sprintf("did you mean %q by %q?", found.base, found.path))
		case doc.section.at.path != "":
			return nil, fmt.Errorf("found both %q and %q; keep one", doc.section.at.path, found.path)
		default:
			doc.section = element{place{path: found.path}, objectAt(found.value)}
		}
	}
	switch {
	case doc.section.object != nil:
	case doc.section.at.path != "":
		return nil, fmt.Errorf("%s: allowed: an object", doc.section.at.path)
	case holdsOnlySection(root):
		doc = &document{section: element{object: root}}
	case len(googleAccounts(root)) > 0:
		doc.section = element{place{path: besideBase}, map[string]any{}}
	default:
		return nil, fmt.Errorf("%w; %s", errNoSection, slices.Concat(near, strays(root), []string{"orthanc-oauth init makes one"})[0])
	}
	return doc, nil
}

// candidate is what stands at one of the two places, or nearly.
type candidate struct {
	base, path string
	value      any
}

// candidates includes names that are two letters off, which would be passed over in
// silence: Orthanc's configuration has sections of many plugins.
func candidates(root map[string]any) (all []candidate) {
	for _, key := range slices.Sorted(maps.Keys(root)) {
		if isNear(key, besideBase) {
			all = append(all, candidate{besideBase, key, root[key]})
		}
		object := objectAt(root, key)
		for _, inner := range slices.Sorted(maps.Keys(object)) {
			if path := key + "." + inner; isNear(path, insideBase) {
				all = append(all, candidate{insideBase, path, object[inner]})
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
		key = respelt(key, spellings(sectionSchema))
		known := sectionSchema.Properties[key] != nil || key == "CacheType" || key == "RedisUrl"
		if known && key != "Enabled" && !slices.Contains(rootKeys, key) {
			return true
		}
	}
	return false
}

// item returns the place of an element of an array. That of a server has its name.
func (d *document) item(array place, i int, value any) place {
	if array != d.section.at.at("Servers") {
		return array.item(i)
	}
	at := array
	if !d.byName {
		at = array.item(i)
	}
	if at.server = nameOf(value); d.accounts[at.server] {
		at.path = accountsBase
	}
	return at
}

// nameOf returns the name of a server, also before the walk has come to it.
func nameOf(server any) string {
	e := element{object: objectAt(server)}
	name, given := e.object["Name"]
	if !given {
		name = e.object[respelt("Name", e.keys())]
	}
	return withoutUnset(valueOr(serverSchema.Properties["Name"].typed(name), ""))
}

func compareNames(a, b any) int { return strings.Compare(nameOf(a), nameOf(b)) }

// servers returns the elements of Servers that are objects, with their places.
func (d *document) servers() (all []element) {
	for i, item := range listAt(d.section.object, "Servers") {
		if server := objectAt(item); server != nil {
			all = append(all, element{d.item(d.section.at.at("Servers"), i, item), server})
		}
	}
	return all
}

// eachText puts what rewrite returns in the place of every string of a tree, and
// returns what stands for v then.
func (d *document) eachText(v any, at place, rewrite func(text string, at place) string) any {
	switch t := v.(type) {
	case string:
		return rewrite(t, at)
	case []any:
		for i := range t {
			t[i] = d.eachText(t[i], d.item(at, i, t[i]), rewrite)
		}
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(t)) {
			t[key] = d.eachText(t[key], at.at(key), rewrite)
		}
	}
	return v
}
