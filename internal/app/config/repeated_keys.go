package config

import (
	"cmp"
	"encoding/json/jsontext"
	"fmt"
	"slices"
	"strings"
)

// This file finds the repeated keys that change which studies go where, such as a second Exclude or a copied
// server that has kept its name. Other repeats are only a warning, because an error keeps Orthanc from starting.

const (
	adviceOnRepeatedKey = "key %v appears twice in the same object; Orthanc uses the last one, so remove the other"
	adviceOnLostRoute   = "key %v appears twice, first in line %d, and only the last one is used, so server %v loses the first one's %s; " +
		"merge the two into one list or object, give a copied server its own name, or remove the one that you do not want"
)

// routeKeys are the settings that hold routes. DicomWebRoot is the old name of Url. The list is read-only.
var routeKeys = []string{"Url", "DicomWebRoot", "Match", "Exclude"}

// route is a server's Url, or one pattern of its Match or Exclude. Its section is a JSON pointer in lower case.
type route struct{ section, server, setting, text string }

// writtenRoute is one occurrence of a route in a file.
type writtenRoute struct {
	route
	isHidden   bool // a repeated key has replaced it
	isDisabled bool // its server or its section is disabled
}

// keyOccurrence is one occurrence of a key in an object.
type keyOccurrence struct {
	key        string
	at, lastAt int             // its offset and, if it is repeated, that of the last occurrence
	routes     []*writtenRoute // those in its value
}

// addRoutes records the routes in the value that d has just read for key.
func (r *treeReader) addRoutes(d *jsontext.Decoder, key string, value any) {
	setting := canonicalKey(key, routeKeys)
	if !slices.Contains(routeKeys, setting) {
		return
	}
	section, isInServer := strings.CutSuffix(strings.ToLower(string(d.StackPointer().Parent().Parent())), "/servers")
	isInSection := section == "/dicomweboauth" || section == "/dicomweb/oauth" || section == ""
	if setting == "DicomWebRoot" {
		setting = "Url"
	}
	for _, text := range stringsOf(value) {
		if text = stripUnsetVariables(text); isInServer && isInSection && text != "" {
			r.routes = append(r.routes, &writtenRoute{section: section, setting: setting, text: text})
		}
	}
}

// describeRoutes adds what an object that d has just read says about the routes in it. The innermost object
// around a route is its server.
func describeRoutes(d *jsontext.Decoder, object map[string]any, routes []*writtenRoute) {
	name := cmp.Or(rawServerName(object), stripUnsetVariables(d.StackPointer().LastToken()))
	isDisabled := false
	for key, value := range object {
		isSwitch := strings.EqualFold(key, "Enabled") || strings.EqualFold(key, "Enable")
		isDisabled = isDisabled || isSwitch && coerceBool(value) == false
	}
	for _, w := range routes {
		w.server = cmp.Or(w.server, name)
		w.isDisabled = w.isDisabled || isDisabled
	}
}

// findLostRoutes returns a message for each repeated key that hides a route which the file then lacks. It adds
// the other repeats to the tolerated mistakes. No message has a route's text, because a pattern may name a
// patient, and a Url may hold a password.
func (r *treeReader) findLostRoutes(tree any) (messages []string) {
	for _, repeat := range r.repeats {
		for _, w := range repeat.routes {
			w.isHidden = true
		}
	}
	kept := map[route]bool{}
	for _, w := range r.routes {
		kept[w.route] = kept[w.route] || !w.isHidden
	}
	doc, err := findSection(objectAt(tree))
	isOnlySection := err == nil && doc.root == nil
	isLost := func(w *writtenRoute) bool {
		isInSection := w.section != "" || isOnlySection
		return isInSection && !kept[w.route] && !w.isDisabled
	}
	for _, repeat := range r.repeats {
		if i := slices.IndexFunc(repeat.routes, isLost); i < 0 {
			r.addMessageAt(&r.tolerated, repeat.lastAt, adviceOnRepeatedKey, quotedKey(repeat.key))
		} else if len(messages) < maxListed {
			line, _ := r.position(repeat.at)
			problem := fmt.Sprintf(adviceOnLostRoute, quotedKey(repeat.key), line, quotedKey(repeat.routes[i].server), repeat.routes[i].setting)
			messages = append(messages, r.malformedMessage(repeat.lastAt, problem))
		}
	}
	return messages
}
