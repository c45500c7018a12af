package main

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
)

// errStopping is returned by the calls that a callGate refuses.
var errStopping = errors.New("orthanc is stopping")

// callKind describes a call into Orthanc for the log, which must not show its URI.
type callKind string

const (
	searchCall     callKind = "a search of the database"
	submissionCall callKind = "the submission of a job"
	resourceCall   callKind = "a request about stored images"
	propertyCall   callKind = "the plugin's data in the database"
	jobCall        callKind = "a request about jobs"
	otherCall      callKind = "a request to Orthanc or another plugin"
)

// kindOfURI classifies a call of Orthanc's REST API.
func kindOfURI(uri string) callKind {
	path, _, _ := strings.Cut(uri, "?")
	root, _, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	switch {
	case path == "/tools/find":
		return searchCall
	case strings.HasSuffix(path, "/stow"):
		return submissionCall
	case root == "jobs":
		return jobCall
	case slices.Contains([]string{"patients", "studies", "series", "instances", "changes", "tools"}, root):
		return resourceCall
	}
	return otherCall
}

// callGate tracks the calls into Orthanc that may use its database. Its zero value admits all calls.
type callGate struct {
	calls sync.WaitGroup

	mu       sync.Mutex
	running  map[callKind]int
	refused  []callKind
	isClosed bool
}

// Run makes a call, or returns errStopping.
func (g *callGate) Run(kind callKind, call func() error) error {
	if !g.enter(kind) {
		return errStopping
	}
	defer g.leave(kind)
	return call()
}

// Refuse admits no further calls of some kinds.
func (g *callGate) Refuse(kinds ...callKind) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.refused = append(g.refused, kinds...)
}

// Close refuses all further calls, and waits for the running ones.
func (g *callGate) Close() {
	g.mu.Lock()
	g.isClosed = true
	g.mu.Unlock()
	g.calls.Wait()
}

// DescribeRunning names the kinds of the running calls. It returns "" if there are none.
func (g *callGate) DescribeRunning() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	var names []string
	for _, kind := range slices.Sorted(maps.Keys(g.running)) {
		if g.running[kind] > 0 {
			names = append(names, string(kind))
		}
	}
	return strings.Join(names, ", ")
}

func (g *callGate) enter(kind callKind) (isAdmitted bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isClosed || slices.Contains(g.refused, kind) {
		return false
	}
	if g.running == nil {
		g.running = map[callKind]int{}
	}
	g.running[kind]++
	g.calls.Add(1)
	return true
}

func (g *callGate) leave(kind callKind) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running[kind]--
	g.calls.Done()
}
