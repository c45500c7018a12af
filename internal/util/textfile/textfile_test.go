package textfile

import (
	"encoding/pem"
	"testing"

	"orthanc-oauth/internal/testkit/wintext"
)

func TestDecode_ReturnsUTF8WithoutAByteOrderMark(t *testing.T) {
	wintext.ForEachEncoding(t, func(t *testing.T, encode wintext.Encoder) {
		for text, want := range map[string]string{"Schlüssel 🔑\n": "Schlüssel 🔑\r\n", "x": "x", "": ""} {
			if got := Decode([]byte(encode(text))); string(got) != want {
				t.Errorf("%q was decoded as %q", text, got)
			}
		}
	})
}

func TestDecode_DoesNotGuess(t *testing.T) {
	for name, content := range map[string]string{
		"Latin-1":                  "Schl\xfcssel",
		"a final zero byte":        "secret\x00\n",
		"no byte order mark":       wintext.AppendedUTF16("secret"),
		"UTF-16 appended to UTF-8": "one\n" + wintext.AppendedUTF16("two\n"),
	} {
		if got := Decode([]byte(content)); string(got) != content {
			t.Errorf("%s: decoded as %q", name, got)
		}
	}
}

func TestDecodePEM_FindsEveryBlockOfJoinedFiles(t *testing.T) {
	block := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("content")}))
	wintext.ForEachEncoding(t, func(t *testing.T, encode wintext.Encoder) {
		rest := DecodePEM([]byte(encode(block) + block + encode(block) + wintext.AppendedUTF16(block) + encode("# Zürich\n"+block)))
		for i := range 5 {
			var found *pem.Block
			if found, rest = pem.Decode(rest); found == nil || string(found.Bytes) != "content" {
				t.Fatalf("block %d: %v", i+1, found)
			}
		}
	})
}

// Every instance reads the system's CA bundle at its start, and copies of it stay resident until the
// first garbage collection.
func TestDecodePEM_DoesNotCopyPlainContent(t *testing.T) {
	content := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("content")})
	if got := DecodePEM(content); len(got) != len(content) || &got[0] != &content[0] {
		t.Errorf("got a copy: %q", got)
	}
}
