package archives

import (
	"crypto/sha256"
	"encoding/hex"
	"iter"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/delivery/resend/journal"
)

// Server is a configured OAuth server.
type Server struct {
	Name    string
	URL     string
	Aliases []string // Orthanc also knows the server under these names.
	Forward bool     // Package forward sends it every new image, and it is always resent to automatically.
}

// Hash identifies the server's name together with its URL; see Destination.
func (s Server) Hash() string { return NewDestination(s.Name, s.URL).Hash }

// Destination identifies the archive that instances were meant for. A server that gets another
// name or Url is another destination, so its backlog is not sent there without a decision.
type Destination struct {
	Hash   string `json:"hash"`
	Server string `json:"server,omitempty"` // Server and URL are empty if only a label is known.
	URL    string `json:"url,omitempty"`
}

// destinationHashBytes keeps a label within Orthanc's limit of 64 characters.
const destinationHashBytes = 8

// NewDestination ignores differences in the spelling of an address.
func NewDestination(server, address string) Destination {
	if parsed, err := url.Parse(address); err == nil {
		parsed.Host = strings.ToLower(parsed.Host)
		address = strings.TrimRight(parsed.String(), "/")
	}
	sum := sha256.Sum256([]byte(server + "\n" + address))
	return Destination{Hash: hex.EncodeToString(sum[:destinationHashBytes]), Server: server, URL: address}
}

// serverSet is the configuration of the servers from some time on.
type serverSet struct {
	since     time.Time
	byName    map[string]Destination // It includes the aliases.
	byHash    map[string]Destination
	forwarded map[string]bool // It holds the hashes of the servers with Forward.
}

// maxServerSets bounds the configurations that are remembered for jobs that predate a reload.
const maxServerSets = 16

// Registry holds the configured servers, and what is known about the archive of each destination.
type Registry struct {
	serverSet
	history   []serverSet // oldest first
	automatic bool
	journal   *journal.Journal
	archives  map[string]*Archive
}

// NewRegistry returns a registry without servers.
func NewRegistry(j *journal.Journal, automatic bool) *Registry {
	return &Registry{journal: j, automatic: automatic, archives: map[string]*Archive{}}
}

// Set replaces the configured servers.
func (r *Registry) Set(since time.Time, servers []Server) {
	set := serverSet{since: since, byName: map[string]Destination{}, byHash: map[string]Destination{}, forwarded: map[string]bool{}}
	for _, server := range servers {
		to := NewDestination(server.Name, server.URL)
		set.byHash[to.Hash] = to
		if server.Forward {
			set.forwarded[to.Hash] = true
		}
		for _, name := range append([]string{server.Name}, server.Aliases...) {
			set.byName[name] = to
		}
	}
	r.history = append(r.history, set)
	if len(r.history) > maxServerSets {
		r.history = slices.Delete(r.history, 0, 1)
	}
	r.serverSet = set
}

// IsAutomatic reports whether the waiting instances of a destination are sent without a request.
func (r *Registry) IsAutomatic(hash string) bool { return r.automatic || r.forwarded[hash] }

// DestinationAt returns the archive that a name stood for when a job was submitted.
func (r *Registry) DestinationAt(name string, submittedAt time.Time) (Destination, bool) {
	for _, set := range slices.Backward(r.history) {
		if to, found := set.byName[name]; found && !set.since.After(submittedAt) {
			return to, true
		}
	}
	to, found := r.byName[name]
	return to, found
}

// Has reports whether a destination is configured.
func (r *Registry) Has(to Destination) bool {
	_, found := r.byHash[to.Hash]
	return found
}

// IsNameOf reports whether a name or alias stands for the server of a destination. The empty name
// stands for all servers.
func (r *Registry) IsNameOf(name string, to Destination) bool {
	alias, isConfigured := r.byName[name]
	return name == "" || name == to.Server || isConfigured && alias.Server == to.Server
}

// NamesOf returns the name of a destination's server, followed by its aliases.
func (r *Registry) NamesOf(to Destination) []string {
	names := []string{to.Server}
	for name, configured := range r.byName {
		if configured.Server == to.Server && name != to.Server {
			names = append(names, name)
		}
	}
	return names
}

// SuccessorOf returns the configured server that has the name of a destination. A server with
// another name is never chosen: even at the same Url, it may stand for another tenant.
func (r *Registry) SuccessorOf(old Destination) (Destination, bool) {
	if to, found := r.byHash[old.Hash]; found {
		return to, true
	}
	to, found := r.byName[old.Server]
	return to, found
}

// SetAutomatic changes whether the servers without Forward are resent to without a request.
func (r *Registry) SetAutomatic(automatic bool) { r.automatic = automatic }

// AreAllAutomatic reports whether every server is resent to without a request.
func (r *Registry) AreAllAutomatic() bool {
	return r.automatic || len(r.forwarded) > 0 && len(r.forwarded) == len(r.byHash)
}

// OnlyName returns the name of the server if exactly one is configured, and otherwise "".
func (r *Registry) OnlyName() (name string) {
	if len(r.byHash) == 1 {
		for _, to := range r.byHash {
			name = to.Server
		}
	}
	return name
}

// Forwards reports whether a destination is a configured server with Forward.
func (r *Registry) Forwards(hash string) bool { return r.forwarded[hash] }

// ForwardCount returns the number of servers with Forward.
func (r *Registry) ForwardCount() int { return len(r.forwarded) }

// Count returns the number of configured destinations.
func (r *Registry) Count() int { return len(r.byHash) }

// Named returns the destination that a name or an alias stands for now.
func (r *Registry) Named(name string) (to Destination, found bool) {
	to, found = r.byName[name]
	return to, found
}

// WithHash returns a configured destination, or the zero value.
func (r *Registry) WithHash(hash string) Destination { return r.byHash[hash] }

// All yields the destinations that are configured at the time of the call, by hash. The result needs no lock.
func (r *Registry) All() iter.Seq2[string, Destination] { return maps.All(r.byHash) }
