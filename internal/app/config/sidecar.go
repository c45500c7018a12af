package config

import (
	"strings"
	"time"

	"orthanc-oauth/internal/netx/netutil"
)

// Sidecar holds the settings that only "orthanc-oauth serve" uses.
type Sidecar struct {
	Listen      string    // host:port of the data path
	ListenTLS   TLSFiles  // for both addresses; zero for plain HTTP
	Hosts       []string  // additional host names that both listeners accept, in lower case
	Users       SecretRef // the data path's users file, in the format of httpauth.Users
	AdminListen string    // host:port of the admin routes
	AdminToken  SecretRef
	StopTimeout time.Duration `key:"StopTimeoutSeconds"` // the time from SIGTERM until the supervisor kills the process
}

// TLSFiles names the PEM files of a server's certificate and key.
type TLSFiles struct{ CertFile, KeyFile string }

// IsSet reports whether the files are configured.
func (t TLSFiles) IsSet() bool { return t != TLSFiles{} }

// readSidecar reads the sidecar's keys from the section. The credential files have no default and
// are required, because without them every local user could access patient data.
func readSidecar(c *checker, section jsonObject) (s Sidecar) {
	section.decode(&s)
	normalizeHosts(c, section.path.child("Hosts"), s.Hosts)
	s.Users = readRequiredFile(c, section, "UsersFile", maxUsersFileBytes, "that lists the users who may send DICOMweb requests (create each line with \"orthanc-oauth hash-password NAME\")")
	s.AdminToken = readRequiredFile(c, section, "AdminTokenFile", maxSecretBytes, "that contains the bearer token for the admin routes")
	c.warnHiddenWhitespace(s.AdminToken)
	files := section.takeObject("ListenTLS")
	files.decode(&s.ListenTLS)
	c.loadKeyPair(files.path, &s.ListenTLS.CertFile, &s.ListenTLS.KeyFile)
	checkListener(c, section.path.child("Listen"), s.Listen, s.ListenTLS.IsSet())
	checkListener(c, section.path.child("AdminListen"), s.AdminListen, s.ListenTLS.IsSet())
	if s.AdminListen == s.Listen && !strings.HasSuffix(s.Listen, ":0") {
		c.addError(section.path.child("AdminListen"), InvalidValue, "found %q, which Listen already uses; choose a different port", s.AdminListen)
	}
	return s
}

// maxUsersFileBytes leaves room for ten thousand hashed passwords.
const maxUsersFileBytes = 2 << 20

func readRequiredFile(c *checker, e jsonObject, key string, limit int64, contents string) SecretRef {
	at := e.path.child(key)
	name, given := e.takeString(key)
	if !given {
		c.addError(at, MissingKey, "is missing; set it to the path of a file %s", contents)
		return SecretRef{at: at}
	}
	return c.secretFileRef(at, name, limit)
}

// checkListener validates a listen address. It refuses an address at which credentials would cross
// the network unencrypted, unless AllowInsecure is set.
func checkListener(c *checker, at keyPath, addr string, tls bool) {
	host, ok := hostOfAddr(addr)
	switch {
	case !ok:
		c.addInvalidValue(at, quoteTruncated(addr), "host:port")
	case tls || netutil.IsLoopback(host):
	case c.allowInsecure:
		c.warnUnsafe(at, "other machines can connect without TLS, so credentials are sent unencrypted; set ListenTLS")
	default:
		c.addError(at, InvalidValue, "other machines can reach %q, so TLS is required; set ListenTLS, or set AllowInsecure to accept the risk", addr)
	}
}

// normalizeHosts validates host names and normalizes them in place for comparison. Wildcards are not
// allowed, because they would let a web page on any domain reach the sidecar through DNS rebinding.
func normalizeHosts(c *checker, at keyPath, names []string) {
	for i, name := range names {
		if c.requireNonEmpty(at.item(i), name) && !isHost(name) {
			c.addInvalidValue(at.item(i), quoteTruncated(name), "a host name without a port or a wildcard")
		}
		names[i] = strings.ToLower(strings.TrimSuffix(name, "."))
	}
}
