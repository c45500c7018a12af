package config

import (
	"crypto/x509"
	"net/netip"
	"slices"

	"orthanc-oauth/internal/netx/netutil"
)

// Gossip says how to take part in a cluster.
type Gossip struct {
	Name          string
	BindAddr      string // an IP address
	BindPort      int    // 0 for any
	AdvertiseAddr string // "" for what is found out
	AdvertisePort int    // 0 for the bound one
	Peers         []string
	Secrets       KeyRing // empty only on loopback or with AllowInsecure
	ClusterName   string
	Profile       string // "lan", "wan" or "local"
	Replicas      int
	AllowedCIDRs  []netip.Prefix
	TLS           PeerTLS // empty for the derived CA
}

// PeerTLS is an operator's PKI for a cluster, with the fields of cluster.PKI.
type PeerTLS struct {
	CAFile   string
	CertFile string
	KeyFile  string
	PeerName string // DNS name or pattern that every instance's certificate carries; empty only with AllowInsecure
}

func readGossip(c *checker, e element) (g Gossip) {
	e.decode(&g)
	g.Secrets = readRing(c, e)
	g.AllowedCIDRs = readPrefixes(c, e.at.at("AllowedCIDRs"), texts(e.take("AllowedCIDRs")))
	checkIP(c, e.at.at("BindAddr"), g.BindAddr)
	if g.AdvertiseAddr != "" {
		checkIP(c, e.at.at("AdvertiseAddr"), g.AdvertiseAddr)
	}
	checkPeers(c, e.at.at("Peers"), g.Peers)
	if pki := e.part("TLS"); pki.object != nil {
		g.TLS = readPKI(c, pki)
	}
	g.checkSafety(c, e.at)
	return g
}

func readRing(c *checker, e element) (ring KeyRing) {
	if c.count(e, "SecretKey", "SecretKeyFile", "SecretKeys") != 1 {
		return ring
	}
	for i, key := range texts(e.take("SecretKeys")) {
		ring.refs = append(ring.refs, c.load(SecretRef{at: e.at.at("SecretKeys").item(i), inline: NewSecret(key)}))
	}
	if len(ring.refs) == 0 {
		ring.refs = append(ring.refs, c.secret(e, "SecretKey"))
	}
	for _, ref := range ring.refs {
		if ref.IsSet() { // else it has been reported
			c.loaded(KeyRing{[]SecretRef{ref}}.Load())
		}
	}
	return ring
}

func readPrefixes(c *checker, at place, texts []string) (prefixes []netip.Prefix) {
	for i, text := range texts {
		prefix, err := netip.ParsePrefix(text)
		if err != nil {
			c.invalid(at.item(i), brief(text), "a prefix like 10.0.0.0/8")
			continue
		}
		prefixes = append(prefixes, prefix.Masked())
	}
	return prefixes
}

func checkIP(c *checker, at place, addr string) {
	if _, err := netip.ParseAddr(addr); c.require(at, addr) && err != nil {
		c.invalid(at, brief(addr), "an IP address")
	}
}

func checkPeers(c *checker, at place, peers []string) {
	for i, peer := range peers {
		host, ok := splitAddr(peer)
		switch {
		case ok && netutil.IsService(host):
			c.invalid(at.item(i), brief(peer), "a service without a port: its DNS records name that")
		case !isHost(peer) && (!ok || host == ""):
			c.invalid(at.item(i), brief(peer), "host, host:port or [v6]:port")
		}
	}
	if len(peers) == 0 {
		c.warn(at, "is empty: this instance shares nothing until another one names it as a peer")
	}
}

func readPKI(c *checker, e element) (pki PeerTLS) {
	e.decode(&pki)
	if pki.CAFile == "" || pki.CertFile == "" || pki.KeyFile == "" {
		c.refuse(e.at, MissingKey, "needs all of CAFile, CertFile and KeyFile; one is missing or empty")
		return pki
	}
	pki.CAFile = c.caFile(e.at.at("CAFile"), pki.CAFile)
	own := c.keyPair(e.at, &pki.CertFile, &pki.KeyFile)
	pki.checkName(c, e.at, own)
	return pki
}

// checkName refuses a PKI whose every certificate would do: a hospital's CA has
// signed one for each workstation. The secret keeps those out as well, but one
// lock on this door is not what was asked for by whoever sets up a PKI.
func (p PeerTLS) checkName(c *checker, at place, own *x509.Certificate) {
	const what = "every certificate of that CA may be an instance's"
	matches := func(name string) bool { return netutil.Match(p.PeerName, name) }
	switch name := at.at("PeerName"); {
	case p.PeerName == "" && c.insecure:
		c.degrade(at, "no PeerName: "+what)
	case p.PeerName == "":
		c.refuse(name, MissingKey,
			"is missing, so %s; set the DNS name that all instances' certificates carry, or *. and the domain of their names", what)
	case !netutil.IsPattern(p.PeerName):
		c.invalid(name, brief(p.PeerName), "a DNS name, or *. and a domain")
	case own != nil && !slices.ContainsFunc(own.DNSNames, matches): // all others would refuse it
		c.refuse(at.at("CertFile"), InvalidValue, "certificate %q does not carry the DNS name %q that PeerName demands; issue it with that name", p.CertFile, p.PeerName)
	}
}

// checkSafety refuses a cluster that anybody could join.
func (g Gossip) checkSafety(c *checker, at place) {
	switch {
	case g.Secrets.IsSet(), netutil.IsLoopback(g.BindAddr):
	case c.insecure:
		c.degrade(at, "gossip beyond loopback without a key: whoever reaches the port can join")
	default:
		c.refuse(at.at("SecretKey"), MissingKey,
			"is missing, and BindAddr %q is not loopback; make one with: orthanc-oauth keygen", g.BindAddr)
	}
}
