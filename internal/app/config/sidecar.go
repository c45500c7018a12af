package config

import (
	"strings"
	"time"

	"orthanc-oauth/internal/netx/netutil"
)

// Sidecar is what orthanc-oauth serve needs beyond the plugin.
type Sidecar struct {
	Listen      string    // host:port of the data path
	ListenTLS   TLSFiles  // of both addresses; empty for plain HTTP
	Hosts       []string  // further names that both answer to, in lower case
	Users       SecretRef // the data path's credentials, as httpauth.Users reads them
	AdminListen string    // host:port of the admin routes
	AdminToken  SecretRef
	StopTimeout time.Duration `key:"StopTimeoutSeconds"` // from SIGTERM until the supervisor kills it
}

// TLSFiles are the PEM files with which a server presents itself.
type TLSFiles struct{ CertFile, KeyFile string }

// IsSet reports whether they are configured.
func (t TLSFiles) IsSet() bool { return t != TLSFiles{} }

// readSidecar reads the sidecar's keys of the section: without credentials it would
// lend patient data to every local user, so there is no default for them.
func readSidecar(c *checker, section element) (s Sidecar) {
	section.decode(&s)
	checkHosts(c, section.at.at("Hosts"), s.Hosts)
	s.Users = requiredFile(c, section, "UsersFile", maxUsersFile, "with the credentials of the data path (orthanc-oauth hash-password)")
	s.AdminToken = requiredFile(c, section, "AdminTokenFile", maxSecret, "with the bearer token of the admin routes")
	c.warnEdges(s.AdminToken)
	files := section.part("ListenTLS")
	files.decode(&s.ListenTLS)
	c.keyPair(files.at, &s.ListenTLS.CertFile, &s.ListenTLS.KeyFile)
	checkListener(c, section.at.at("Listen"), s.Listen, s.ListenTLS.IsSet())
	checkListener(c, section.at.at("AdminListen"), s.AdminListen, s.ListenTLS.IsSet())
	if s.AdminListen == s.Listen && !strings.HasSuffix(s.Listen, ":0") {
		c.refuse(section.at.at("AdminListen"), InvalidValue, "found %q, which is taken by Listen", s.AdminListen)
	}
	return s
}

// maxUsersFile has room for ten thousand hashed passwords.
const maxUsersFile = 2 << 20

func requiredFile(c *checker, e element, key string, limit int64, what string) SecretRef {
	at := e.at.at(key)
	name, given := e.text(key)
	if !given {
		c.refuse(at, MissingKey, "is missing; it is the path of a file %s", what)
		return SecretRef{at: at}
	}
	return c.secretFile(at, name, limit)
}

// checkListener refuses an address where credentials would travel readably.
func checkListener(c *checker, at place, addr string, tls bool) {
	host, ok := splitAddr(addr)
	switch {
	case !ok:
		c.invalid(at, brief(addr), "host:port")
	case tls || netutil.IsLoopback(host):
	case c.insecure:
		c.degrade(at, "listens beyond loopback without TLS: credentials travel in the clear")
	default:
		c.refuse(at, InvalidValue, "found %q, which is not loopback; set ListenTLS, or AllowInsecure", addr)
	}
}

// checkHosts brings names into the form in which they are compared. There is no
// wildcard: a page of any name could then have itself pointed here.
func checkHosts(c *checker, at place, names []string) {
	for i, name := range names {
		if c.require(at.item(i), name) && !isHost(name) {
			c.invalid(at.item(i), brief(name), "a host name without port and wildcard")
		}
		names[i] = strings.ToLower(strings.TrimSuffix(name, "."))
	}
}
