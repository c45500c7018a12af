package rules

import "sync"

// maxRemembered bounds the studies that are remembered for one server, so that a late series does not count its
// study again. It is about a week of a large hospital, and takes less than 1 MB.
const maxRemembered = 10_000

// Counts says what the rules of a server have done with new studies.
type Counts struct {
	LeftOut int // since the start
	// Unmatched counts the studies that the present Match has left out. It is zero once a study has passed.
	Unmatched int
}

// Registry holds the current rules of the plugin's servers, and counts their effect. It is safe for concurrent
// use. The zero value and nil have no rules.
type Registry struct {
	mu      sync.Mutex
	servers map[string]serverRules // by name
}

type serverRules struct {
	set       Set
	counts    Counts
	hasPassed bool
	counted   map[string]bool // by Orthanc's ID of the study
}

// Put replaces the rules of a server. A server that is removed keeps its last rules, because Forward still has
// to sort its queue.
func (r *Registry) Put(name string, set Set) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.servers == nil {
		r.servers = map[string]serverRules{}
	}
	if old, exists := r.servers[name]; !exists || old.set.Digest() != set.Digest() {
		r.servers[name] = serverRules{set: set, counts: Counts{LeftOut: old.counts.LeftOut}, counted: map[string]bool{}}
	}
}

// Of returns the rules of a server.
func (r *Registry) Of(name string) Set { return r.lookUp(name).set }

// Record counts the verdict on new images of a study.
func (r *Registry) Record(name, study string, verdict Verdict) {
	if r.Of(name).IsEmpty() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	server := r.servers[name]
	switch {
	case !verdict.IsLeftOut():
		server.hasPassed = true
		server.counts.Unmatched = 0
	case !server.counted[study]:
		if len(server.counted) >= maxRemembered {
			clear(server.counted)
		}
		server.counted[study] = true
		server.counts.LeftOut++
		if verdict.IsUnmatched() && !server.hasPassed {
			server.counts.Unmatched++
		}
	}
	r.servers[name] = server
}

// Counts returns what Record has counted for a server.
func (r *Registry) Counts(name string) Counts { return r.lookUp(name).counts }

// lookUp returns the zero value for an unknown server.
func (r *Registry) lookUp(name string) serverRules {
	if r == nil {
		return serverRules{}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.servers[name]
}
