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

// place is where in the file something stands. Inside a server the key is kept
// apart, so that a message reads: path "server": key: what is wrong.
type place struct {
	path   string
	server string
	key    string
}

// at returns the place of a key of the object at p.
func (p place) at(key string) place {
	if inner := p.inner(); *inner == "" {
		*inner = key
	} else {
		*inner += "." + key
	}
	return p
}

// item returns the place of an element of the array at p.
func (p place) item(i int) place {
	*p.inner() += fmt.Sprintf("[%d]", i)
	return p
}

// inner is what grows on the way into the file.
func (p *place) inner() *string {
	if p.server != "" {
		return &p.key
	}
	return &p.path
}

// say returns what there is to say about p.
func (p place) say(format string, args ...any) Warning {
	return Warning{Path: p.path, Server: p.server, Key: p.key, Message: fmt.Sprintf(format, args...)}
}

// checker collects errors and warnings while a configuration is read, so that an operator
// sees all of them at once.
type checker struct {
	opts     Options // with Getenv and Files, for secrets that are loaded later, too
	insecure bool    // AllowInsecure: what is refused otherwise only degrades

	errs     Errors
	reported map[place]bool // see done
	warnings []Warning
	degraded []string         // warnings that status shows as well
	obeyed   []safefile.File  // see Config
	named    map[string]place // where each of those is named first
}

func newChecker(opts Options) *checker {
	if opts.Getenv == nil {
		opts.Getenv = os.LookupEnv
	}
	opts.Files = cmp.Or(opts.Files, new(safefile.Steady))
	return &checker{opts: opts, reported: map[place]bool{}, named: map[string]place{}}
}

// done keeps further errors about a place from being reported: that a value is missing,
// say, which was taken out for being wrong.
func (c *checker) done(at place) { c.reported[at] = true }

func (c *checker) refuse(at place, code Code, format string, args ...any) {
	if !c.reported[at] {
		c.errs = append(c.errs, &Error{code, at.say(format, args...)})
	}
}

// invalid refuses a value in the usual words.
func (c *checker) invalid(at place, found, allowed string) {
	c.refuse(at, InvalidValue, "found %s; allowed: %s", found, allowed)
}

func (c *checker) warn(at place, format string, args ...any) {
	c.warnings = append(c.warnings, at.say(format, args...))
}

// warnUnsafe warns of what weakens the guard of secrets, tokens or images.
func (c *checker) warnUnsafe(at place, format string, args ...any) {
	c.warn(at, format, args...)
	c.warnings[len(c.warnings)-1].Unsafe = true
}

// degrade warns of what is allowed by AllowInsecure only. Status calls it degraded.
func (c *checker) degrade(at place, message string) {
	c.warnUnsafe(at, "%s", message)
	c.degraded = append(c.degraded, at.say("%s", message).String())
}

// passOver warns of what Orthanc passes over in silence. A sidecar has no Orthanc whose way
// it has to follow, and refuses it.
func (c *checker) passOver(at place, code Code, what string) {
	if c.opts.Sidecar {
		c.refuse(at, code, "%s", what)
	} else {
		c.warn(at, "%s", what)
	}
}
