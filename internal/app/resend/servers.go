package resend

import (
	"crypto/sha256"
	"encoding/hex"
	"net/url"
	"slices"
	"strings"
	"time"
)

// Server is a configured OAuth server.
type Server struct {
	Name    string
	URL     string
	Aliases []string // Orthanc also knows the server under these names.
	Forward bool     // Package forward sends it every new image, and it is always resent to automatically.
}

// Hash identifies the server's name together with its URL; see destination.
func (s Server) Hash() string { return newDestination(s.Name, s.URL).Hash }

// destination identifies the archive that instances were meant for. A server that gets another
// name or Url is another destination, so its backlog is not sent there without a decision.
type destination struct {
	Hash   string `json:"hash"`
	Server string `json:"server,omitempty"` // Server and URL are empty if only a label is known.
	URL    string `json:"url,omitempty"`
}

// destinationHashBytes keeps a label within Orthanc's limit of 64 characters.
const destinationHashBytes = 8

// newDestination ignores differences in the spelling of an address.
func newDestination(server, address string) destination {
	if parsed, err := url.Parse(address); err == nil {
		parsed.Host = strings.ToLower(parsed.Host)
		address = strings.TrimRight(parsed.String(), "/")
	}
	sum := sha256.Sum256([]byte(server + "\n" + address))
	return destination{Hash: hex.EncodeToString(sum[:destinationHashBytes]), Server: server, URL: address}
}

// serverSet is the configuration of the servers from some time on.
type serverSet struct {
	since    time.Time
	byName   map[string]destination // It includes the aliases.
	byHash   map[string]destination
	forwards map[string]bool // It holds the hashes of the servers with Forward.
}

// maxServerSets bounds the configurations that are remembered for jobs that predate a reload.
const maxServerSets = 16

// SetServers replaces the configured servers. It must be called before Start and after each reload.
func (e *Engine) SetServers(servers []Server) {
	set := serverSet{since: time.Now(), byName: map[string]destination{}, byHash: map[string]destination{}, forwards: map[string]bool{}}
	for _, server := range servers {
		to := newDestination(server.Name, server.URL)
		set.byHash[to.Hash] = to
		if server.Forward {
			set.forwards[to.Hash] = true
		}
		for _, name := range append([]string{server.Name}, server.Aliases...) {
			set.byName[name] = to
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.serverSets = append(e.serverSets, set)
	if len(e.serverSets) > maxServerSets {
		e.serverSets = slices.Delete(e.serverSets, 0, 1)
	}
	e.servers = set
}

// SetAutomatic changes Config.Automatic, after a reload.
func (e *Engine) SetAutomatic(automatic bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.automatic = automatic
}

// isAutomaticLocked reports whether the waiting instances of a destination are sent without a request.
func (s *state) isAutomaticLocked(hash string) bool { return s.automatic || s.servers.forwards[hash] }

func (s serverSet) allForward() bool { return len(s.forwards) > 0 && len(s.forwards) == len(s.byHash) }

// IsConfigured reports whether a name belongs to one of the servers.
func (e *Engine) IsConfigured(name string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	_, found := e.servers.byName[name]
	return found
}

// destinationAtLocked returns the archive that a name stood for when a job was submitted.
func (s *state) destinationAtLocked(name string, submittedAt time.Time) (destination, bool) {
	for _, set := range slices.Backward(s.serverSets) {
		if to, found := set.byName[name]; found && !set.since.After(submittedAt) {
			return to, true
		}
	}
	to, found := s.servers.byName[name]
	return to, found
}

func (s serverSet) has(to destination) bool {
	_, found := s.byHash[to.Hash]
	return found
}

// isNameOf reports whether a name or alias stands for the server of a destination. The empty name
// stands for all servers.
func (s serverSet) isNameOf(name string, to destination) bool {
	alias, isConfigured := s.byName[name]
	return name == "" || name == to.Server || isConfigured && alias.Server == to.Server
}

// successorOf returns the configured server that has the name of a destination. A server with
// another name is never chosen: even at the same Url, it may stand for another tenant.
func (s serverSet) successorOf(old destination) (destination, bool) {
	if to, found := s.byHash[old.Hash]; found {
		return to, true
	}
	to, found := s.byName[old.Server]
	return to, found
}
