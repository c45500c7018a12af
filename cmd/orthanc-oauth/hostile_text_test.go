package main

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"unicode"
	"unicode/utf8"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/internal/app/setup"
	"orthanc-oauth/internal/datapath/reply"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/logtest"
)

// maliciousText is a name chosen by an attacker. It contains HTML, terminal and shell commands, a
// spreadsheet formula, line breaks, a right-to-left override and zero-width characters.
const maliciousText = "=1+1<img src=x onerror=harm()>$(harm);`harm`\x1b[2J\x1b]0;harm\x07\u009b2J\x7f\r\nharm\n    harm\t\u202e\u200b\u00ad\ufeff\U000e0001"

// wantPlainText fails the test if text contains invalid UTF-8, unprintable characters or an
// injected line.
func wantPlainText(t *testing.T, where, text string) {
	t.Helper()
	if !utf8.ValidString(text) {
		t.Errorf("%s: not UTF-8: %q", where, text)
	}
	for _, r := range text {
		if r != '\n' && r != '\t' && !unicode.IsPrint(r) {
			t.Errorf("%s: shows %q in %q", where, r, text)
			return
		}
	}
	for line := range strings.Lines(text) {
		if strings.HasPrefix(strings.TrimSpace(line), "harm") {
			t.Errorf("%s: a name begins a line of its own in\n%s", where, text)
			return
		}
	}
}

// responseText returns the body of a route's response as text. It unpacks the support bundle.
func responseText(t *testing.T, route string, body []byte) (text string) {
	t.Helper()
	if route != "GET bundle" {
		return string(body)
	}
	file := filepath.Join(t.TempDir(), "bundle.tar.gz")
	must(t, os.WriteFile(file, body, 0o600))
	for _, content := range readBundle(t, file) {
		text += content
	}
	return text
}

// wantValuePreserved checks that decoding the JSON in text yields maliciousText unchanged.
func wantValuePreserved(t *testing.T, where, text string) {
	t.Helper()
	var value any
	if err := json.Unmarshal([]byte(text), &value); err != nil || !strings.Contains(fmt.Sprint(value), maliciousText) {
		t.Errorf("%s: %v, or another value in %s", where, err, text)
	}
}

// Malicious text from an instance stays harmless in every route and every command.
func TestHostileText_OfAnInstanceStaysText(t *testing.T) {
	t.Parallel()
	instance := startInstanceWithText(t, diagnosis.Healthy, maliciousText).URL
	for _, route := range adminRoutes {
		_, _, res, body := requestRoute(t, instance, route)
		if wantPlainText(t, route, responseText(t, route, body)); strings.HasSuffix(res.Header.Get("Content-Type"), "json") && strings.Contains(string(body), "onerror") {
			wantValuePreserved(t, route, string(body))
		}
	}
	link := startFakeServer(t, func(m http.ResponseWriter, _ *http.Request) {
		reply.JSON(m, "x", http.StatusOK, map[string]string{"link": maliciousText})
	})
	dir := t.TempDir()
	odd := filepath.Join(dir, maliciousText)
	if machine.IsWindows {
		odd = filepath.Join(dir, regexp.MustCompile(`[<>\x00-\x1f]`).ReplaceAllString(maliciousText, "")) // not allowed in a file name
	}
	must(t, os.WriteFile(odd, []byte("0123456789abcdef0123456789abcdef"), 0o600))
	bundle := filepath.Join(dir, "bundle.tar.gz")
	lines := map[string][][]string{
		"check":         {{odd}, {"--json", odd}, {odd + "2"}},
		"schema":        {{}},
		"version":       {{}},
		"keygen":        {{"-o", odd}},
		"keyring":       {{"show", odd}, {"add", odd, odd}, {"use", odd, maliciousText}, {"remove", odd, maliciousText}},
		"serve":         {{odd}, {odd + "2"}, {"--log-format", maliciousText, odd}},
		"service":       {{maliciousText}, {"install", odd, maliciousText}}, // a valid install would change this machine
		"hash-password": {{maliciousText}, {"=harm\u202e"}},
		"ui":            {{"--token-file", odd, link}, {"--token-file", odd + "2", link}, {maliciousText}},
		"doctor":        {{"--bundle", bundle, instance}, {"--pre", odd}},
		"init":          {{maliciousText}}, // also tested below
		"watch":         {{maliciousText}}, // also tested below
		"resend":        {{instance}, {maliciousText, instance}, {"x", maliciousText}, {"--json", instance}, {"--wait", instance}},
		"verify":        {{maliciousText, instance}, {"x", "--label", maliciousText, instance}, {"x", "--since", maliciousText, instance}},
		"send":          {{maliciousText, "--all", "--yes", instance}, {"x", "--all", "--exclude", maliciousText, instance}, {"x", "--from", odd, instance}},
		"unsent":        {{"--details", instance}, {"--server", maliciousText, instance}, {"drop", "--study", maliciousText, instance}},
	}
	for _, args := range instanceCommands {
		lines[args[0]] = append(lines[args[0]], append(slices.Clone(args[1:]), instance))
		// The command resend would take the text for an archive's name, and call this machine's own Orthanc.
		if args[0] != "resend" {
			lines[args[0]] = append(lines[args[0]], append(slices.Clone(args[1:]), maliciousText))
		}
		got := runCommand(t, "", append(slices.Clone(args), "--json", instance)...)
		wantPlainText(t, args[0]+" --json", got.out+got.errOut)
		if strings.Contains(got.out, "onerror") {
			wantValuePreserved(t, args[0]+" --json", got.out)
		}
	}
	for _, cmd := range subcommands() {
		if len(lines[cmd.Name()]) == 0 {
			t.Errorf("%s is not tried; add a line", cmd.Name())
		}
		for _, args := range lines[cmd.Name()] {
			got := runCommand(t, "a-good-password\n", append([]string{cmd.Name()}, args...)...)
			wantPlainText(t, cmd.Name(), got.out+got.errOut)
		}
	}
	for name, content := range readBundle(t, bundle) {
		wantPlainText(t, "bundle, "+name, content)
	}
	watch := programCommand(t, "watch", instance)
	var output logtest.Buffer
	watch.Stdout = &output
	must(t, watch.Start())
	eventually(t, func() error {
		if !strings.Contains(output.String(), "\n"+instance) {
			return fmt.Errorf("watch shows %s", output.String())
		}
		return nil
	})
	must(t, sendStopSignal(watch, syscall.SIGINT))
	_ = watch.Wait()
	wantPlainText(t, "watch", output.String())
}

// For every provider and method, a malicious answer never appears in a command that init prints.
func TestHostileText_InInitAnswersNeverReachesPrintedCommands(t *testing.T) {
	t.Parallel()
	const injection = ";harm$IFS$(harm)\u202e"
	dir := t.TempDir()
	output := filepath.Join(dir, "o"+injection, "x.json")
	must(t, os.Mkdir(filepath.Dir(output), 0o700))
	for _, p := range setup.Providers() {
		for _, m := range p.Methods {
			args := []string{"init", p.Name, "--with", m.Name, "--dry-run", "-o", output}
			for _, q := range m.Questions {
				answer := q.Example + injection
				if q.Kind >= setup.File {
					answer = filepath.Join(dir, q.Name+injection)
					must(t, os.WriteFile(answer, []byte(`"client_email": "a@b`+injection+`"`), 0o600))
				}
				one := append(slices.Clone(args), "--"+q.Name, answer)
				for _, other := range m.Questions { // the other answers are valid, because init could otherwise reject one of them first
					if other.Name != q.Name && other.Kind <= setup.URL {
						one = append(one, "--"+other.Name, other.Example)
					}
				}
				got := runCommand(t, "", one...)
				wantNoInjectedCommand(t, strings.Join(one, " "), got.errOut) // the configuration is on standard output
				wantPlainText(t, strings.Join(one, " "), got.out+runCommand(t, "", append(one, "--json")...).out)
			}
		}
	}
	n := newInitEnv(t)
	got := runCommand(t, "", "init", "generic", "--with", "key", "--token-endpoint", n.token, "--url", n.archive, "--client-id", "x"+injection, "-o", output)
	withFile := "cp -pi CONFIGURATION-FILE "
	if machine.IsWindows {
		withFile = "service install FILE\n"
	}
	if wantNoInjectedCommand(t, "init", got.out); !strings.Contains(got.out, "--client-id CLIENT-ID ") || !strings.Contains(got.out, withFile) {
		t.Errorf("the printed commands lack their placeholders:\n%s%s", got.out, got.errOut)
	}
}

// wantNoInjectedCommand fails the test if malicious text appears in the indented commands that the
// user is meant to copy.
func wantNoInjectedCommand(t *testing.T, where, text string) {
	t.Helper()
	wantPlainText(t, where, text)
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, "    ") && strings.Contains(line, "harm") {
			t.Errorf("%s: an injected command in %s", where, line)
		}
	}
}

// An error from a provider or archive may name a person. The caller receives that text, but no
// patient's name may reach the log or the admin routes, and no name at all may reach the support
// bundle.
func TestHostileText_FromProvidersAndArchivesLeaksNoNames(t *testing.T) {
	t.Parallel()
	const patient, person = "DOE-JANE", "jane.roe@hospital.example"
	const byCaller = "ROE-RICHARD-1970-01-01" // the caller's request ID, which may appear in the log but not in the bundle
	startRejecting := func(status int, who string) string {
		text, err := json.Marshal(map[string]string{"error": "invalid_request", "error_description": who + maliciousText, "message": who + maliciousText})
		must(t, err)
		return startFakeServer(t, func(m http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			m.Header().Set("Content-Type", "application/json")
			m.Header().Set("WWW-Authenticate", `Bearer error="invalid_token", error_description="`+who+`"`)
			m.WriteHeader(status)
			_, _ = m.Write(text)
		})
	}
	p := newProcess(t, nil)
	section := p.sectionWithServerCopy("refuses")
	servers := section["Servers"].(map[string]any)
	for name, key := range map[string]string{"refuses": "Url", "grants-not": "TokenEndpoint"} {
		one := maps.Clone(servers["pacs"].(map[string]any))
		one[key] = startRejecting(http.StatusForbidden, map[string]string{"Url": patient, "TokenEndpoint": person}[key]) + "/"
		servers[name] = one
	}
	servers["grants-not"].(map[string]any)["ClientId"] = "other"
	section["SecurityLog"] = filepath.Join(p.dir, "security.log")
	p.saveConfig(section)
	p.start()
	for name, wantName := range map[string]string{"refuses": patient, "grants-not": person} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+p.data+"/"+name+"/studies", strings.NewReader("a study of "+patient))
		must(t, err)
		req.SetBasicAuth(user, password)
		req.Header.Set("X-Request-Id", byCaller)
		if err := p.do(req); err == nil || !strings.Contains(err.Error(), wantName) {
			t.Errorf("the caller does not get the error text: %v", err)
		}
	}
	bundle := filepath.Join(t.TempDir(), "b.tar.gz")
	got := runCommand(t, "", "doctor", "--token-file", filepath.Join(p.dir, "admin.token"), "--bundle", bundle, "http://"+p.admin)
	others := map[string]string{"doctor": got.out}
	for _, route := range adminRoutes {
		if strings.HasPrefix(route, "GET") {
			_, _, _, body := requestRoute(t, "http://"+p.admin, route)
			others[route] = responseText(t, route, body)
		}
	}
	p.stop()
	events, err := os.ReadFile(filepath.Join(p.dir, "security.log"))
	must(t, err)
	others["log"] = p.logs.String()
	others["security log"] = string(events)
	for name, text := range others {
		if wantPlainText(t, name, text); strings.Contains(text, patient) {
			t.Errorf("%s names a patient: %s", name, text)
		}
	}
	for name, text := range readBundle(t, bundle) {
		if wantPlainText(t, name, text); strings.Contains(text, patient) || strings.Contains(text, person) || strings.Contains(text, byCaller) {
			t.Errorf("%s in the bundle names somebody: %s", name, text)
		}
	}
}
