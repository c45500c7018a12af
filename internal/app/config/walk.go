package config

import (
	"encoding/json"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// walker goes through a section once, beside its schema: it gives keys their names and
// values their types, and says what is wrong with either. What is wrong is taken out, so
// that the rest can be read.
type walker struct {
	*checker
	*document
}

// canonical brings the section into its canonical shape: what is known by other names, or
// stands in other places, and then each value beside its schema.
func (w walker) canonical() {
	w.respell(w.section, sectionSchema)
	w.listServers()
	w.addAccounts()
	w.readVariables()
	w.liftRoot()
	w.object(w.section, sectionSchema)
	if w.section.object["ConfigVersion"] == "1.0" {
		// 2.0 only added ProviderType and TokenRefreshBufferSeconds, whose defaults apply anyway.
		w.warn(w.section.at.at("ConfigVersion"), "1.0 is read as 2.0; write \"2.0\"")
		w.section.object["ConfigVersion"] = "2.0"
	}
}

// listServers turns an object of servers by name into an array, sorted so that
// messages and the order of servers do not change from run to run.
func (w walker) listServers() {
	servers := objectAt(w.section.object, "Servers")
	if servers == nil {
		return
	}
	list := make([]any, 0, len(servers))
	for _, name := range slices.Sorted(maps.Keys(servers)) {
		at, server := place{path: w.section.at.at("Servers").path, server: name}, objectAt(servers, name)
		if server == nil {
			w.invalid(at, anySecret.describe(servers[name]), "an object")
			continue
		}
		if own, has := server["Name"]; has && own != name {
			w.refuse(at.at("Name"), InvalidValue, "differs from the key that names this server; remove it")
		}
		server["Name"] = name
		list = append(list, server)
	}
	w.section.object["Servers"], w.byName = list, true
}

// readVariables tells of variables that are not set, which Orthanc reads as nothing, and of
// bytes that are not UTF-8, as editors of old save them: what they stood for is lost.
func (w walker) readVariables() {
	w.eachText(w.section.object, w.section.at, func(text string, at place) string {
		for _, variable := range isUnset.FindAllStringSubmatch(text, -1) {
			w.passOver(at, MissingVariable, notSet(variable[1]))
		}
		if w.opts.Sidecar && isUnset.MatchString(text) {
			w.done(at)
		}
		if strings.ContainsRune(text, utf8.RuneError) {
			w.warn(at, "holds bytes that are not UTF-8; save the file as UTF-8")
		}
		return withoutUnset(text)
	})
	w.eachText(w.root, place{}, func(text string, _ place) string { return withoutUnset(text) })
}

// rootKeys may also stand at the root of orthanc.json.
var rootKeys = []string{"LogLevel", "EnableMetrics", "ConfigVersion"}

// liftRoot takes them from there, where they are not all ours: Python-era files carry
// "LogLevel": "default" for Orthanc, which must not stop a start.
func (w walker) liftRoot() {
	for _, key := range rootKeys {
		value, found := w.root[key]
		if !found || w.section.has(key) {
			continue
		}
		p := sectionSchema.Properties[key]
		if value = p.typed(value); p.takes(value) {
			w.section.object[key] = value
		} else {
			w.warn(place{path: key}, "found %s at the root of the file, which is not taken; allowed: %s", p.describe(value), p.allowed())
		}
	}
}

// object reads an object. What the operator names keeps its name: servers, parameters,
// header fields.
func (w walker) object(e element, p *property) {
	w.respell(e, p)
	rewrite(w.checker, e, p)
	for _, key := range p.Required {
		if !e.has(key) {
			w.refuse(e.at, MissingKey, "%q is missing; it is %s", key, p.Properties[key].allowed())
			w.done(e.at.at(key))
		}
	}
	for _, key := range e.keys() {
		if p.child(key) != nil {
			continue
		}
		w.refuse(e.at, InvalidValue, "%s", unknownKey(p, key, e.take(key)))
		if meant := nearest(key, slices.Sorted(maps.Keys(p.Properties))); meant != "" && e.object[meant] == nil {
			w.done(e.at.at(meant))
		}
	}
	for _, key := range e.keys() {
		child, given := p.child(key), e.take(key)
		if child.Sidecar && !w.opts.Sidecar { // so that it and the plugin can share a file
			continue
		}
		if value, ok := w.value(given, child, e.at.at(key)); ok {
			e.object[key] = value
		} else {
			w.done(e.at.at(key))
		}
	}
}

// respell gives keys the case in which they are known.
func (w walker) respell(e element, p *property) {
	known := spellings(p)
	for _, key := range e.keys() {
		now := respelt(key, known)
		if now == key {
			continue
		}
		if value := e.take(key); e.has(now) {
			w.refuse(e.at, InvalidValue, "found both %q and %q, which differ in case only; keep one", now, key)
		} else {
			e.object[now] = value
		}
	}
}

// value returns a value as its type has it, and whether it has one.
func (w walker) value(value any, p *property, at place) (_ any, ok bool) {
	value = p.typed(value)
	if _, isNumber := value.(json.Number); isNumber && p.wantsText() {
		w.refuse(at, InvalidValue, "is a number of which Orthanc may change digits; write it in quotes")
		return value, false
	}
	if ok = p.takes(value); !ok {
		w.invalid(at, p.describe(value), p.allowed())
		return value, false
	}
	switch v := value.(type) {
	case []any:
		for i := range v {
			item, right := w.value(v[i], p.Items, w.item(at, i, v[i]))
			v[i], ok = item, ok && (right || p.Items == serverSchema) // one server less is no reason to lose all
		}
	case map[string]any:
		w.object(element{at, v}, p)
	}
	return value, ok
}

var plainNumber = regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?$`)

// typed reads what has one meaning only: a word of a list in any case, a number or a switch
// in quotation marks, as ${PORT} is, and a number as the text that is due. The Orthanc
// team's images make one of a client id that is all digits.
func (p *property) typed(value any) any {
	text, isText := value.(string)
	switch lower := strings.ToLower(text); {
	case !isText:
	case slices.Contains(p.Enum, lower):
		return lower
	case p.is("string"):
	case p.is("boolean"):
		return asSwitch(value)
	case (p.is("integer") || p.is("number")) && plainNumber.MatchString(text):
		value = json.Number(text)
	}
	number, isNumber := value.(json.Number)
	switch {
	case !isNumber:
		return value
	case p.wantsText():
		return p.digits(number)
	}
	return whole(number)
}

// wantsText reports whether a number can only be meant as text: 1 for VerifySSL is no file.
func (p *property) wantsText() bool { return p.is("string") && !p.is("boolean") }

// asSwitch returns true or false for these words in quotation marks, and else the value.
func asSwitch(value any) any {
	if word := strings.ToLower(valueOr(value, "")); word == "true" || word == "false" {
		return word == "true"
	}
	return value
}

// digits returns a number as text. Orthanc hands whole numbers of 64 bits on with all their
// digits, and others with some that nobody wrote, so those stay numbers.
func (p *property) digits(number json.Number) any {
	for _, word := range p.Enum { // ConfigVersion
		if f, err := strconv.ParseFloat(word, 64); err == nil && f == numberOf(number) {
			return word
		}
	}
	digits, negative := strings.CutPrefix(number.String(), "-")
	if n, err := strconv.ParseUint(digits, 10, 64); err == nil && (!negative || n <= 1<<63) {
		return strings.TrimSuffix(number.String(), digits) + strconv.FormatUint(n, 10)
	}
	return number
}

// whole writes a whole number without point and exponent: 6379.0 is an integer in JSON
// Schema, but not for encoding/json.
func whole(n json.Number) json.Number {
	const exact = 1 << 53
	if f := numberOf(n); strings.ContainsAny(n.String(), ".eE") && f == math.Trunc(f) && math.Abs(f) < exact {
		return json.Number(strconv.FormatInt(int64(f), 10))
	}
	return n
}
