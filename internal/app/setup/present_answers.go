package setup

import (
	"maps"
	"regexp"
	"slices"
	"strings"
)

// This file reads the settings of an existing server back into answers, so that an update can offer
// them.

// TokenEndpointFlag is the question whose answer other questions, such as the tenant, can replace.
const TokenEndpointFlag = "token-endpoint"

// PresentAnswer returns the answer to q that yields the named server's present setting, or "". The
// known answers are those to the earlier questions.
func (f ConfigFile) PresentAnswer(name string, m AuthMethod, q Question, known Answers) string {
	if answer := f.findAnswer(f.server(name), m.Settings, q.Name); answer != "" {
		return answer
	}
	endpoint, _ := m.questionFor("TokenEndpoint")
	parts := known.matchTemplate(endpoint.Default, f.TokenEndpoint(name))
	names := []string{q.Name}
	if q.Pattern != nil {
		names = append(names, q.Pattern.SubexpNames()...)
	}
	for _, name := range names {
		if parts[name] != "" {
			return parts[name]
		}
	}
	return ""
}

// TokenEndpoint returns the setting TokenEndpoint of the named server, or "".
func (f ConfigFile) TokenEndpoint(name string) string {
	return stringAt(f.text, f.server(name).member("TokenEndpoint"))
}

// findAnswer returns the text that object has where template has the answer to a question.
func (f ConfigFile) findAnswer(object *jsonValue, template settingsMap, question string) string {
	for key, value := range template {
		if nested, isNested := value.(settingsMap); isNested {
			if answer := f.findAnswer(object.member(key), nested, question); answer != "" {
				return answer
			}
		} else if value == "{"+question+"}" {
			return stringAt(f.text, object.member(key))
		}
	}
	return ""
}

// matchTemplate is the reverse of Expand. It returns the missing answers with which template expands
// to text, or nil if there are none.
func (a Answers) matchTemplate(template, text string) Answers {
	var pattern strings.Builder
	var missing []string
	literals := placeholder.Split(template, -1)
	for i, reference := range placeholder.FindAllString(template, -1) {
		name := strings.Trim(reference, "{}")
		pattern.WriteString(regexp.QuoteMeta(literals[i] + a[name]))
		if a[name] == "" {
			pattern.WriteString("(.+)")
			missing = append(missing, name)
		}
	}
	compiled, err := regexp.Compile("^" + pattern.String() + regexp.QuoteMeta(literals[len(literals)-1]) + "$")
	if err != nil { // An answer is not valid UTF-8.
		return nil
	}
	found := compiled.FindStringSubmatch(text)
	if found == nil {
		return nil
	}
	parts := Answers{}
	for i, name := range missing {
		parts[name] = found[i+1]
	}
	return parts
}

// PresentMethod returns the one of the provider's methods in candidates that fits the named server
// best. That is the first of those for which the user would have to enter the fewest new values.
func (f ConfigFile) PresentMethod(name string, p Provider, candidates []AuthMethod) AuthMethod {
	countMissing := func(m AuthMethod) (count int) {
		if f.CheckMethodChange(name, p, m) != nil {
			return maxQuestions
		}
		for _, q := range m.Questions {
			isRequired := !q.Optional && q.Default == "" && q.Alternative == ""
			if isRequired && f.PresentAnswer(name, m, q, nil) == "" {
				count++
			}
		}
		return count
	}
	return slices.MinFunc(candidates, func(a, b AuthMethod) int { return countMissing(a) - countMissing(b) })
}

// maxQuestions is more than any method has.
const maxQuestions = 100

// RemovableSettings returns the settings of the named server that an update with these answers would
// remove, although they could stay. The old client and the old source of the secret cannot stay,
// because they would contradict the new ones.
func (f ConfigFile) RemovableSettings(name string, m AuthMethod, a Answers) (settings []RemovableSetting) {
	written := m.serverSettings(a)
	for _, key := range slices.Sorted(maps.Keys(m.Settings)) {
		old := f.server(name).member(key)
		q, _ := m.questionFor(key)
		_, isWritten := written[key]
		if old != nil && !isWritten && !slices.Contains(clientKeys, key) && !m.IsSecretSource(q) {
			settings = append(settings, RemovableSetting{Key: key, Question: q.Name, Description: f.describeSetting(key, "is", old)})
		}
	}
	return settings
}

// RemovableSetting is an element of the result of RemovableSettings.
type RemovableSetting struct {
	Key         string
	Question    string // the question that sets it, or ""
	Description string // the key, and the value if that may be shown
}

// IsSecretSource reports whether the answer to q says where the secret is stored.
func (m AuthMethod) IsSecretSource(q Question) bool {
	return slices.ContainsFunc(m.Questions, func(secret Question) bool {
		return secret.Kind == Secret && q.Name != "" && slices.Contains([]string{secret.Name, secret.Alternative}, q.Name)
	})
}

// Keeping returns a method with which an update leaves the given settings as they are written.
func (m AuthMethod) Keeping(keys ...string) AuthMethod {
	m.keptKeys = slices.Concat(m.keptKeys, keys)
	return m
}

// KeepingAnswer is like Keeping, for the setting whose value is the answer to a question.
func (m AuthMethod) KeepingAnswer(question string) AuthMethod {
	for key, template := range m.Settings {
		if template == "{"+question+"}" {
			return m.Keeping(key)
		}
	}
	return m
}
