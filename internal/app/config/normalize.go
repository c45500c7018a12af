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

// normalizer traverses a section once, together with its schema. It converts keys to their
// canonical spelling and values to their types, and records unknown keys and invalid values as
// errors. It then removes them, so that the rest can still be read.
type normalizer struct {
	*checker
	*configDocument
}

// normalizeSection brings the section into its canonical form. It first handles settings that have
// other names or locations, and then checks each value against its schema.
func (n normalizer) normalizeSection() {
	n.normalizeKeyCase(n.section, sectionSchema)
	n.convertServersToArray()
	n.addGoogleAccounts()
	n.checkStrings()
	n.adoptRootKeys()
	n.normalizeObject(n.section, sectionSchema)
	if n.section.values["ConfigVersion"] == "1.0" {
		// 2.0 only added ProviderType and TokenRefreshBufferSeconds, whose defaults apply anyway.
		n.warn(n.section.path.child("ConfigVersion"), "version 1.0 is treated as 2.0; change the value to \"2.0\"")
		n.section.values["ConfigVersion"] = "2.0"
	}
}

// convertServersToArray converts Servers from an object keyed by name into an array. The array is
// sorted, so that messages and the order of servers do not change from run to run.
func (n normalizer) convertServersToArray() {
	servers := objectAt(n.section.values, "Servers")
	if servers == nil {
		return
	}
	list := make([]any, 0, len(servers))
	for _, name := range slices.Sorted(maps.Keys(servers)) {
		at, server := keyPath{path: n.section.path.child("Servers").path, server: name}, objectAt(servers, name)
		if server == nil {
			n.addNotAnObject(at, servers[name])
			continue
		}
		if own, has := server["Name"]; has && own != name {
			n.addError(at.child("Name"), InvalidValue, "differs from the name under which this server is listed; remove Name")
		}
		server["Name"] = name
		list = append(list, server)
	}
	n.section.values["Servers"], n.serversByName = list, true
}

// addNotAnObject reports a value that should be an object, without repeating it.
func (n normalizer) addNotAnObject(at keyPath, value any) {
	if problem := explainUnparsedJSON(value); problem != "" {
		n.addError(at, InvalidValue, "%s", problem)
		return
	}
	n.addInvalidValue(at, unknownProperty.describeValue(value), "an object")
}

// checkStrings reports unset variables and removes them, as Orthanc does. It also warns about
// invalid UTF-8, which older editors produce, because the intended characters cannot be recovered.
func (n normalizer) checkStrings() {
	n.visitStrings(n.section.values, n.section.path, hasUnsetVariableOrBadUTF8, func(text string, at keyPath) {
		for _, variable := range unsetVariable.FindAllStringSubmatch(text, -1) {
			n.warnOrFailSidecar(at, MissingVariable, unsetVariableMessage(variable[1]))
		}
		if n.opts.Sidecar && unsetVariable.MatchString(text) {
			n.suppressErrors(at)
		}
		if strings.ContainsRune(text, utf8.RuneError) {
			n.warn(at, "the value contains characters that are not valid UTF-8; save the file as UTF-8")
		}
	})
	stripUnsetVariablesIn(n.section.values)
	stripUnsetVariablesIn(n.root)
}

// hasUnsetVariableOrBadUTF8 reports whether a string contains an unset variable or invalid UTF-8.
func hasUnsetVariableOrBadUTF8(text string) bool {
	return strings.Contains(text, unsetMarker) || strings.ContainsRune(text, utf8.RuneError)
}

// rootKeys are the keys of the section that may also appear at the root of orthanc.json.
var rootKeys = []string{"LogLevel", "EnableMetrics", "ConfigVersion"}

// adoptRootKeys copies rootKeys into the section, unless the section sets them. An invalid value is
// only a warning, because the key may be meant for another program. For example, files from the
// time of the Python plugin have a LogLevel that is meant for Orthanc, and it must not prevent a
// start.
func (n normalizer) adoptRootKeys() {
	for _, key := range rootKeys {
		value, found := n.root[key]
		if !found || n.section.has(key) {
			continue
		}
		p := sectionSchema.Properties[key]
		if value = p.coerceValue(value); p.acceptsValue(value) {
			n.section.values[key] = value
		} else {
			n.warn(keyPath{path: key}, "found %s at the top level of the file, which is ignored; allowed: %s", p.describeValue(value), p.describeAllowed())
		}
	}
}

// normalizeObject normalizes the keys and values of an object. Names that the operator chooses keep
// their case: those of servers, parameters and headers.
func (n normalizer) normalizeObject(e jsonObject, p *schemaProperty) {
	n.normalizeKeyCase(e, p)
	migrateLegacyKeys(n.checker, e, p)
	for _, key := range p.Required {
		if !e.has(key) {
			n.addError(e.path, MissingKey, "%q is missing; set it to %s", key, p.Properties[key].describeAllowed())
			n.suppressErrors(e.path.child(key))
		}
	}
	unknown := slices.DeleteFunc(e.keys(), func(key string) bool { return p.child(key) != nil })
	for i, key := range unknown {
		if i >= maxListed {
			e.take(key)
			continue
		}
		n.addError(e.path, InvalidValue, "%s", unknownKeyMessage(p, key, e.take(key)))
		if meant := nearestKey(key, slices.Sorted(maps.Keys(p.Properties))); meant != "" && e.values[meant] == nil {
			n.suppressErrors(e.path.child(meant))
		}
	}
	if len(unknown) > maxListed {
		n.addError(e.path, InvalidValue, "only the first %d unknown keys are listed; there are %d more", maxListed, len(unknown)-maxListed)
	}
	for _, key := range e.keys() {
		child, given := p.child(key), e.take(key)
		if child.Sidecar && !n.opts.Sidecar { // ignored, so that the sidecar and the plugin can share a file
			continue
		}
		if value, ok := n.normalizeValue(given, child, e.path.child(key)); ok {
			e.values[key] = value
		} else {
			n.suppressErrors(e.path.child(key))
		}
	}
}

// normalizeKeyCase renames each key that differs from a known key only in case.
func (n normalizer) normalizeKeyCase(e jsonObject, p *schemaProperty) {
	known := knownKeys(p)
	for _, key := range e.keys() {
		canonical := canonicalKey(key, known)
		if canonical == key {
			continue
		}
		if value := e.take(key); e.has(canonical) {
			n.addError(e.path, InvalidValue, "found both %q and %q, which differ only in upper and lower case; keep one", canonical, key)
		} else {
			e.values[canonical] = value
		}
	}
}

// normalizeValue converts a value to the type of its schema, recursively, and reports whether it is
// valid.
func (n normalizer) normalizeValue(value any, p *schemaProperty, at keyPath) (_ any, ok bool) {
	value = p.coerceValue(value)
	if _, isNumber := value.(json.Number); isNumber && p.wantsString() {
		n.addError(at, InvalidValue, "the value is a number, and Orthanc may change its digits; put it in quotes")
		return value, false
	}
	if problem := explainUnparsedJSON(value); problem != "" && p.wantsStructure() {
		n.addError(at, InvalidValue, "%s", problem)
		return value, false
	}
	if exceeded := p.describeExceededLimit(value); exceeded != "" {
		n.addError(at, InvalidValue, "%s", exceeded)
		return value, false
	}
	if ok = p.acceptsValue(value); !ok {
		allowed := p.describeAllowed()
		if p == sectionSchema.Properties["Redis"] {
			allowed += adviseOnRedisAddress(valueOr(value, ""))
		}
		n.addInvalidValue(at, p.describeValue(value), allowed)
		return value, false
	}
	switch v := value.(type) {
	case []any:
		for i := range v {
			item, valid := n.normalizeValue(v[i], p.Items, n.itemPath(at, i, v[i]))
			v[i], ok = item, ok && (valid || p.Items == serverSchema) // one invalid server does not invalidate the others
		}
	case map[string]any:
		n.normalizeObject(jsonObject{at, v}, p)
	}
	return value, ok
}

var plainNumber = regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?$`)

// coerceValue applies the conversions that are unambiguous: an enum value in any case, a quoted
// number or boolean such as "${PORT}", and a number in place of a string. The last is needed
// because the Orthanc team's Docker images turn an all-digit client id into a number.
func (p *schemaProperty) coerceValue(value any) any {
	text, isText := value.(string)
	switch lower := strings.ToLower(text); {
	case !isText:
	case slices.Contains(p.Enum, lower):
		return lower
	case p.allowsType("string"):
	case p.allowsType("boolean"):
		return coerceBool(value)
	case (p.allowsType("integer") || p.allowsType("number")) && plainNumber.MatchString(text):
		value = json.Number(text)
	}
	number, isNumber := value.(json.Number)
	switch {
	case !isNumber:
		return value
	case p.wantsString():
		return p.numberToString(number)
	}
	return normalizeInteger(number)
}

// wantsString reports whether a number for this property can only be meant as a string. It is false
// if the property also allows booleans, because 1 for VerifySSL is not meant as a file name.
func (p *schemaProperty) wantsString() bool {
	return p.allowsType("string") && !p.allowsType("boolean")
}

// coerceBool converts the strings "true" and "false", in any case, to booleans. It returns other
// values unchanged.
func coerceBool(value any) any {
	if word := strings.ToLower(valueOr(value, "")); word == "true" || word == "false" {
		return word == "true"
	}
	return value
}

// numberToString converts a number to a string if that loses nothing. Orthanc passes on 64-bit
// integers exactly, but may change the digits of other numbers, so those are returned unchanged.
func (p *schemaProperty) numberToString(number json.Number) any {
	for _, word := range p.Enum { // such as 2.0 for ConfigVersion
		if f, err := strconv.ParseFloat(word, 64); err == nil && f == toFloat(number) {
			return word
		}
	}
	digits, negative := strings.CutPrefix(number.String(), "-")
	if n, err := strconv.ParseUint(digits, 10, 64); err == nil && (!negative || n <= 1<<63) {
		return strings.TrimSuffix(number.String(), digits) + strconv.FormatUint(n, 10)
	}
	return number
}

// normalizeInteger rewrites a whole number without decimal point and exponent. 6379.0 is an integer
// in JSON Schema, but not for encoding/json.
func normalizeInteger(n json.Number) json.Number {
	const exact = 1 << 53
	if f := toFloat(n); strings.ContainsAny(n.String(), ".eE") && f == math.Trunc(f) && math.Abs(f) < exact {
		return json.Number(strconv.FormatInt(int64(f), 10))
	}
	return n
}
