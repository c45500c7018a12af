package config

import (
	"crypto/x509"
	"net/netip"
	"slices"

	"orthanc-oauth/internal/netx/netutil"
)

// Gossip holds the settings for joining a gossip cluster.
type Gossip struct {
	Name          string
	BindAddr      string // an IP address
	BindPort      int    // 0 for any free port
	AdvertiseAddr string // "" to detect the address
	AdvertisePort int    // 0 for the bound port
	Peers         []string
	Secrets       KeyRing // empty only on loopback or with AllowInsecure
	ClusterName   string
	Profile       string // "lan", "wan" or "local"
	Replicas      int
	AllowedCIDRs  []netip.Prefix
	TLS           PeerTLS // zero to use the CA that is derived from the gossip secret
}

// PeerTLS holds the files of an operator's own PKI for a cluster. Its fields mirror cluster.PKI.
type PeerTLS struct {
	CAFile   string
	CertFile string
	KeyFile  string
	PeerName string // DNS name or pattern that every instance's certificate carries; empty only with AllowInsecure
}

func readGossip(c *checker, e jsonObject) (g Gossip) {
	e.decode(&g)
	g.Secrets = readKeyRing(c, e)
	g.AllowedCIDRs = readPrefixes(c, e.path.child("AllowedCIDRs"), stringsOf(e.take("AllowedCIDRs")))
	checkIP(c, e.path.child("BindAddr"), g.BindAddr)
	if g.AdvertiseAddr != "" {
		checkIP(c, e.path.child("AdvertiseAddr"), g.AdvertiseAddr)
	}
	checkPeers(c, e.path.child("Peers"), g.Peers)
	if pki := e.takeObject("TLS"); pki.values != nil {
		g.TLS = readPKI(c, pki)
	}
	g.checkSafety(c, e.path)
	return g
}

func readKeyRing(c *checker, e jsonObject) (ring KeyRing) {
	if c.countExclusiveKeys(e, "SecretKey", "SecretKeyFile", "SecretKeys") != 1 {
		return ring
	}
	for i, key := range stringsOf(e.take("SecretKeys")) {
		ring.refs = append(ring.refs, c.checkSecretLoads(SecretRef{at: e.path.child("SecretKeys").item(i), inline: NewSecret(key)}))
	}
	if len(ring.refs) == 0 {
		ring.refs = append(ring.refs, c.readSecretRef(e, "SecretKey"))
	}
	for _, ref := range ring.refs {
		if ref.IsSet() { // otherwise an error has already been recorded
			c.reportLoadError(KeyRing{[]SecretRef{ref}}.Load())
		}
	}
	return ring
}

func readPrefixes(c *checker, at keyPath, texts []string) (prefixes []netip.Prefix) {
	for i, text := range texts {
		prefix, err := netip.ParsePrefix(text)
		if err != nil {
			c.addInvalidValue(at.item(i), quoteTruncated(text), "a prefix like 10.0.0.0/8")
			continue
		}
		prefixes = append(prefixes, prefix.Masked())
	}
	return prefixes
}

func checkIP(c *checker, at keyPath, addr string) {
	if _, err := netip.ParseAddr(addr); c.requireNonEmpty(at, addr) && err != nil {
		c.addInvalidValue(at, quoteTruncated(addr), "an IP address")
	}
}

func checkPeers(c *checker, at keyPath, peers []string) {
	for i, peer := range peers {
		host, ok := splitAddr(peer)
		switch {
		case ok && netutil.IsSRVName(host):
			c.addInvalidValue(at.item(i), quoteTruncated(peer), "a service without a port: its DNS records name that")
		case !isHost(peer) && (!ok || host == ""):
			c.addInvalidValue(at.item(i), quoteTruncated(peer), "host, host:port or [v6]:port")
		}
	}
	if len(peers) == 0 {
		c.warn(at, "is empty: this instance shares nothing until another one names it as a peer")
	}
}

func readPKI(c *checker, e jsonObject) (pki PeerTLS) {
	e.decode(&pki)
	if pki.CAFile == "" || pki.CertFile == "" || pki.KeyFile == "" {
		c.addError(e.path, MissingKey, "needs all of CAFile, CertFile and KeyFile; one is missing or empty")
		return pki
	}
	pki.CAFile = c.resolveCAFile(e.path.child("CAFile"), pki.CAFile)
	ownCert := c.loadKeyPair(e.path, &pki.CertFile, &pki.KeyFile)
	pki.checkPeerName(c, e.path, ownCert)
	return pki
}

// checkPeerName requires a PeerName that this instance's own certificate matches. Without PeerName,
// every certificate of the CA would be accepted, and a hospital's CA has signed one for each
// workstation. The gossip secret still keeps those machines out, but an operator who sets up a PKI
// expects it to be a second, independent barrier.
func (p PeerTLS) checkPeerName(c *checker, at keyPath, ownCert *x509.Certificate) {
	const risk = "every certificate of that CA may be an instance's"
	matches := func(name string) bool { return netutil.MatchCertName(p.PeerName, name) }
	switch name := at.child("PeerName"); {
	case p.PeerName == "" && c.allowInsecure:
		c.warnDegraded(at, "no PeerName: "+risk)
	case p.PeerName == "":
		c.addError(name, MissingKey,
			"is missing, so %s; set the DNS name that all instances' certificates carry, or *. and the domain of their names", risk)
	case !netutil.IsCertNamePattern(p.PeerName):
		c.addInvalidValue(name, quoteTruncated(p.PeerName), "a DNS name, or *. and a domain")
	case ownCert != nil && !slices.ContainsFunc(ownCert.DNSNames, matches): // every peer would refuse this certificate
		c.addError(at.child("CertFile"), InvalidValue, "certificate %q does not carry the DNS name %q that PeerName demands; issue it with that name", p.CertFile, p.PeerName)
	}
}

// checkSafety refuses a cluster that listens beyond loopback without a secret, because anybody
// could join it. AllowInsecure turns the error into a warning.
func (g Gossip) checkSafety(c *checker, at keyPath) {
	switch {
	case g.Secrets.IsSet(), netutil.IsLoopback(g.BindAddr):
	case c.allowInsecure:
		c.warnDegraded(at, "gossip beyond loopback without a key: whoever reaches the port can join")
	default:
		c.addError(at.child("SecretKey"), MissingKey,
			"is missing, and BindAddr %q is not loopback; make one with: orthanc-oauth keygen", g.BindAddr)
	}
}
