package keypair

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// generateWithOpenSSL returns a certificate and keys in several formats, by name.
func generateWithOpenSSL(t *testing.T) map[string][]byte {
	t.Helper()
	testenv.RequireCommand(t, "openssl")
	dir := t.TempDir()
	for _, args := range []string{
		"req -x509 -newkey rsa:2048 -nodes -keyout plain -out cert -days 2 -subj /CN=client",
		"genpkey -algorithm RSA -out other",
		"pkcs8 -topk8 -v2 des3 -in plain -out req -passout pass:canary-word",
		"pkcs8 -topk8 -in plain -out default -passout pass:canary-word",
		"pkcs8 -topk8 -v2 aes-128-cbc -v2prf hmacWithSHA1 -in plain -out sha1 -passout pass:canary-word",
		"rsa -traditional -aes256 -in plain -out old -passout pass:canary-word",
		"pkcs8 -topk8 -scrypt -in plain -out scrypt -passout pass:canary-word",
		"pkcs8 -topk8 -v2 camellia-256-cbc -in plain -out camellia -passout pass:canary-word",
	} {
		cmd := exec.CommandContext(t.Context(), "openssl", strings.Fields(args)...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("openssl %s: %v\n%s", args, err, out)
		}
	}
	files := map[string][]byte{"": nil, "empty": {}, "text": []byte("no PEM")}
	for _, name := range []string{"cert", "plain", "other", "default", "sha1", "old", "scrypt", "camellia", "req"} {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		files[name] = text
	}
	files["both"] = append(append([]byte{}, files["cert"]...), files["default"]...)
	return files
}

func TestParse_ReadsWhatOpensslWrites(t *testing.T) {
	files := generateWithOpenSSL(t)
	for _, names := range [][2]string{{"cert", "plain"}, {"cert", "default"}, {"cert", "sha1"}, {"cert", "old"}, {"cert", "req"}, {"both", ""}} {
		pair, err := Parse(files[names[0]], files[names[1]], "canary-word")
		if err != nil || pair.PrivateKey == nil {
			t.Errorf("%v: %v", names, err)
		}
	}
}

func TestParse_ReturnsErrorsWithoutKeyMaterial(t *testing.T) {
	files := generateWithOpenSSL(t)
	for _, c := range []struct {
		cert, key, password string
		want                error
	}{
		{"cert", "default", "", ErrNoPassword},
		{"cert", "old", "", ErrNoPassword},
		{"cert", "default", "canary-wrong", ErrWrongPassword},
		{"cert", "old", "canary-wrong", ErrWrongPassword},
		{"cert", "scrypt", "canary-word", errUnsupportedEncryption},
		{"cert", "camellia", "canary-word", errUnsupportedEncryption},
		{"cert", "other", "", errNotAKeyPair},
		{"cert", "text", "", errNotAKeyPair},
		{"cert", "", "", errNotAKeyPair},
		{"empty", "empty", "x", errNotAKeyPair},
	} {
		if _, err := Parse(files[c.cert], files[c.key], c.password); err != c.want { //nolint:errorlint // sentinels of this package
			t.Errorf("%s with %s: got %v, want %v", c.cert, c.key, err, c.want)
		}
	}
}

// A corrupt key file must cause an error, not a panic or an empty key.
func FuzzDecryptPKCS8(f *testing.F) {
	f.Add([]byte{0x30, 0x03, 0x02, 0x01, 0x01})
	f.Fuzz(func(t *testing.T, der []byte) {
		if key, err := decryptPKCS8(der, "password"); err == nil && len(key) == 0 {
			t.Error("neither a key nor an error")
		}
	})
}
