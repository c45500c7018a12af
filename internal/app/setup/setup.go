// Package setup knows how a DICOMweb server gets its first configuration: what has to be
// asked for each kind of identity provider, which keys the answers become, and what an
// administrator has to grant over there. All of that is a table, in clouds.go and
// clients.go; the package asks nobody, writes nothing and sends nothing.
package setup

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"orthanc-oauth/internal/util/safefile"
	"orthanc-oauth/internal/util/sanitize"
)

// Provider is one kind of identity provider.
type Provider struct {
	Name    string // on the command line
	Title   string
	Methods []AuthMethod // the usual one first
}

// AuthMethod is one way in which Orthanc proves there who it is.
type AuthMethod struct {
	Name       string
	Title      string
	Questions  []Question
	Settings   map[string]any // the server's keys; what is in braces is replaced by answers
	GrantSteps []Step         // over there; likewise
}

// Question is asked at a terminal, or answered by the flag of its name.
type Question struct {
	Name        string
	Prompt      string // what is wanted, in a few words
	Example     string // an example
	Default     string // in braces: other answers
	Kind        Kind
	Optional    bool
	FlagOnly    bool   // only a flag: nobody is asked
	Alternative string // the question whose answer makes this one needless
	// Pattern has named groups, which are answers as well: of the answer's text, or of what
	// is in the file that it names.
	Pattern *regexp.Regexp
	Strict  bool // and what Finds does not match is refused
	// Derive returns answers that follow from this one.
	Derive func(answer string) Answers
}

// Kind says what an answer has to be.
type Kind int

// The kinds of answers.
const (
	Text   Kind = iota
	URL         // http or https
	File        // one that is there
	Secret      // a file that holds one; made from what is typed unless it is named
	Key         // a file with a private key; made unless it is named
)

// Step is something to do: a sentence, and the command for it if there is one.
type Step struct {
	Instruction  string `json:"do"`
	Command      string `json:"run,omitempty"`
	CommandNeeds string `json:"-"` // the answer without which there is no command
}

// Answers are known by the names of questions and of groups in Finds.
type Answers map[string]string

// MatchingMethods returns the ways to which all given questions belong.
func (p Provider) MatchingMethods(given []string) (methods []AuthMethod) {
	for _, m := range p.Methods {
		if m.firstUnknownQuestion(given) == "" {
			methods = append(methods, m)
		}
	}
	return methods
}

// FindMethod returns the way of a name, or without one the first that fits.
func (p Provider) FindMethod(name string, given []string) (AuthMethod, error) {
	names := make([]string, len(p.Methods))
	for i, m := range p.Methods {
		names[i] = m.Name
		if unknown := m.firstUnknownQuestion(given); name == m.Name && unknown != "" {
			return AuthMethod{}, fmt.Errorf("--%s is of no use with --with %s; remove one of the two", unknown, name)
		} else if name == m.Name {
			return m, nil
		}
	}
	if name != "" {
		return AuthMethod{}, fmt.Errorf("--with %q: allowed are %s", name, strings.Join(names, ", "))
	}
	if matching := p.MatchingMethods(given); len(matching) > 0 {
		return matching[0], nil
	}
	return AuthMethod{}, fmt.Errorf("--%s do not belong together; choose one way by --with: %s", strings.Join(given, " and --"), strings.Join(names, ", "))
}

// firstUnknownQuestion returns the first of the given questions that is none of the way's.
func (m AuthMethod) firstUnknownQuestion(given []string) string {
	for _, name := range given {
		if !m.hasQuestion(name) {
			return name
		}
	}
	return ""
}

// String returns name and title, as a line of a list.
func (m AuthMethod) String() string { return fmt.Sprintf("  %-24s%s", m.Name, m.Title) }

func (m AuthMethod) hasQuestion(name string) bool {
	return slices.ContainsFunc(m.Questions, func(q Question) bool { return q.Name == name })
}

// ExampleCommand is a command line that answers what has to be answered for the usual way.
func (p Provider) ExampleCommand() string {
	words := []string{"orthanc-oauth", "init", p.Name}
	for _, q := range p.Methods[0].Questions {
		if !q.FlagOnly && !q.Optional && q.Default == "" && q.Kind != Secret && q.Kind != Key {
			words = append(words, "--"+q.Name, q.Example)
		}
	}
	return strings.Join(words, " ")
}

// Usage says what the flag of a question takes.
func (q Question) Usage() string {
	description := q.Prompt
	if q.Kind == Secret || q.Kind == Key {
		description = "file with the " + description
	}
	return description + ", such as " + q.Example
}

// maxFileBytes bounds what is read of a file that an answer names: credentials are smaller.
const maxFileBytes = 64 << 10

// Add checks an answer and keeps it with what it tells. Its errors name the flag.
func (a Answers) Add(q Question, answer string) error {
	answer = strings.TrimSpace(answer)
	if answer == "" {
		if q.Optional || a[q.Alternative] != "" {
			return nil
		}
		return fmt.Errorf("--%s is missing: %s", q.Name, q.Usage())
	}
	searchText := answer
	switch q.Kind {
	case URL:
		u, err := url.Parse(answer)
		if err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" {
			return fmt.Errorf("--%s is not a valid URL; write it like %s", q.Name, q.Example)
		}
	case File, Secret, Key:
		var err error
		if answer, err = filepath.Abs(answer); err != nil {
			return fmt.Errorf("--%s: %w", q.Name, err)
		}
		content, err := new(safefile.Reader).Read(answer, maxFileBytes)
		if err != nil {
			return fmt.Errorf("--%s: %w; name a file that is there and that you may read", q.Name, err)
		}
		searchText = string(content)
	}
	if !a.addSubmatches(q.Pattern, searchText) && q.Strict {
		return fmt.Errorf("--%s is not as expected; write it like %s", q.Name, q.Example)
	}
	a[q.Name] = answer
	if q.Derive != nil {
		maps.Copy(a, q.Derive(answer))
	}
	return nil
}

// addSubmatches keeps what the groups of a pattern find, and reports whether it matches.
func (a Answers) addSubmatches(pattern *regexp.Regexp, text string) bool {
	if pattern == nil {
		return true
	}
	found := pattern.FindStringSubmatch(text)
	for i, name := range pattern.SubexpNames() {
		if found != nil && name != "" && a[name] == "" {
			a[name] = found[i]
		}
	}
	return found != nil
}

// placeholder are where an answer goes. JSON in a command has none like these.
var placeholder = regexp.MustCompile(`\{[a-z][a-z-]*\}`)

// Expand replaces the braces of a text by answers, or returns "" where one is not known.
func (a Answers) Expand(text string) string {
	known := true
	filled := placeholder.ReplaceAllStringFunc(text, func(name string) string {
		answer := a[strings.Trim(name, "{}")]
		known = known && answer != ""
		return answer
	})
	if !known {
		return ""
	}
	return filled
}

// ExpandSteps fills in a list. Capitals stand for what is not known, and in a command also for
// what a shell could read.
func (a Answers) ExpandSteps(steps []Step) []Step {
	fill := func(text string, format func(answer, name string) string) string {
		return placeholder.ReplaceAllStringFunc(text, func(name string) string {
			name = strings.Trim(name, "{}")
			return format(a[name], name)
		})
	}
	asText := func(answer, name string) string { return cmp.Or(answer, strings.ToUpper(name)) }
	filled := make([]Step, len(steps))
	for i, s := range steps {
		filled[i].Instruction = fill(s.Instruction, asText)
		if s.CommandNeeds == "" || a[s.CommandNeeds] != "" {
			filled[i].Command = fill(s.Command, sanitize.Word)
		}
	}
	return filled
}

// Section returns the content of a file for Orthanc that holds one server.
func (m AuthMethod) Section(server string, a Answers) map[string]any {
	section := settingsMap{"Servers": settingsMap{server: a.expandObject(m.Settings)}}
	isSeparator := func(r rune) bool { return r == ',' || r == ' ' }
	if hosts := strings.FieldsFunc(a[peersQuestion.Name], isSeparator); len(hosts) > 0 {
		section["CacheBackend"], section["Gossip"] = "gossip", mergeSettings(a.expandObject(gossipSettings), settingsMap{"Peers": hosts})
	}
	return settingsMap{"DicomWebOAuth": section}
}

// PreviewSection is Section where the file of a secret is still to be made: what check says of it
// is what it would say then. It is not to be written or shown.
func (m AuthMethod) PreviewSection(server string, a Answers, missing []Question) map[string]any {
	preview := maps.Clone(m.Settings)
	for key, value := range m.Settings {
		for _, q := range missing {
			if value == "{"+q.Name+"}" {
				delete(preview, key)
				preview[strings.TrimSuffix(key, "File")] = strings.Repeat("x", 40)
			}
		}
	}
	m.Settings = preview
	return m.Section(server, a)
}

// expandObject fills in an object. Keys whose answer is not known are left out.
func (a Answers) expandObject(template map[string]any) map[string]any {
	filled := make(map[string]any, len(template))
	for key, value := range template {
		switch v := value.(type) {
		case string:
			if text := a.Expand(v); text != "" {
				filled[key] = text
			}
		case map[string]any:
			filled[key] = a.expandObject(v)
		default:
			filled[key] = value
		}
	}
	return filled
}

// ReplaceKeysWithFlags returns a text about a configuration with the flags in place of the keys that
// they became.
func (m AuthMethod) ReplaceKeysWithFlags(text string) string {
	flags := map[string]string{"Peers": "--" + peersQuestion.Name}
	for key, value := range m.Settings {
		if name, ok := value.(string); ok && m.hasQuestion(strings.Trim(name, "{}")) {
			flags[key] = "--" + strings.Trim(name, "{}")
		}
	}
	keyPattern := regexp.MustCompile(`\b(` + strings.Join(slices.Sorted(maps.Keys(flags)), "|") + `)\b`)
	return keyPattern.ReplaceAllStringFunc(text, func(key string) string { return flags[key] })
}
