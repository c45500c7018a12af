package cluster

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func manyProofs(n int) []credentialProof {
	proofs := make([]credentialProof, n)
	for i := range proofs {
		binary.BigEndian.PutUint32(proofs[i][:], uint32(n-i)) //nolint:gosec // small
	}
	return proofs
}

func manyKeys(n int) []string {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = testKey(i + 1)
	}
	return keys
}

func TestMeta_NeverOutgrowsItsBound(t *testing.T) {
	m := Meta{
		Name: strings.Repeat("n", 1000), Version: strings.Repeat("v", 1000), ProtocolMin: 1, ProtocolMax: 255,
		Note: strings.Repeat("o", 1000), Fingerprints: make([]Fingerprint, 9),
	}
	for _, n := range []int{0, 1, 63, 64, 65, 10000} {
		full := m.withProofs(manyProofs(n))
		b := full.encode()
		if len(b) > maxMetaBytes {
			t.Fatalf("%d keys: %d bytes", n, len(b))
		}
		got, err := decodeMeta(b)
		if err != nil {
			t.Fatal(err)
		}
		if got.AllKeys != (n > maxCredentialProofs) || len(got.Name) != maxNameBytes || len(got.Version) != maxVersionBytes || len(got.Note) != maxNoteBytes || len(got.Fingerprints) != maxSecrets {
			t.Fatalf("%d keys: %+v", n, got)
		}
		for i, b := range manyProofs(n) {
			if got.hasProof(b) != (i < maxCredentialProofs) {
				t.Fatalf("%d keys: announces the wrong credential proofs", n)
			}
		}
		if got.hasProof(credentialProof{255}) {
			t.Fatalf("%d keys: announces a proof that it does not have", n)
		}
	}
}

func TestMeta_KeepsNamesPrintable(t *testing.T) {
	for in, want := range map[string]string{
		"pacs-1":                          "pacs-1",
		"a\nb\x00c\x7f":                   "abc",
		"bad\xffutf8":                     "badutf8",
		"Radiología":                      "Radiología",
		strings.Repeat("ü", 100):          strings.Repeat("ü", 32),
		strings.Repeat("x", 63) + "üxxxx": strings.Repeat("x", 63),
	} {
		if got := cleanName(in); got != want {
			t.Errorf("%q: %q, want %q", in, got, want)
		}
	}
}

func TestMeta_FieldsOfALaterVersionAreSkipped(t *testing.T) {
	b := Meta{Name: "n", ProtocolMin: 1, ProtocolMax: 2}.encode()
	b = append(b, 200, 3, 'a', 'b', 'c')
	if m, err := decodeMeta(b); err != nil || m.Name != "n" || m.ProtocolMax != 2 {
		t.Fatalf("%+v, %v", m, err)
	}
}

func TestSetNote_ReachesAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		all := fleet.startNodes(3)
		defer fleet.closeAll()
		time.Sleep(time.Minute)
		for _, note := range []string{"one", "two", ""} {
			if !all[0].SetNote(note) || all[0].SetNote(note) {
				t.Errorf("SetNote(%q) must report a change the first time only", note)
			}
			for range 100 { // Notes may all change at once, which must not make every node ping every other.
				time.Sleep(100 * time.Millisecond)
				if all[1].table.isVerifying(all[0].Self().ID) {
					t.Errorf("a changed note caused a ping")
				}
			}
			for _, c := range all {
				for _, m := range c.Status().Members {
					if want := map[bool]string{true: note}[m.ID == all[0].Self().ID]; m.Note != want {
						t.Errorf("%s has the note %q, want %q", m.Name, m.Note, want)
					}
				}
			}
		}
	})
}

func TestMeta_RefusesMalformedInput(t *testing.T) {
	for name, b := range map[string][]byte{
		"nothing":                    {},
		"another version":            {9, 1, 2, 1, 1},
		"a length cut short":         {1, 1},
		"a field cut short":          {1, 1, 200, 1},
		"no protocol":                {1},
		"protocol 2 to 1":            {1, 1, 2, 2, 1},
		"protocol 0":                 {1, 1, 2, 0, 1},
		"truncated credential proof": {1, 1, 2, 1, 1, 3, 2, 1, 1},
		"truncated fingerprint":      {1, 1, 2, 1, 1, 2, 2, 1, 1},
		"65 badges":                  append([]byte{1, 1, 2, 1, 1, 3, 0x84, 0x02}, make([]byte, 65*4)...),
		"longer than its bound":      make([]byte, maxMetaBytes+1),
	} {
		if m, err := decodeMeta(b); err == nil {
			t.Errorf("%s: %+v", name, m)
		}
	}
}

func FuzzDecodeMeta(f *testing.F) {
	f.Add(Meta{Name: "n", ProtocolMin: 1, ProtocolMax: 1, Fingerprints: make([]Fingerprint, 2)}.withProofs(manyProofs(3)).encode())
	f.Add(Meta{ProtocolMin: 1, ProtocolMax: 1}.withProofs(manyProofs(100)).encode())
	f.Add([]byte{1, 1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := decodeMeta(b)
		if err != nil {
			return
		}
		m.hasProof(credentialProof{1})
		again := m.encode()
		if len(again) > maxMetaBytes {
			t.Fatalf("%d bytes", len(again))
		}
		if n, err := decodeMeta(again); err != nil || !bytes.Equal(n.encode(), again) {
			t.Fatalf("%+v does not survive a round trip: %v", m, err)
		}
	})
}
