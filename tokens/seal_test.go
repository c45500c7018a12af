package tokens

import (
	"bytes"
	"encoding/hex"
	"errors"
	"net/url"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/backend"
)

func sealerOf(t *testing.T, c Credential) tokenSealer {
	t.Helper()
	s, err := newSealer(c)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// somePayload is a function, because TestMain sets the time zone after variables are initialized.
func somePayload() tokenPayload {
	return tokenPayload{
		token: "tok", scheme: "Bearer", lifetime: time.Hour, jitter: 1500 * time.Millisecond,
		issuedAt: time.Unix(1_790_000_000, 0), assumed: true, repeated: true, usage: "told",
	}
}

// stampOf returns the stamp (version) for sealing v in generation 7.
func stampOf(s tokenSealer, v tokenPayload) backend.Stamp {
	return backend.Stamp{Gen: 7, ID: s.tokenID(v.token)}
}

func TestSeal_OpensToWhatWasSealed(t *testing.T) {
	s := sealerOf(t, testCredential("s"))
	someStamp := stampOf(s, somePayload())
	got, err := s.open(backend.Entry{Stamp: someStamp, Value: s.seal(someStamp, somePayload())})
	if err != nil || got != somePayload() {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestSeal_HidesTheToken(t *testing.T) {
	s := sealerOf(t, testCredential("s"))
	v := somePayload()
	v.token = strings.Repeat("canary", 10)
	someStamp := stampOf(s, v)
	if bytes.Contains(s.seal(someStamp, v), []byte("canary")) {
		t.Error("token in the clear")
	}
	if bytes.Equal(s.seal(someStamp, v), s.seal(someStamp, v)) {
		t.Error("a nonce was used twice")
	}
}

func TestSeal_AuthenticatesEveryByteTheKeyAndTheStamp(t *testing.T) {
	s := sealerOf(t, testCredential("s"))
	someStamp := stampOf(s, somePayload())
	value := s.seal(someStamp, somePayload())
	for i := range value {
		rejected := bytes.Clone(value)
		rejected[i] ^= 1
		if _, err := s.open(backend.Entry{Stamp: someStamp, Value: rejected}); !errors.Is(err, errForeign) {
			t.Errorf("byte %d changed: %v", i, err)
		}
	}
	for n := range value {
		if _, err := s.open(backend.Entry{Stamp: someStamp, Value: value[:n]}); !errors.Is(err, errForeign) {
			t.Errorf("cut to %d bytes: %v", n, err)
		}
	}
	for _, stamp := range []backend.Stamp{{Gen: 8, ID: someStamp.ID}, {Gen: 7, ID: backend.ID{9}}, {}} {
		if _, err := s.open(backend.Entry{Stamp: stamp, Value: value}); !errors.Is(err, errForeign) {
			t.Errorf("under %v: %v", stamp, err)
		}
	}
	encrypted := testCredential("s")
	encrypted.EncryptionKey = []byte("a key of the operator's")
	other := testCredential("s")
	other.Scope = "other" // the same root, another key
	for name, c := range map[string]Credential{"another root": testCredential("x"), "an encryption key": encrypted, "another scope": other} {
		if _, err := sealerOf(t, c).open(backend.Entry{Stamp: someStamp, Value: value}); !errors.Is(err, errForeign) {
			t.Errorf("with %s: %v", name, err)
		}
	}
}

// A value must not open under the ID of another token.
func TestOpen_RefusesAMismatchedTokenID(t *testing.T) {
	s := sealerOf(t, testCredential("s"))
	stamp := backend.Stamp{Gen: 7, ID: backend.ID{9}}
	if _, err := s.open(backend.Entry{Stamp: stamp, Value: s.seal(stamp, somePayload())}); !errors.Is(err, errForeign) {
		t.Errorf("got %v", err)
	}
}

func TestTokenID_DependsOnTokenAndCredential(t *testing.T) {
	s := sealerOf(t, testCredential("s"))
	switch name := s.tokenID("a"); {
	case name != sealerOf(t, testCredential("s")).tokenID("a"):
		t.Error("another process computes a different ID")
	case name == s.tokenID("b"):
		t.Error("two tokens have the same ID")
	case name == sealerOf(t, testCredential("x")).tokenID("a"):
		t.Error("the ID does not depend on the credential")
	}
}

// Only nodes with a key's credential can authenticate messages about it. A key that is not
// configured has no MAC.
func TestMAC_DependsOnCredentialAndFields(t *testing.T) {
	proc := newTestProcess(t, newFakeProvider(time.Hour))
	one := proc.mustSet(SourceConfig{Name: "x", Credential: testCredential("s"), Provider: newFakeProvider(time.Hour)}).Key()
	two := proc.mustSet(SourceConfig{Name: "y", Credential: testCredential("x"), Provider: newFakeProvider(time.Hour)}).Key()
	seen := make(map[string]string)
	for name, mac := range map[string][]byte{
		"one": (backendCredentials{proc.manager}).MAC(one, "a", "b"), "of another key": (backendCredentials{proc.manager}).MAC(two, "a", "b"),
		"of joined fields": (backendCredentials{proc.manager}).MAC(one, "ab"), "of moved bytes": (backendCredentials{proc.manager}).MAC(one, "", "ab"), "of none": (backendCredentials{proc.manager}).MAC(one),
	} {
		if other, dup := seen[string(mac)]; dup || len(mac) != 32 {
			t.Errorf("%s: %x, that of %s", name, mac, other)
		}
		seen[string(mac)] = name
	}
	if mac := (backendCredentials{proc.manager}).MAC(strings.Repeat("0", 64), "a", "b"); mac != nil {
		t.Errorf("of an unknown key: %x", mac)
	}
}

func TestServerID_DependsOnOriginAndCredential(t *testing.T) {
	proc := newTestProcess(t, newFakeProvider(time.Hour))
	serverID := func(url, secret string) backend.Server {
		cfg := SourceConfig{Name: "x", Credential: testCredential(secret), Provider: newFakeProvider(time.Hour), URL: url}
		return proc.mustSet(cfg).cred.Load().serverID
	}
	one := serverID("https://pacs.example/dicom-web", "s")
	for _, url := range []string{"https://pacs.example", "HTTPS://PACS.example:443/other?x#y", "https://user@pacs.example/"} {
		if serverID(url, "s") != one {
			t.Errorf("%s has a different ID", url)
		}
	}
	seen := map[backend.Server]string{one: "the first"}
	for _, url := range []string{"http://pacs.example", "https://pacs.example:8443", "https://www.pacs.example", "https://[::1]", ""} {
		other := serverID(url, "s")
		if same, dup := seen[other]; dup || other == (backend.Server{}) {
			t.Errorf("%q has the same ID as %s", url, same)
		}
		seen[other] = url
	}
	if serverID("https://pacs.example", "x") == one {
		t.Error("the ID does not depend on the credential")
	}
}

func TestOpen_RefusesImpossibleLifetimes(t *testing.T) {
	s := sealerOf(t, testCredential("s"))
	for _, life := range []time.Duration{0, -time.Second, 25 * time.Hour} {
		v := somePayload()
		v.lifetime = life
		someStamp := stampOf(s, v)
		if _, err := s.open(backend.Entry{Stamp: someStamp, Value: s.seal(someStamp, v)}); !errors.Is(err, errForeign) {
			t.Errorf("%v: %v", life, err)
		}
	}
}

func TestIsTooOld(t *testing.T) {
	for _, c := range []struct {
		after time.Duration
		want  bool
	}{
		{0, false},
		{-1000 * time.Hour, false},
		{time.Hour + replaySlack, false},
		{time.Hour + replaySlack + time.Second, true},
	} {
		if got := somePayload().isTooOld(somePayload().issuedAt.Add(c.after)); got != c.want {
			t.Errorf("%v after issue: %v", c.after, got)
		}
	}
}

func FuzzOpen(f *testing.F) {
	s, err := newSealer(testCredential("s"))
	if err != nil {
		f.Fatal(err)
	}
	someStamp := stampOf(s, somePayload())
	f.Add(s.seal(someStamp, somePayload()), true)
	f.Add([]byte{sealVersion}, false)
	f.Add(somePayload().encode(), true)
	f.Fuzz(func(t *testing.T, b []byte, asPlain bool) {
		if asPlain { // a payload that a node of another version may have sealed
			v, err := decodePayload(b)
			if err == nil && (v.token == "" || !bytes.Equal(v.encode()[sealFixedSize-2:], b[sealFixedSize-2:])) {
				t.Fatalf("%q was read as %+v", b, v)
			}
			return
		}
		if v, err := s.open(backend.Entry{Stamp: someStamp, Value: b}); err == nil && v != somePayload() {
			t.Fatal("opened what was never sealed")
		}
	})
}

func TestKey_DependsOnEverythingThatDecidesTheToken(t *testing.T) {
	base := testCredential("s")
	base.Params = url.Values{"a": {"b"}}
	seen := map[string]string{}
	for name, change := range map[string]func(*Credential){
		"nothing":               func(*Credential) {},
		"endpoint":              func(c *Credential) { c.TokenEndpoint += "x" },
		"client":                func(c *Credential) { c.ClientID += "x" },
		"scope":                 func(c *Credential) { c.Scope += "x" },
		"audience":              func(c *Credential) { c.Audience += "x" },
		"resource":              func(c *Credential) { c.Resource += "x" },
		"grant":                 func(c *Credential) { c.Grant += "x" },
		"style":                 func(c *Credential) { c.AuthStyle += "x" },
		"root":                  func(c *Credential) { c.Root = bytes.Repeat([]byte("y"), 32) },
		"encryption key":        func(c *Credential) { c.EncryptionKey = []byte("k") },
		"no parameter":          func(c *Credential) { c.Params = nil },
		"parameter name":        func(c *Credential) { c.Params = url.Values{"ab": {""}} },
		"parameter value":       func(c *Credential) { c.Params = url.Values{"a": {"c"}} },
		"two values":            func(c *Credential) { c.Params = url.Values{"a": {"b", ""}} },
		"two parameters":        func(c *Credential) { c.Params = url.Values{"a": {"b"}, "b": nil} },
		"moved field boundary":  func(c *Credential) { c.Scope, c.Audience = "dico", "m" },
		"moved field boundary2": func(c *Credential) { c.Scope, c.Audience = "", "dicom" },
	} {
		c := base
		change(&c)
		k, err := c.cacheKey()
		if err != nil || len(k) != 64 {
			t.Fatalf("%s: %q, %v", name, k, err)
		}
		if other, dup := seen[k]; dup {
			t.Errorf("%s and %s have one key", name, other)
		}
		seen[k] = name
	}
}

// Nodes of different versions must agree, so these values never change.
func TestKey_IsTheSameEverywhere(t *testing.T) {
	root := Root([]byte("correct horse battery staple"), "https://idp.example/token", "orthanc")
	if got := hex.EncodeToString(root); got != goldenRoot {
		t.Errorf("root %s", got)
	}
	c := testCredential("s")
	c.Root, c.Params = root, url.Values{"b": {"2"}, "a": {"1", "0"}}
	k, err := c.cacheKey()
	if err != nil || k != goldenKey {
		t.Errorf("key %s, %v", k, err)
	}
	value, _ := hex.DecodeString(goldenValue)
	if id := sealerOf(t, c).tokenID(somePayload().token).String(); id != goldenID {
		t.Errorf("id %s", id)
	}
	if server := sealerOf(t, c).serverIDOf("https://pacs.example:443").String(); server != goldenServer {
		t.Errorf("server %s", server)
	}
	if mac := hex.EncodeToString(sealerOf(t, c).computeMAC("member", "0123456789abcdef")); mac != goldenMAC {
		t.Errorf("mac %s", mac)
	}
	v, err := sealerOf(t, c).open(backend.Entry{Stamp: stampOf(sealerOf(t, c), somePayload()), Value: value})
	if err != nil || v != somePayload() {
		t.Errorf("value opens to %+v, %v", v, err)
	}
}

const (
	goldenMAC    = "c5fc436e375e17406648b09e397630c7b639153ced45e1403e226f01bc7c5ec4"
	goldenServer = "60f08fe66b05ad48"
	goldenID     = "39df35a33c3c858479d9c67d631ee669"
	goldenRoot   = "2d876ce06169091cb957a8f1d725af479053b3c74882987e747b399335c269bb"
	goldenKey    = "b9817c750033ccee2b87f6b983d01fc5ff9004e1000ec366ae571a13d3724296"
	goldenValue  = "01000000000036ee803f9a71d3d0a6049f003972b2622be7daca1c73fac62d7fde463a380138fde523f803d5c86391ba0df01f757efab3c5ba1841528ccb9a4a5b82d7fdfad6"
)
