package cluster

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/internal/testkit/waitfor"
	"orthanc-oauth/internal/testkit/wintext"
)

// testCA is an operator's own CA.
type testCA struct {
	t    *testing.T
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	file string
}

func newTestCA(t *testing.T) *testCA {
	t.Helper()
	a := &testCA{t: t, file: filepath.Join(t.TempDir(), "ca.pem")}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "hospital CA"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(1000 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	a.cert, a.key = a.issue(template, template, nil, a.file, "")
	return a
}

func (c *testCA) issue(template, parent *x509.Certificate, signer *ecdsa.PrivateKey, certFile, keyFile string) (*x509.Certificate, *ecdsa.PrivateKey) {
	c.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		c.t.Fatal(err)
	}
	if signer == nil {
		signer = key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, &key.PublicKey, signer)
	if err != nil {
		c.t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		c.t.Fatal(err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		c.t.Fatal(err)
	}
	err = os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600)
	if keyFile != "" {
		err = errors.Join(err, os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}), 0o600))
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return cert, key
}

// issueNodeCert issues a node certificate that is valid for the given duration.
func (c *testCA) issueNodeCert(valid time.Duration) *PKI {
	c.t.Helper()
	dir := c.t.TempDir()
	p := &PKI{
		CAFile: c.file, CertFile: filepath.Join(dir, "node.pem"), KeyFile: filepath.Join(dir, "node.key"),
		PeerName: "orthanc-oauth.hospital.example",
	}
	c.renew(p, valid, p.PeerName)
	return p
}

func (c *testCA) renew(p *PKI, valid time.Duration, names ...string) {
	c.t.Helper()
	c.issue(&x509.Certificate{
		DNSNames:     names,
		SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: "pacs"},
		NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(valid),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, c.cert, c.key, p.CertFile, p.KeyFile)
}

func TestPKI_OperatorsCertificatesReplaceTheDerivedOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		ca, shared := newTestCA(t), (*PKI)(nil)
		shared = ca.issueNodeCert(time.Hour) // Instances must be distinguished even if they share a certificate.
		nodes := fleet.startNodes(3, func(c *Config) { c.PKI = shared })
		defer fleet.closeAll()
		derived := fleet.startNode(3)
		foreign := fleet.startNode(4, func(c *Config) { c.PKI = newTestCA(t).issueNodeCert(time.Hour) })
		waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(3, nodes...) })
		for i, from := range nodes {
			if err := postAndCheck(t.Context(), from, nodes[(i+1)%3], "x"); err != nil {
				t.Error(err)
			}
		}
		stale := nodes[1].Self()
		stale.ID = newID()
		if err := nodes[0].Ping(t.Context(), stale); err == nil {
			t.Error("another instance answered")
		}
		time.Sleep(time.Minute)
		// These two nodes encrypt packets with the same secret, so gossip may mention them, but no
		// connection with them succeeds.
		for c, wrong := range map[*Cluster]error{derived: errWrongKey, foreign: errCertificate} {
			if err := postAndCheck(t.Context(), c, nodes[0], "x"); !errors.Is(err, wrong) {
				t.Errorf("%s: %v", c.Self().Name, err)
			}
			if c.hasJoined() {
				t.Errorf("%s joined", c.Self().Name)
			}
		}
	})
}

func TestPKI_KeepsRealTimeAndReadsRenewedFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		ca := newTestCA(t)
		pki := ca.issueNodeCert(10 * time.Minute)
		nodes := fleet.startNodes(2, func(c *Config) { c.PKI = pki })
		defer fleet.closeAll()
		waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(2, nodes...) })
		time.Sleep(11 * time.Minute)
		nodes[0].client.Load().CloseIdleConnections()
		if err := postAndCheck(t.Context(), nodes[0], nodes[1], "x"); !errors.Is(err, errCertificate) {
			t.Errorf("with an expired certificate: %v", err)
		}
		ca.renew(pki, time.Hour, pki.PeerName)
		for _, c := range nodes {
			if err := c.SetSecrets([][]byte{testSecret(1)}); err != nil {
				t.Fatal(err)
			}
		}
		if err := postAndCheck(t.Context(), nodes[0], nodes[1], "x"); err != nil {
			t.Error(err)
		}
	})
}

// With an operator's PKI, the certificate does not show a node that it has dialled itself.
func TestPKI_ReachingItselfDoesNotCountAsJoined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		pki := newTestCA(t).issueNodeCert(time.Hour)
		c := fleet.startNode(0, func(c *Config) { c.PKI, c.AdvertiseAddr, c.BindAddr = pki, "192.0.2.1", "10.0.0.77" })
		defer fleet.closeAll()
		time.Sleep(time.Minute)
		if c.hasJoined() || c.exchanged.Load() {
			t.Error("joined itself")
		}
	})
}

func TestPKI_RotationOfRingAndCertificatesLosesNoRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		ca := newTestCA(t)
		var files []*PKI
		nodes := fleet.startNodes(3, func(c *Config) {
			c.PKI, c.Handler = ca.issueNodeCert(time.Hour), sometimesSlowHandler()
			files = append(files, c.PKI)
		})
		defer fleet.closeAll()
		waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(3, nodes...) })
		stop := startRequestLoad(t, nodes)
		rotateSecrets(t, nodes)
		for i, c := range nodes {
			ca.renew(files[i], 2*time.Hour, files[i].PeerName)
			if err := c.SetSecrets([][]byte{testSecret(2)}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Second)
		}
		if n := stop(); n < 500 {
			t.Fatalf("only %d requests", n)
		}
		if err := checkMemberCount(3, nodes...); err != nil {
			t.Error(err)
		}
		late := fleet.startNode(3, func(c *Config) { c.PKI, c.Secrets = files[0], [][]byte{testSecret(1)} })
		time.Sleep(time.Minute)
		if err := errors.Join(checkMemberCount(3, nodes...), checkMemberCount(1, late)); err != nil {
			t.Error(err)
		}
	})
}

func TestPKI_CertificateCarriesTheNameDemanded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		ca := newTestCA(t)
		var log logtest.Buffer
		good := ca.issueNodeCert(time.Hour)
		c := fleet.startNode(0, func(c *Config) { c.PKI, c.Log = good, log.Logger(slog.LevelInfo) })
		defer fleet.closeAll()
		// A node that does not require a peer name may present a certificate without one.
		for i, names := range [][]string{nil, {"pacs.hospital.example"}, {"*.hospital.example"}, {good.PeerName, "pacs.hospital.example"}} {
			other := *ca.issueNodeCert(time.Hour)
			other.PeerName = ""
			ca.renew(&other, time.Hour, names...)
			node := fleet.startNode(1+i, func(c *Config) { c.PKI, c.AllowInsecure, c.Peers = &other, true, nodeIPs(0, 1) })
			time.Sleep(30 * time.Second)
			taken := len(names) == 2
			if node.hasJoined() != taken {
				t.Errorf("with %q: joined %v", names, node.hasJoined())
			}
			if err := postAndCheck(t.Context(), c, node, "x"); (err == nil) != taken {
				t.Errorf("asked with %q: %v", names, err)
			}
			_ = node.Close(t.Context())
		}
		s := c.Status().Refused
		if s["refused server certificate"] == 0 || s["refused client certificate"] == 0 || s["refused server key"] > 0 {
			t.Errorf("counted %v", s)
		}
		if n := log.CountLines("rejected the other's certificate"); n != 2 || log.CountLines("PeerName requires") < 2 {
			t.Errorf("%d lines:\n%s", n, log.String())
		}
	})
}

func TestPKI_NewAndSetSecretsRequireThePeerName(t *testing.T) {
	ca := newTestCA(t)
	for name, tt := range map[string]struct {
		demanded string
		carried  []string
		wrong    error
	}{
		"no PeerName configured":      {"", nil, errNoPeerName},
		"an address":                  {"10.0.0.1", []string{"10.0.0.1"}, errAny},
		"a pattern":                   {"*.pacs.example", []string{"One.Pacs.Example"}, nil},
		"too deep":                    {"*.pacs.example", []string{"a.one.pacs.example"}, errCertificate},
		"wildcard in the certificate": {"one.pacs.example", []string{"*.pacs.example"}, errCertificate},
		"another name":                {"one.pacs.example", []string{"two.pacs.example"}, errCertificate},
		"no name":                     {"one.pacs.example", nil, errCertificate},
		"one of several":              {"one.pacs.example", []string{"two.pacs.example", "one.pacs.example"}, nil},
		"a URL":                       {"https://one.pacs.example", []string{"one.pacs.example"}, errAny},
		"star inside a label":         {"*pacs.example", []string{"1pacs.example"}, errAny},
	} {
		t.Run(name, func(t *testing.T) {
			pki := ca.issueNodeCert(time.Hour)
			pki.PeerName = tt.demanded
			ca.renew(pki, time.Hour, tt.carried...)
			c, err := New(Config{BindAddr: "127.0.0.1", AnyPort: true, MAC: noCredentials, Secrets: [][]byte{testSecret(1)}, PKI: pki})
			if tt.wrong != nil {
				if err == nil || !errors.Is(tt.wrong, errAny) && !errors.Is(err, tt.wrong) {
					t.Fatalf("error %v, want %v", err, tt.wrong)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = c.Close(t.Context()) }()
			before := c.transport.keyring.Load()
			ca.renew(pki, time.Hour, "renewed.without.the.name")
			if err := c.SetSecrets([][]byte{testSecret(1)}); !errors.Is(err, errCertificate) || c.transport.keyring.Load() != before {
				t.Fatalf("a renewed certificate without the name: %v", err)
			}
		})
	}
}

var errAny = errors.New("any error")

// A restarted node has the address of the old instance, and perhaps its certificate.
func TestPKI_DialChecksWhichInstanceAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		pki := newTestCA(t).issueNodeCert(time.Hour)
		nodes := fleet.startNodes(2, func(c *Config) { c.PKI = pki })
		defer fleet.closeAll()
		to := nodes[1].Self()
		for want, wrong := range map[string]error{to.ID: nil, "": nil, newID(): errOtherInstance} {
			c, _, err := nodes[0].transport.dial(t.Context(), to.Addr, alpnHTTP, want)
			if !errors.Is(err, wrong) {
				t.Errorf("want %q: %v", want, err)
			}
			if err == nil {
				_ = c.Close()
			}
		}
		if _, _, err := nodes[0].transport.dial(t.Context(), nodes[0].Addr(), alpnGossip, ""); !errors.Is(err, errSelf) {
			t.Errorf("dialling oneself: %v", err)
		}
	})
}

func TestPKI_ReadsFilesSavedOnWindows(t *testing.T) {
	wintext.ForEachEncoding(t, func(t *testing.T, encode wintext.Encoder) {
		pki := newTestCA(t).issueNodeCert(time.Hour)
		encode.Rewrite(t, pki.CAFile, pki.CertFile, pki.KeyFile)
		if err := (&keyring{roots: x509.NewCertPool()}).loadPKI(pki); err != nil {
			t.Error(err)
		}
	})
}
