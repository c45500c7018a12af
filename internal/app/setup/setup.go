// Package setup holds the knowledge behind "orthanc-oauth init". For each kind of identity
// provider, it defines the questions to ask, the settings that the answers produce, and the
// permissions that an administrator must grant at the provider.
//
// The definitions are tables in clouds.go and oauth_providers.go. Their strings are templates in
// which a placeholder such as {client-id} is replaced by the answer of that name. [ConfigFile] adds
// the settings to the text of an existing file. The package does not prompt, write files or send
// requests.
package setup

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/util/safefile"
	"orthanc-oauth/internal/util/sanitize"
	"orthanc-oauth/internal/util/textfile"
)

// Provider is one kind of identity provider.
type Provider struct {
	Name    string // name on the command line
	Title   string
	Methods []AuthMethod // the most common method comes first
}

// AuthMethod is one way for Orthanc to authenticate to a provider.
type AuthMethod struct {
	Name       string
	Title      string
	Questions  []Question
	Settings   map[string]any // template of the server's settings
	GrantSteps []Step         // templates of the steps to take at the provider

	keptKeys []string // see Keeping
}

// Question is answered at a terminal, or by the flag of the same name.
type Question struct {
	Name        string
	Prompt      string // a few words that describe the answer
	Example     string
	Default     string // may contain placeholders for other answers
	Kind        Kind
	Optional    bool
	FlagOnly    bool   // normally not asked at a terminal
	Alternative string // a question whose answer makes this one unnecessary
	// Pattern is matched against the answer, or against the content of the file that the answer
	// names. Its named groups become further answers.
	Pattern *regexp.Regexp
	Strict  bool // reject an answer that Pattern does not match
	// Derive, if not nil, returns further answers that follow from this one.
	Derive func(answer string) Answers
	// Warn, if not nil, returns a warning about an answer that is valid but probably wrong, or "".
	Warn func(answer string) string
}

// Kind is the type of an answer.
type Kind int

// The kinds of answers.
const (
	Text   Kind = iota
	Date        // a day, in any format that config.ParseDate accepts
	URL         // http or https
	File        // an existing file
	Secret      // a file with a secret; created from the input unless a flag names one
	Key         // a file with a private key; generated unless a flag names one
)

// Step is an instruction for the user, with an optional shell command.
type Step struct {
	Instruction  string `json:"do"`
	Command      string `json:"run,omitempty"`
	CommandNeeds string `json:"-"` // omit Command unless this answer is known
	// Placeholders are the words in Command that the user must replace. ExpandSteps sets them.
	Placeholders []string `json:"-"`
}

// Answers maps names to answers. A name is that of a question, of a group in Question.Pattern, or
// of a derived answer.
type Answers map[string]string

// MatchingMethods returns the methods that have all of the given questions.
func (p Provider) MatchingMethods(given []string) (methods []AuthMethod) {
	for _, m := range p.Methods {
		if m.firstUnknownQuestion(given) == "" {
			methods = append(methods, m)
		}
	}
	return methods
}

// FindMethod returns the method with the given name, or the first matching method if name is empty.
// It fails if one of the given questions does not belong to the method.
func (p Provider) FindMethod(name string, given []string) (AuthMethod, error) {
	names := make([]string, len(p.Methods))
	for i, m := range p.Methods {
		names[i] = m.Name
		if unknown := m.firstUnknownQuestion(given); name == m.Name && unknown != "" {
			return AuthMethod{}, fmt.Errorf("--%s cannot be used together with --with %s; remove one of them", unknown, name)
		} else if name == m.Name {
			return m, nil
		}
	}
	if name != "" {
		return AuthMethod{}, fmt.Errorf("--with %q is not a known method; choose one of: %s", name, strings.Join(names, ", "))
	}
	if matching := p.MatchingMethods(given); len(matching) > 0 {
		return matching[0], nil
	}
	return AuthMethod{}, fmt.Errorf("--%s belong to different authentication methods; use only the flags of one method (--with %s)", strings.Join(given, " and --"), strings.Join(names, " or "))
}

// firstUnknownQuestion returns the first of the given questions that the method does not have, or
// "".
func (m AuthMethod) firstUnknownQuestion(given []string) string {
	for _, name := range given {
		if !m.hasQuestion(name) {
			return name
		}
	}
	return ""
}

// String formats the name and title as one line of a list.
func (m AuthMethod) String() string { return fmt.Sprintf("  %-24s%s", m.Name, m.Title) }

func (m AuthMethod) hasQuestion(name string) bool {
	return slices.ContainsFunc(m.Questions, func(q Question) bool { return q.Name == name })
}

// ExampleCommand returns a command line that answers the required questions of the provider's first
// method.
func (p Provider) ExampleCommand() string {
	words := []string{"orthanc-oauth", "init", p.Name}
	for _, q := range p.Methods[0].Questions {
		if !q.FlagOnly && !q.Optional && q.Default == "" && q.Kind != Secret && q.Kind != Key {
			words = append(words, "--"+q.Name, q.Example)
		}
	}
	return strings.Join(words, " ")
}

// Usage returns the help text of the question's flag.
func (q Question) Usage() string {
	description := q.Prompt
	if q.Kind == Secret || q.Kind == Key {
		description = "file that contains the " + description
	}
	return description + ", such as " + q.Example
}

// maxFileBytes limits a file that an answer names. Real credentials are smaller.
const maxFileBytes = 64 << 10

// Add validates an answer and stores it, together with the answers that follow from it. Its errors
// name the flag.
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
	case Date:
		date, err := config.ParseDate(answer)
		if err != nil {
			return fmt.Errorf("--%s: %w", q.Name, err)
		}
		answer = date.Format(time.DateOnly)
	case URL:
		u, err := url.Parse(answer)
		if err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" {
			return fmt.Errorf("--%s is not a valid URL; example: %s", q.Name, q.Example)
		}
	case File, Secret, Key:
		err := RejectPastedSecret(answer)
		if err != nil {
			return fmt.Errorf("--%s: %w", q.Name, err)
		}
		if answer, err = filepath.Abs(answer); err != nil {
			return fmt.Errorf("--%s: %w", q.Name, err)
		}
		content, err := new(safefile.Reader).Read(answer, maxFileBytes)
		if err != nil {
			return fmt.Errorf("--%s: %w", q.Name, err)
		}
		searchText = string(textfile.Decode(content))
	}
	if !a.addSubmatches(q.Pattern, searchText) && q.Strict {
		return fmt.Errorf("--%s is not valid; expected: %s", q.Name, q.Usage())
	}
	a[q.Name] = answer
	if q.Derive != nil {
		maps.Copy(a, q.Derive(answer))
	}
	return nil
}

// RejectPastedSecret returns an error if name neither exists nor looks like a path. Such a name may
// be a secret that was pasted by mistake, so the error does not include it. Call RejectPastedSecret
// before opening the file, because an error from opening it would include the name.
func RejectPastedSecret(name string) error {
	if _, err := os.Lstat(name); err != nil && !safefile.LooksLikePath(name) {
		return errors.New("no such file; give the name of a file, not its content (the value is not shown, because it could be a secret)")
	}
	return nil
}

// addSubmatches stores the named groups of pattern as answers, unless those answers are already
// set. It reports whether text matches; a nil pattern matches everything.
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

// placeholder matches a reference to an answer, such as {client-id}. It does not match the braces
// of JSON in a command.
var placeholder = regexp.MustCompile(`\{[a-z][a-z-]*\}`)

// Expand replaces the placeholders in text with answers. It returns "" if any of them is unknown.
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

// ExpandSteps replaces the placeholders in steps with answers. If an answer is unknown, its name is
// inserted in capitals, for the user to replace. In a command, the same is done for an answer that
// contains shell metacharacters.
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
			filled[i].Command, filled[i].Placeholders = fill(s.Command, sanitize.ShellArgOrPlaceholder), a.placeholdersIn(s.Command)
		}
	}
	return filled
}

// userPlaceholder matches a reference to an answer, or a word in capitals that the user replaces.
var userPlaceholder = regexp.MustCompile(placeholder.String() + `|\b[A-Z]{2,}\b`)

// placeholdersIn returns the words that the user must replace in the expansion of a command
// template.
func (a Answers) placeholdersIn(command string) (words []string) {
	for _, match := range userPlaceholder.FindAllString(command, -1) {
		name := strings.Trim(match, "{}")
		word := sanitize.ShellArgOrPlaceholder(a[name], name)
		if word != a[name] && word != "DICOM" && !slices.Contains(words, word) { // DICOM is part of a role's name
			words = append(words, word)
		}
	}
	return words
}

// peers returns the hosts in the answer to the question about peers.
func (a Answers) peers() []string {
	return strings.FieldsFunc(a[peersQuestion.Name], func(r rune) bool { return r == ',' || r == ' ' })
}

// Section returns the content of an Orthanc configuration file with one server.
func (m AuthMethod) Section(server string, a Answers) map[string]any {
	section := mergeSettings(settingsMap{"Servers": settingsMap{server: m.serverSettings(a)}}, a.switchSetting(ResendFlag, resendKey))
	if hosts := a.peers(); len(hosts) > 0 {
		section["CacheBackend"], section["Gossip"] = "gossip", mergeSettings(a.expandObject(gossipSettings), settingsMap{"Peers": hosts})
	}
	return settingsMap{"DicomWebOAuth": section}
}

// These flags of init turn a setting on or off. They are not questions, because init never asks for
// them. Their answers are "true" or "false", and without an answer the setting stays as it is.
const (
	ForwardFlag = "forward"
	ResendFlag  = "resend"

	forwardKey = "Forward"
	resendKey  = "Resend"
)

// serverSettings returns the settings of the server that the answers describe.
func (m AuthMethod) serverSettings(a Answers) settingsMap {
	return mergeSettings(a.expandObject(m.Settings), a.switchSetting(ForwardFlag, forwardKey))
}

// switchSetting returns the boolean setting key with the answer to flag, or nil without an answer.
func (a Answers) switchSetting(flag, key string) settingsMap {
	if a[flag] == "" {
		return nil
	}
	return settingsMap{key: a[flag] == "true"}
}

// PreviewSection is like Section, but uses dummy values for the secret files in missing, which do
// not exist yet. Validating the result gives the same errors as the real section would. The result
// must not be written or shown.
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

// expandObject expands the placeholders in a settings template. It omits settings whose answer is
// unknown.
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

// ReplaceKeysWithFlags replaces the configuration keys in a message with the flags that set them.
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

// LooksMistaken reports whether the answer to q causes a warning about a copy-and-paste mistake.
func (m AuthMethod) LooksMistaken(q Question, a Answers) bool {
	hasWarning := func(key, value string) bool { return len(config.PasteWarnings(key, value)) > 0 }
	if q.Name == peersQuestion.Name {
		return slices.ContainsFunc(a.peers(), func(peer string) bool { return hasWarning("Peers", peer) })
	}
	for key, template := range m.Settings {
		if template == "{"+q.Name+"}" && hasWarning(key, a[q.Name]) {
			return true
		}
	}
	return false
}
