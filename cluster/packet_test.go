package cluster

import (
	"bytes"
	"encoding/hex"
	"testing"
	"time"
)

func testKeyring(t testing.TB, cluster string, secrets ...[]byte) *keyring {
	t.Helper()
	s, err := newKeyring(secrets, cluster, newID(), nil, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestPacket_OpensUnderEveryKeyOfTheRingAndNoOther(t *testing.T) {
	plain := []byte("\x00ping")
	a := testKeyring(t, "one", testSecret(1))
	sealed := a.sealPacket(plain)
	if len(sealed) != len(plain)+packetOverhead {
		t.Fatalf("%d bytes more", len(sealed)-len(plain))
	}
	ring := testKeyring(t, "one", testSecret(2), testSecret(3), testSecret(1))
	if got, err := ring.openPacket(nil, sealed); err != nil || !bytes.Equal(got, plain) {
		t.Fatalf("%q, %v", got, err)
	}
	for name, other := range map[string]*keyring{
		"another secret":  testKeyring(t, "one", testSecret(2)),
		"another cluster": testKeyring(t, "two", testSecret(1)),
		"no secret":       testKeyring(t, "one"),
	} {
		if got, err := other.openPacket(nil, sealed); err == nil {
			t.Errorf("%s opened %q", name, got)
		}
	}
}

func TestPacket_AnyChangeIsNoticed(t *testing.T) {
	s := testKeyring(t, "one", testSecret(1))
	sealed := s.sealPacket([]byte("\x00ping"))
	for i := range sealed {
		changed := bytes.Clone(sealed)
		changed[i] ^= 1
		if _, err := s.openPacket(nil, changed); err == nil {
			t.Errorf("byte %d changed, and opened", i)
		}
		if _, err := s.openPacket(nil, sealed[:i]); err == nil {
			t.Errorf("cut to %d bytes, and opened", i)
		}
	}
}

func TestPacket_EachSenderHasAKeyOfItsOwn(t *testing.T) {
	plain := []byte("\x00ping")
	a, b := testKeyring(t, "one", testSecret(1)), testKeyring(t, "one", testSecret(1))
	sealed := a.sealPacket(plain)
	header := sealed[:headerSize]
	if _, err := b.sendAEAD.Open(nil, header[headerSize-nonceSize:], sealed[headerSize:], header); err == nil {
		t.Error("two instances seal under one key")
	}
	copy(header[1:], b.sender[:])
	mark := a.packetSecrets[0].computeMark(b.sender, header[headerSize-nonceSize:])
	copy(header[1+senderSize:], mark[:])
	if _, err := b.openPacket(nil, sealed); err == nil {
		t.Error("a packet opens in another instance's name")
	}
}

func TestPacket_SenderKeysAreBoundedAndDerivedOnlyForPeers(t *testing.T) {
	s := testKeyring(t, "one", testSecret(1))
	outsider := testKeyring(t, "one", testSecret(2))
	for range 3 * maxSenderKeys {
		outsider.sender = senderOf(newID())
		if _, err := s.openPacket(nil, outsider.sealPacket([]byte("\x00ping"))); err == nil {
			t.Fatal("a packet with the wrong secret was decrypted")
		}
	}
	if n := len(s.senderKeys.keys); n > 0 {
		t.Errorf("%d keys derived for senders with the wrong secret", n)
	}
	for range 3 * maxSenderKeys {
		if _, err := s.openPacket(nil, packetOnlyKeyring(t, testSecret(1)).sealPacket([]byte("\x00ping"))); err != nil {
			t.Fatal(err)
		}
	}
	if n := len(s.senderKeys.keys); n != maxSenderKeys {
		t.Errorf("%d keys kept, want %d", n, maxSenderKeys)
	}
}

// packetOnlyKeyring returns the keyring of a new instance, with only the fields needed to encrypt
// packets.
func packetOnlyKeyring(t *testing.T, secret []byte) *keyring {
	t.Helper()
	s := &keyring{sender: senderOf(newID())}
	err := s.addPacketSecret(secret, "one")
	if err == nil {
		s.sendAEAD, err = s.packetSecrets[0].senderKey(s.sender)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// The packet format is shared with other versions, so it may change only together with
// packetVersion.
func TestPacket_FormatIsStable(t *testing.T) {
	const golden = "01f8adfdd1d826e8db" + "6a5c72c6" + "a37e4a7b9d5c74dad6790184" + "336e8403d76eab0455c53b2833b2c464954e9428a3"
	sealed, err := hex.DecodeString(golden)
	if err != nil {
		t.Fatal(err)
	}
	got, err := testKeyring(t, "one", testSecret(2), testSecret(1)).openPacket(nil, sealed)
	if err != nil || string(got) != "\x00ping" {
		t.Errorf("%q, %v; now it would be\n%x", got, err, testKeyring(t, "one", testSecret(1)).sealPacket([]byte("\x00ping")))
	}
}

func BenchmarkPacket(b *testing.B) {
	s, peer, outsider := testKeyring(b, "one", testSecret(1)), testKeyring(b, "one", testSecret(1)), testKeyring(b, "one", testSecret(2))
	plain, scratch := make([]byte, 1200), make([]byte, 0, 64<<10)
	b.Run("seal", func(b *testing.B) {
		for b.Loop() {
			s.sealPacket(plain)
		}
	})
	b.Run("open", func(b *testing.B) {
		sealed := peer.sealPacket(plain)
		for b.Loop() {
			if _, err := s.openPacket(scratch, sealed); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("refuse", func(b *testing.B) {
		sealed := outsider.sealPacket(plain)
		for b.Loop() {
			if _, err := s.openPacket(scratch, sealed); err == nil {
				b.Fatal("a packet with the wrong secret was decrypted")
			}
		}
	})
}

func TestValidatePacket(t *testing.T) {
	compound := func(parts ...string) []byte {
		b := []byte{msgCompound, byte(len(parts))}
		for _, p := range parts {
			b = append(b, byte(len(p)>>8), byte(len(p)))
		}
		for _, p := range parts {
			b = append(b, p...)
		}
		return b
	}
	tests := []struct {
		name string
		in   []byte
		ok   bool
	}{
		{"ping", []byte{msgPing, 1}, true},
		{"user", []byte{msgUser, 1}, true},
		{"behind a checksum", []byte{msgCRC, 1, 2, 3, 4, msgAlive, 1}, true},
		{"compound", compound("\x04a", "\x08b"), true},
		{"compound behind a checksum", append([]byte{msgCRC, 1, 2, 3, 4}, compound("\x04a")...), true},
		{"empty", nil, false},
		{"compound in a compound", compound("\x04a", string(compound("\x04a"))), false},
		{"compressed", []byte{9, 1}, false},
		{"compressed in a compound", compound("\x09a"), false},
		{"encrypted", []byte{10, 1}, false},
		{"labelled", []byte{244, 1, 1}, false},
		{"two checksums", []byte{msgCRC, 1, 2, 3, 4, msgCRC, 1, 2, 3, 4, msgPing, 1}, false},
		{"empty part in a compound", compound("\x04a", ""), false},
		{"compound cut in its lengths", []byte{msgCompound, 9, 0, 1}, false},
		{"compound cut in its parts", []byte{msgCompound, 1, 0, 9, 4}, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if err := validatePacket(tt.in); (err == nil) != tt.ok {
				t.Fatalf("%x: %v", tt.in, err)
			}
		})
	}
}

func FuzzOpenPacket(f *testing.F) {
	s := testKeyring(f, "one", testSecret(1), testSecret(2))
	f.Add(s.sealPacket([]byte("\x00ping")))
	f.Add([]byte{packetVersion})
	f.Add(bytes.Repeat([]byte{packetVersion}, 100))
	scratch := make([]byte, 0, 64<<10)
	f.Fuzz(func(t *testing.T, b []byte) {
		if plain, err := s.openPacket(scratch, b); err == nil && !bytes.Equal(plain, []byte("\x00ping")) {
			t.Fatalf("%x opened as %q", b, plain)
		}
	})
}

func FuzzValidatePacket(f *testing.F) {
	f.Add([]byte{msgCompound, 1, 0, 2, msgPing, 1})
	f.Add([]byte{msgCRC, 1, 2, 3, 4, msgCompound, 255, 0, 2, msgPing, 1})
	f.Fuzz(func(_ *testing.T, b []byte) { _ = validatePacket(b) })
}
