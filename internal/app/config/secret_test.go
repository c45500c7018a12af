package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

const canary = "canary-0123456789-canary"

// TestSecrets_AppearNowhere searches every printed form of a configuration, its warnings and its
// errors for a canary secret.
func TestSecrets_AppearNowhere(t *testing.T) {
	section := `"CacheBackend": "redis", "Redis": {"Host": "r.example.com", "Password": "` + canary + `", "SentinelPassword": "` + canary + `"},
		"Gossip": {"SecretKeys": ["` + canary + `"], "SecretKey": "` + canary + `"}, `
	good := withServer(`"EndpointParams": {"k": "`+canary+`", "l": ["`+canary+`"]}, `, section)
	good = strings.Replace(good, "a-secret-of-more-than-20-characters", canary, 1)
	good = strings.Replace(good, `{"DicomWeb"`, `{"HttpProxy": "http://u:`+canary+`@p", "DicomWeb"`, 1)
	cfg := mustParse(t, good, Options{})
	type holder struct{ hidden *Config } // fmt calls no methods on values below an unexported field
	sinks := map[string]string{
		"fmt":      formatWithEveryVerb(cfg, *cfg, cfg.Servers, cfg.Redis, cfg.Gossip, cfg.Redis.Password, cfg.Orthanc.HTTPProxy),
		"hidden":   fmt.Sprintf("%+v %#v", holder{cfg}, struct{ s Server }{cfg.Servers[0]}),
		"json":     marshal(t, cfg),
		"redacted": marshal(t, cfg.Redacted()),
		"printed":  fmt.Sprintf("%+v", cfg.Redacted()),
		"slog":     logWithBothHandlers(cfg, cfg.Servers[0], cfg.Servers[0].ClientSecret, cfg.Redis.Password, cfg.Orthanc.HTTPProxy),
		"warnings": warningsOf(cfg),
	}
	for _, bad := range []string{
		strings.Replace(good, `"`+canary+`"`, `["`+canary+`"]`, 1),
		strings.ReplaceAll(good, `"redis"`, `"gossip"`),
		strings.Replace(good, `"EndpointParams": {`, `"EndpointParams": {"scope": "`+canary+`", `, 1),
		strings.Replace(good, `"Password": "`+canary+`"`, `"Pasword": "`+canary+`"`, 1),
		strings.Replace(good, `"CacheBackend": "redis"`, `"CacheBackend": "redis", "RedisUrl": "redis://:`+canary+`@h"`, 1),
		strings.Replace(good, `"Redis": {`, `"RedisUrl": "redis://:`+canary+`@h/x", "Redis2": {`, 1),
		strings.Replace(good, `https://dicom`, `https://u:`+canary+`@dicom`, 1),
		strings.Replace(good, `"`+canary+`"`, `"`+canary+`" x`, 1),
	} {
		_, err := Parse([]byte(bad), Options{})
		if err == nil {
			t.Errorf("accepted %s", bad)
			continue
		}
		sinks["error "+err.Error()] = fmt.Sprintf("%v %+v", err, err) + marshal(t, err)
	}
	for name, text := range sinks {
		if strings.Contains(text, canary) || strings.Contains(text, fmt.Sprintf("%x", canary)) {
			t.Errorf("%s shows a secret: %s", name, text)
		}
	}
	if secret, err := cfg.Servers[0].ClientSecret.Load(); err != nil || secret.Reveal() != canary {
		t.Errorf("the secret itself is lost: %v", err)
	}
}

// The query of a token endpoint may hold an API key.
func TestRedacted_HidesTheQueryOfATokenEndpoint(t *testing.T) {
	text := strings.Replace(withServer("", ""), "https://idp.example.com/token", "https://idp.example.com/token?api-key="+canary, 1)
	cfg := mustParse(t, text, Options{})
	redacted := marshal(t, cfg.Redacted())
	if strings.Contains(redacted, canary) || !strings.Contains(redacted, `"https://idp.example.com/token?..."`) {
		t.Errorf("shown: %s", redacted)
	}
	if !strings.HasSuffix(cfg.Servers[0].TokenEndpoint, canary) {
		t.Errorf("in use: %s", cfg.Servers[0].TokenEndpoint)
	}
}

func formatWithEveryVerb(values ...any) string {
	var out strings.Builder
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%X", "%d", "%t"} {
		for _, v := range values {
			fmt.Fprintf(&out, verb, v)
		}
	}
	return out.String()
}

func marshal(t *testing.T, v any) string {
	t.Helper()
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func logWithBothHandlers(values ...any) string {
	var out bytes.Buffer
	for _, v := range values {
		slog.New(slog.NewTextHandler(&out, nil)).Info("m", "v", v)
		slog.New(slog.NewJSONHandler(&out, nil)).Info("m", "v", v)
	}
	return out.String()
}

func TestSecretRef_ReadsItsFileAgain(t *testing.T) {
	path := writeFile(t, "secret", "first\n")
	ref := SecretRef{file: path}
	for _, content := range []string{"first\n", "second\r\n", "two ends\n\n"} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		secret, err := ref.Load()
		want := strings.TrimSuffix(strings.TrimSuffix(content, "\n"), "\r")
		if err != nil || secret.Reveal() != want {
			t.Errorf("%q read as %q, %v", content, secret.Reveal(), err)
		}
	}
}

func TestSecretRef_ExplainsLoadErrors(t *testing.T) {
	dir := t.TempDir()
	at := keyPath{path: "Servers[0]", server: "pacs", key: "ClientSecretFile"}
	tests := []struct{ name, content, want string }{
		{"missing", "", `: no such file or directory`},
		{"empty", "\n", ` is empty; save the secret in it`},
		{"only a byte order mark", "\xef\xbb\xbf\n", ` is empty; save the secret in it`},
		{"damaged utf-16", "\xff\xfeh\x00u", ` contains a damaged character; create the file again as UTF-8`},
		{"zero byte", "hush\x00\n", ` contains a control character (byte 5 is 0x00); create the file again as UTF-8`},
		{"escape", "\x1bhush", ` contains a control character (byte 1 is 0x1B); create the file again as UTF-8`},
		{"carriage return within", "hu\rsh\n", ` contains a control character (byte 3 is 0x0D); create the file again as UTF-8`},
		{"large", strings.Repeat("x", maxSecretBytes+1), ` is larger than 64 KiB; check that this is the right file`},
	}
	for _, tt := range tests {
		path := filepath.Join(dir, tt.name)
		if tt.content != "" {
			if err := os.WriteFile(path, []byte(tt.content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		_, err := SecretRef{at: at, file: path}.Load()
		want := fmt.Sprintf(`Servers[0] "pacs": ClientSecretFile: file %q%s`, path, tt.want)
		if err == nil || err.Error() != want {
			t.Errorf("got  %v\nwant %s", err, want)
		}
	}
	_, err := SecretRef{at: at, env: "NOT_SET", getenv: fakeEnv()}.Load()
	if want := `Servers[0] "pacs": ClientSecretFile: environment variable "NOT_SET" is not set or empty`; err == nil || err.Error() != want {
		t.Errorf("got  %v\nwant %s", err, want)
	}
}

func TestParse_SecretsFromFilesAndVariables(t *testing.T) {
	path := writeFile(t, "secret", "from the file, 20 and more\n")
	text := strings.Replace(withSection(`"Servers": {"file": {`+minimalServer+`}, "var": {`+minimalServer+`}}`),
		`"ClientSecret": "a-secret-of-more-than-20-characters"`, `"ClientSecretFile": "`+path+`"`, 1)
	text = strings.Replace(text, `"ClientSecret": "a-secret-of-more-than-20-characters"`, `"ClientSecretEnv": "S"`, 1)
	cfg := mustParse(t, text, Options{Getenv: fakeEnv("S", `from "the" variable, quoted`)})
	for i, want := range []string{"from the file, 20 and more", `from "the" variable, quoted`} {
		secret, err := cfg.Servers[i].ClientSecret.Load()
		if err != nil || secret.Reveal() != want {
			t.Errorf("server %d: %q, %v; want %q", i, secret.Reveal(), err, want)
		}
	}
}

func TestParse_WarnsOfHiddenWhitespaceInASecretFile(t *testing.T) {
	for content, want := range map[string]string{
		"a-secret-of-more-than-20-characters\n":       "",
		"a-secret-of-more-than-20-characters\r\n":     "",
		"a secret of more than 20 characters":         "",
		"a-secret-of-more-than-20-characters\n\n":     "contains an extra line break",
		"a-secret-of-more-than\n20-characters\n":      "contains an extra line break",
		"a-secret-of-more-than-20-characters \n":      "ends with a space",
		"\ta-secret-of-more-than-20-characters\r\n":   "starts with a tab",
		"a-secret-of-more-than-20-characters\u00a0\n": "contains a no-break space",
	} {
		path := writeFile(t, "secret", content)
		cfg := mustParse(t, strings.Replace(withServer(``, ``), `"ClientSecret": "a-secret-of-more-than-20-characters"`, `"ClientSecretFile": "`+path+`"`, 1), Options{})
		if got := warningsOf(cfg); (want == "") != (got == "") || !strings.Contains(got, want) || strings.Contains(got, "characters") {
			t.Errorf("%q: warnings %q, want %q", content, got, want)
		}
	}
}

func TestParse_NamesTheCertificateThatCannotBeRead(t *testing.T) {
	cert, _ := writeKeyPair(t)
	good, err := os.ReadFile(cert)
	must(t, err)
	bad := "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
	for content, want := range map[string]string{
		string(good) + bad: "are skipped: certificate 2 (x509: ",
		string(good):       "",
		bad:                "contains no valid certificate: certificate 1 (x509: ",
		"nothing":          "contains no PEM certificate",
	} {
		path := writeFile(t, "ca.pem", content)
		cfg, err := Parse([]byte(withServer(`"VerifySSL": "`+path+`", `, ``)), Options{})
		got := fmt.Sprint(err, warningsOf(cfg))
		if !strings.Contains(got, want) || (err != nil) != !strings.HasPrefix(content, string(good)) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestParse_WarnsOfAWeakSecret(t *testing.T) {
	weak := func(section string) string {
		return strings.Replace(withServer(``, section), "a-secret-of-more-than-20-characters", "short", 1)
	}
	if got := warningsOf(mustParse(t, weak(``), Options{})); got != "" {
		t.Errorf("unexpected warning with the memory backend: %s", got)
	}
	cfg := mustParse(t, weak(`"CacheBackend": "redis", `), Options{})
	const want = `DicomWeb.OAuth.Servers[0] "pacs": ClientSecret: the client secret has fewer than 20 characters, so anyone who can read the shared cache could guess it; create a longer secret`
	if got := warningsOf(cfg); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestKeyRing_ReadsOneKeyPerLine(t *testing.T) {
	one, two := strings.Repeat("A", 43)+"=", strings.Repeat("_", 43)
	path := writeFile(t, "keys", one+"\n\n"+two+"\n")
	ring := KeyRing{refs: []SecretRef{{file: path}}}
	keys, err := ring.Load()
	if err != nil || len(keys) != 2 || keys[0][0] != 0 || keys[1][0] != 0xff {
		t.Errorf("keys %x, %v", keys, err)
	}
	if got := ring.Paths(); len(got) != 1 || got[0] != path {
		t.Errorf("paths %v", got)
	}
	if err := os.WriteFile(path, []byte(strings.Repeat(one+"\n", 4)), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := ring.Load(); err == nil || !strings.Contains(err.Error(), "found 4 gossip secrets; the limit is 3") {
		t.Errorf("four keys: %v", err)
	}
}

// Each file causes one warning, at the key that names it first.
func TestSecretFiles_WarnIfOthersHaveAccess(t *testing.T) {
	testenv.SkipOnWindows(t, "Windows has ACLs instead of file modes")
	key := writeFile(t, "key", strings.Repeat("A", 43)+"=\n")
	cert, pemKey := writeKeyPair(t)
	server := strings.Replace(minimalServer, `"ClientSecret": "a-secret-of-more-than-20-characters"`, `"ClientSecretFile": "`+key+`"`, 1)
	section := func(more string) string {
		return `{"DicomWeb": {"OAuth": {` + more + `"Servers": [{"Name": "pacs", ` + server + `}]}}}`
	}
	sidecar := `"UsersFile": "` + key + `", "AdminTokenFile": "` + key + `", "ListenTLS": {"CertFile": "` + cert + `", "KeyFile": "` + pemKey + `"}, `
	modes := map[os.FileMode]string{
		0o600: "", 0o400: "", 0o604: "every user of this machine can read it", 0o644: "every user of this machine can read it", 0o622: "can write it",
	}
	if os.Geteuid() == 0 {
		modes[0o640] = "" // For any other user, the result depends on who else is in the group.
	}
	for name, c := range map[string]struct {
		text    string
		sidecar bool
		keys    []string
	}{
		"client":  {section(""), false, []string{"ClientSecretFile"}},
		"redis":   {section(`"CacheBackend": "redis", "Redis": {"SSL": true, "PasswordFile": "` + key + `"}, `), false, []string{"PasswordFile"}},
		"gossip":  {section(`"CacheBackend": "gossip", "EncryptionKeyFile": "` + key + `", "Gossip": {"Peers": ["p"], "SecretKeyFile": "` + key + `"}, `), false, []string{"EncryptionKeyFile"}},
		"sidecar": {section(sidecar), true, []string{"KeyFile", "ClientSecretFile"}},
	} {
		t.Run(name, func(t *testing.T) {
			for mode, want := range modes {
				must(t, os.Chmod(key, mode))
				must(t, os.Chmod(pemKey, mode))
				cfg := mustParse(t, c.text, Options{Sidecar: c.sidecar})
				var warned []string
				for _, w := range cfg.Warnings {
					if strings.Contains(w.Message, "can read") || strings.Contains(w.Message, "can write") {
						place := w.Path + "." + w.Key
						if w.Key == "" {
							place = w.Path
						}
						warned = append(warned, place[strings.LastIndexByte(place, '.')+1:])
						if want == "" || !strings.Contains(w.Message, want) {
							t.Errorf("mode %o: %v", mode, w)
						}
					}
				}
				slices.Sort(warned)
				keys := slices.Sorted(slices.Values(c.keys))
				if want == "" {
					keys = nil
				}
				if !slices.Equal(warned, keys) {
					t.Errorf("mode %o: warned about %v, want %v", mode, warned, keys)
				}
			}
		})
	}
}

// With these permissions, the service can read the file but not write it.
func TestSecretFiles_OwnedByRootWithAServiceGroupDoNotWarn(t *testing.T) {
	testenv.RequireRoot(t, "to give a file to another group")
	key := writeFile(t, "key", "a-secret-of-more-than-20-characters")
	must(t, os.Chown(key, 0, 65534))
	must(t, os.Chmod(key, 0o640))
	cfg := mustParse(t, strings.Replace(withServer("", ""), `"ClientSecret": "a-secret-of-more-than-20-characters"`, `"ClientSecretFile": "`+key+`"`, 1), Options{})
	if len(cfg.Warnings) > 0 {
		t.Errorf("warned: %v", cfg.Warnings)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Notepad writes a byte order mark at the start of the files that it saves as UTF-8.
func TestSecretRef_StripsAByteOrderMark(t *testing.T) {
	secret, err := SecretRef{file: writeFile(t, "secret", "\xef\xbb\xbfhush\r\n")}.Load()
	if err != nil || secret.Reveal() != "hush" {
		t.Errorf("read as %q, %v", secret.Reveal(), err)
	}
}

// If one of these were tolerated, it could select another way to log in without a word.
func TestParse_RejectsEmptyCredentialFiles(t *testing.T) {
	t.Parallel()
	const client = `"TokenEndpoint": "https://b.example/token", "ClientId": "c", `
	namesCause := regexp.MustCompile(`is empty|nothing\.key`)
	const aws = `"ProviderType": "aws", "AccessKeyId": "AKIAIOSFODNN7EXAMPLE", `
	for _, settings := range []string{
		client + `"ClientSecretFile"`,
		client + `"PrivateKeyFile"`,
		client + `"AssertionFile"`,
		client + `"ClientSecret": "s", "CertificateFile"`,
		aws + `"SecretAccessKeyFile"`,
		aws + `"SecretAccessKey": "s", "SessionTokenFile"`,
	} {
		server := fmt.Sprintf(`{"Url": "https://a.example/", %s: %q}`, settings, writeFile(t, "nothing.key", ""))
		if _, err := Parse([]byte(withSection(`"Servers": {"a": `+server+`}`)), Options{}); err == nil || !namesCause.MatchString(err.Error()) {
			t.Errorf("%s: %v", settings, err)
		}
	}
}
