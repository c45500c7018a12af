package config

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"

	"orthanc-oauth/internal/util/safefile"
)

// Code is a configuration error code of the documented set.
type Code string

// The codes of configuration errors.
const (
	MissingKey      Code = "CFG-001" // a required key is absent or empty
	InvalidValue    Code = "CFG-002" // a key or value that is not allowed
	MissingVariable Code = "CFG-003" // an environment variable is not set
)

// Error is one thing wrong with a configuration. Its text names the key, the
// server if there is one, what was found and what is allowed, and never holds a
// secret.
type Error struct {
	Code Code `json:"code"`
	Warning
}

// Error implements error.
func (e *Error) Error() string { return e.String() }

// Warning is something that works and that an operator should know about.
type Warning struct {
	Path    string `json:"path,omitempty"`   // where in the file, e.g. DicomWeb.OAuth.Servers[0]
	Server  string `json:"server,omitempty"` // the server's name, if the path is inside one
	Key     string `json:"key,omitempty"`    // the key, if the path is inside a server
	Message string `json:"message"`

	Unsafe  bool `json:"-"` // it weakens what guards secrets, tokens or images
	Exposed bool `json:"-"` // it is about who can reach a file, which may have changed since
}

// String returns the warning as one line.
func (w Warning) String() string {
	if w.Server != "" {
		w.Path = strings.TrimSpace(fmt.Sprintf("%s %q", w.Path, w.Server))
	}
	return strings.Join(slices.DeleteFunc([]string{w.Path, w.Key, w.Message}, func(part string) bool { return part == "" }), ": ")
}

// Errors is everything wrong with a configuration, in the order of the file's
// parts.
type Errors []*Error

// Error returns one line for each error.
func (e Errors) Error() string {
	lines := make([]string, len(e))
	for i, err := range e {
		lines[i] = err.Error()
	}
	return strings.Join(lines, "\n")
}

// Unwrap lets errors.As find each *Error.
func (e Errors) Unwrap() []error {
	all := make([]error, len(e))
	for i, err := range e {
		all[i] = err
	}
	return all
}

// keyPath is where in the file something stands. Inside a server the key is kept
// apart, so that a message reads: path "server": key: what is wrong.
type keyPath struct {
	path   string
	server string
	key    string
}

// child returns the place of a key of the object at p.
func (p keyPath) child(key string) keyPath {
	if inner := p.lastPart(); *inner == "" {
		*inner = key
	} else {
		*inner += "." + key
	}
	return p
}

// item returns the place of an element of the array at p.
func (p keyPath) item(i int) keyPath {
	*p.lastPart() += fmt.Sprintf("[%d]", i)
	return p
}

// lastPart is what grows on the way into the file.
func (p *keyPath) lastPart() *string {
	if p.server != "" {
		return &p.key
	}
	return &p.path
}

// newWarning returns what there is to say about p.
func (p keyPath) newWarning(format string, args ...any) Warning {
	return Warning{Path: p.path, Server: p.server, Key: p.key, Message: fmt.Sprintf(format, args...)}
}

// checker collects errors and warnings while a configuration is read, so that an operator
// sees all of them at once.
type checker struct {
	opts          Options // with Getenv and Files, for secrets that are loaded later, too
	allowInsecure bool    // AllowInsecure: what is refused otherwise only degrades

	errs         Errors
	suppressed   map[keyPath]bool // see done
	warnings     []Warning
	degraded     []string           // warnings that status shows as well
	trustedFiles []safefile.File    // see Config
	firstNamedAt map[string]keyPath // where each of those is named first
}

func newChecker(opts Options) *checker {
	if opts.Getenv == nil {
		opts.Getenv = os.LookupEnv
	}
	opts.Files = cmp.Or(opts.Files, new(safefile.Steady))
	return &checker{opts: opts, suppressed: map[keyPath]bool{}, firstNamedAt: map[string]keyPath{}}
}

// suppressErrors keeps further errors about a place from being reported: that a value is missing,
// say, which was taken out for being wrong.
func (c *checker) suppressErrors(at keyPath) { c.suppressed[at] = true }

func (c *checker) addError(at keyPath, code Code, format string, args ...any) {
	if !c.suppressed[at] {
		c.errs = append(c.errs, &Error{code, at.newWarning(format, args...)})
	}
}

// addInvalidValue refuses a value in the usual words.
func (c *checker) addInvalidValue(at keyPath, found, allowed string) {
	c.addError(at, InvalidValue, "found %s; allowed: %s", found, allowed)
}

func (c *checker) warn(at keyPath, format string, args ...any) {
	c.warnings = append(c.warnings, at.newWarning(format, args...))
}

// warnUnsafe warns of what weakens the guard of secrets, tokens or images.
func (c *checker) warnUnsafe(at keyPath, format string, args ...any) {
	c.warn(at, format, args...)
	c.warnings[len(c.warnings)-1].Unsafe = true
}

// warnDegraded warns of what is allowed by AllowInsecure only. Status calls it degraded.
func (c *checker) warnDegraded(at keyPath, message string) {
	c.warnUnsafe(at, "%s", message)
	c.degraded = append(c.degraded, at.newWarning("%s", message).String())
}

// warnOrFailSidecar warns of what Orthanc passes over in silence. A sidecar has no Orthanc whose way
// it has to follow, and refuses it.
func (c *checker) warnOrFailSidecar(at keyPath, code Code, message string) {
	if c.opts.Sidecar {
		c.addError(at, code, "%s", message)
	} else {
		c.warn(at, "%s", message)
	}
}
