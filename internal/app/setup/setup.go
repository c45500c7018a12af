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
	Name  string // on the command line
	Title string
	Ways  []Way // the usual one first
}

// Way is one way in which Orthanc proves there who it is.
type Way struct {
	Name   string
	Title  string
	Ask    []Question
	Server map[string]any // the server's keys; what is in braces is replaced by answers
	Grant  []Step         // over there; likewise
}

// Question is asked at a terminal, or answered by the flag of its name.
type Question struct {
	Name     string
	Ask      string // what is wanted, in a few words
	Such     string // an example
	Default  string // in braces: other answers
	Kind     Kind
	Optional bool
	Quiet    bool   // only a flag: nobody is asked
	Instead  string // the question whose answer makes this one needless
	// Finds has named groups, which are answers as well: of the answer's text, or of what
	// is in the file that it names.
	Finds  *regexp.Regexp
	Strict bool // and what Finds does not match is refused
	// Tells returns answers that follow from this one.
	Tells func(answer string) Answers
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
	Do  string `json:"do"`
	Run string `json:"run,omitempty"`
	If  string `json:"-"` // the answer without which there is no command
}

// Answers are known by the names of questions and of groups in Finds.
type Answers map[string]string

// Fitting returns the ways to which all given questions belong.
func (p Provider) Fitting(given []string) (ways []Way) {
	for _, w := range p.Ways {
		if w.stray(given) == "" {
			ways = append(ways, w)
		}
	}
	return ways
}

// Find returns the way of a name, or without one the first that fits.
func (p Provider) Find(name string, given []string) (Way, error) {
	names := make([]string, len(p.Ways))
	for i, w := range p.Ways {
		names[i] = w.Name
		if stray := w.stray(given); name == w.Name && stray != "" {
			return Way{}, fmt.Errorf("--%s is of no use with --with %s; remove one of the two", stray, name)
		} else if name == w.Name {
			return w, nil
		}
	}
	if name != "" {
		return Way{}, fmt.Errorf("--with %q: allowed are %s", name, strings.Join(names, ", "))
	}
	if fitting := p.Fitting(given); len(fitting) > 0 {
		return fitting[0], nil
	}
	return Way{}, fmt.Errorf("--%s do not belong together; choose one way by --with: %s", strings.Join(given, " and --"), strings.Join(names, ", "))
}

// stray returns the first of the given questions that is none of the way's.
func (w Way) stray(given []string) string {
	for _, name := range given {
		if !w.asks(name) {
			return name
		}
	}
	return ""
}

// String returns name and title, as a line of a list.
func (w Way) String() string { return fmt.Sprintf("  %-24s%s", w.Name, w.Title) }

func (w Way) asks(name string) bool {
	return slices.ContainsFunc(w.Ask, func(q Question) bool { return q.Name == name })
}

// Example is a command line that answers what has to be answered for the usual way.
func (p Provider) Example() string {
	words := []string{"orthanc-oauth", "init", p.Name}
	for _, q := range p.Ways[0].Ask {
		if !q.Quiet && !q.Optional && q.Default == "" && q.Kind != Secret && q.Kind != Key {
			words = append(words, "--"+q.Name, q.Such)
		}
	}
	return strings.Join(words, " ")
}

// Usage says what the flag of a question takes.
func (q Question) Usage() string {
	what := q.Ask
	if q.Kind == Secret || q.Kind == Key {
		what = "file with the " + what
	}
	return what + ", such as " + q.Such
}

// maxFile bounds what is read of a file that an answer names: credentials are smaller.
const maxFile = 64 << 10

// Add checks an answer and keeps it with what it tells. Its errors name the flag.
func (a Answers) Add(q Question, answer string) error {
	answer = strings.TrimSpace(answer)
	if answer == "" {
		if q.Optional || a[q.Instead] != "" {
			return nil
		}
		return fmt.Errorf("--%s is missing: %s", q.Name, q.Usage())
	}
	told := answer
	switch q.Kind {
	case URL:
		u, err := url.Parse(answer)
		if err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" {
			return fmt.Errorf("--%s is not a valid URL; write it like %s", q.Name, q.Such)
		}
	case File, Secret, Key:
		var err error
		if answer, err = filepath.Abs(answer); err != nil {
			return fmt.Errorf("--%s: %w", q.Name, err)
		}
		content, err := new(safefile.Reader).Read(answer, maxFile)
		if err != nil {
			return fmt.Errorf("--%s: %w; name a file that is there and that you may read", q.Name, err)
		}
		told = string(content)
	}
	if !a.learn(q.Finds, told) && q.Strict {
		return fmt.Errorf("--%s is not as expected; write it like %s", q.Name, q.Such)
	}
	a[q.Name] = answer
	if q.Tells != nil {
		maps.Copy(a, q.Tells(answer))
	}
	return nil
}

// learn keeps what the groups of a pattern find, and reports whether it matches.
func (a Answers) learn(finds *regexp.Regexp, text string) bool {
	if finds == nil {
		return true
	}
	found := finds.FindStringSubmatch(text)
	for i, name := range finds.SubexpNames() {
		if found != nil && name != "" && a[name] == "" {
			a[name] = found[i]
		}
	}
	return found != nil
}

// braces are where an answer goes. JSON in a command has none like these.
var braces = regexp.MustCompile(`\{[a-z][a-z-]*\}`)

// Fill replaces the braces of a text by answers, or returns "" where one is not known.
func (a Answers) Fill(text string) string {
	known := true
	filled := braces.ReplaceAllStringFunc(text, func(name string) string {
		answer := a[strings.Trim(name, "{}")]
		known = known && answer != ""
		return answer
	})
	if !known {
		return ""
	}
	return filled
}

// Steps fills in a list. Capitals stand for what is not known, and in a command also for
// what a shell could read.
func (a Answers) Steps(steps []Step) []Step {
	fill := func(text string, as func(answer, name string) string) string {
		return braces.ReplaceAllStringFunc(text, func(name string) string {
			name = strings.Trim(name, "{}")
			return as(a[name], name)
		})
	}
	said := func(answer, name string) string { return cmp.Or(answer, strings.ToUpper(name)) }
	filled := make([]Step, len(steps))
	for i, s := range steps {
		filled[i].Do = fill(s.Do, said)
		if s.If == "" || a[s.If] != "" {
			filled[i].Run = fill(s.Run, sanitize.Word)
		}
	}
	return filled
}

// Section returns the content of a file for Orthanc that holds one server.
func (w Way) Section(server string, a Answers) map[string]any {
	section := keys{"Servers": keys{server: a.object(w.Server)}}
	isBetween := func(r rune) bool { return r == ',' || r == ' ' }
	if hosts := strings.FieldsFunc(a[peers.Name], isBetween); len(hosts) > 0 {
		section["CacheBackend"], section["Gossip"] = "gossip", with(a.object(gossip), keys{"Peers": hosts})
	}
	return keys{"DicomWebOAuth": section}
}

// Preview is Section where the file of a secret is still to be made: what check says of it
// is what it would say then. It is not to be written or shown.
func (w Way) Preview(server string, a Answers, missing []Question) map[string]any {
	preview := maps.Clone(w.Server)
	for key, value := range w.Server {
		for _, q := range missing {
			if value == "{"+q.Name+"}" {
				delete(preview, key)
				preview[strings.TrimSuffix(key, "File")] = strings.Repeat("x", 40)
			}
		}
	}
	w.Server = preview
	return w.Section(server, a)
}

// object fills in an object. Keys whose answer is not known are left out.
func (a Answers) object(template map[string]any) map[string]any {
	filled := make(map[string]any, len(template))
	for key, value := range template {
		switch v := value.(type) {
		case string:
			if text := a.Fill(v); text != "" {
				filled[key] = text
			}
		case map[string]any:
			filled[key] = a.object(v)
		default:
			filled[key] = value
		}
	}
	return filled
}

// InFlags returns a text about a configuration with the flags in place of the keys that
// they became.
func (w Way) InFlags(text string) string {
	flags := map[string]string{"Peers": "--" + peers.Name}
	for key, value := range w.Server {
		if name, ok := value.(string); ok && w.asks(strings.Trim(name, "{}")) {
			flags[key] = "--" + strings.Trim(name, "{}")
		}
	}
	keys := regexp.MustCompile(`\b(` + strings.Join(slices.Sorted(maps.Keys(flags)), "|") + `)\b`)
	return keys.ReplaceAllStringFunc(text, func(key string) string { return flags[key] })
}
