package config

import (
	"encoding/pem"
	"fmt"
	"os"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/redistest"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/testkit/wintext"
)

// withSecretFile returns a configuration whose ClientSecretFile is the given JSON string.
func withSecretFile(literal string) string {
	return strings.Replace(withServer("", ""), `"ClientSecret": "a-secret-of-more-than-20-characters"`, `"ClientSecretFile": `+literal, 1)
}

func TestParse_ReadsFilesSavedOnWindows(t *testing.T) {
	const clientSecret = "a-secret-with-ü-and-more-than-20-characters"
	wintext.ForEachEncoding(t, func(t *testing.T, encode wintext.Encoder) {
		pki := redistest.NewAuthority(t)
		encode.Rewrite(t, pki.CA, pki.Cert, pki.Key)
		secretFile := writeFile(t, "secret", encode(clientSecret+"\n"))
		ring := writeFile(t, "ring", encode(strings.Repeat("A", 43)+"=\n"+strings.Repeat("B", 43)+"=\n"))
		text := fmt.Sprintf(`{ // The comment ends with CRLF.
			"CacheBackend": "gossip", "UsersFile": %[5]q, "AdminTokenFile": %[5]q,
			"Gossip": {"Peers": ["a", "b"], "SecretKeyFile": %[1]q, "TLS": {"CAFile": %[2]q, "CertFile": %[3]q, "KeyFile": %[4]q, "PeerName": "redis.test"}},
			"Servers": {"pacs": {"Url": "https://dicom.example.com", "TokenEndpoint": "https://idp.example.com/token", "ClientId": "ü",
				"ClientSecretFile": %[5]q, "VerifySSL": %[2]q, "CertificateFile": %[3]q, "CertificateKeyFile": %[4]q}}
		}`, ring, pki.CA, pki.Cert, pki.Key, secretFile)
		cfg := mustParse(t, encode(text), Options{Sidecar: true})
		server := cfg.Servers[0]
		if got, err := server.ClientSecret.Load(); err != nil || got.Reveal() != clientSecret || server.ClientID != "ü" {
			t.Errorf("client %q has the secret %q: %v", server.ClientID, got.Reveal(), err)
		}
		if keys, err := cfg.Gossip.Secrets.Load(); err != nil || len(keys) != 2 {
			t.Errorf("%d gossip secrets: %v", len(keys), err)
		}
		if cfg.clientCertificateExpiry(&server).Time.IsZero() {
			t.Error("the client certificate has no expiry")
		}
		if !holdsSecret(writeFile(t, "sidecar.json", encode(withServer("", "")))) {
			t.Error("the secret in a configuration file was not noticed")
		}
	})
}

func TestParse_ExplainsMistakesMadeOnWindows(t *testing.T) {
	certificate, err := os.ReadFile(redistest.NewAuthority(t).CA)
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(certificate)
	der := writeFile(t, "ca.cer", string(block.Bytes))
	appended := writeFile(t, "secret", "old\n"+wintext.AppendedUTF16("new\n"))
	for name, c := range map[string]struct{ text, want string }{
		"UTF-16 without a mark":  {wintext.AppendedUTF16(withServer("", "")), "save the file as UTF-8"},
		"a secret added with >>": {withSecretFile(fmt.Sprintf("%q", appended)), "create the file again as UTF-8"},
		"a certificate in DER":   {withServer(fmt.Sprintf(`"VerifySSL": %q, `, der), ""), "in the binary DER format"},
		"an invalid escape":      {withSecretFile(`"C:\ProgramData\secret"`), backslashAdvice},
		`\u`:                     {withSecretFile(`"C:\users\secret"`), backslashAdvice},
		"only valid escapes":     {withSecretFile(`"C:\new\token"`), `write it as "C:\\new\\token"`},
		"one backslash too few":  {withSecretFile(`"C:\\Program Files\\Orthanc Server\rsa"`), `write it as "C:\\Program Files\\Orthanc Server\\rsa"`},
		"a share":                {withSecretFile(`"\\files\backup\token"`), `write it as "\\\\files\\backup\\token"`},
		"a relative path":        {withServer(`"VerifySSL": "certs\root.pem", `, ""), `write it as "certs\\root.pem"`},
		"the security log":       {withServer("", `"SecurityLog": "D:\trail.log", `), `write it as "D:\\trail.log"`},
		"a missing file":         {withSecretFile(`"Q:\\Orthanc Server\\Secret"`), `file "Q:\\Orthanc Server\\Secret"`},
		"a pasted secret":        {withSecretFile(`"Xy7\nQ9z"`), "(name not shown)"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := Parse([]byte(c.text), Options{})
			if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "\n") {
				t.Errorf("got %v, want one error with %s", err, c.want)
			}
		})
	}
}

func TestParse_AcceptsAnExistingFileWithATabInItsName(t *testing.T) {
	testenv.SkipOnWindows(t, "Windows allows no control characters in file names")
	mustParse(t, withSecretFile(fmt.Sprintf("%q", writeFile(t, "a\tb.txt", "secret"))), Options{})
}
