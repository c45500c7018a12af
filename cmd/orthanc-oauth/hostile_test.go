package main

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"unicode"
	"unicode/utf8"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/reply"
	"orthanc-oauth/internal/app/setup"
)

// harm is what a name can be that somebody else has chosen: HTML, commands of a terminal and
// of a shell, a formula, a line of its own, marks that turn a line around or have no width.
const harm = "=1+1<img src=x onerror=harm()>$(harm);`harm`\x1b[2J\x1b]0;harm\x07\u009b2J\x7f\r\nharm\n    harm\t\u202e\u200b\u00ad\ufeff\U000e0001"

// staysText finds what of a text is more than text where it is shown.
func staysText(t *testing.T, where, text string) {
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

// sameValue finds out whether a program that reads JSON gets what was said.
func sameValue(t *testing.T, where, text string) {
	t.Helper()
	var value any
	if err := json.Unmarshal([]byte(text), &value); err != nil || !strings.Contains(fmt.Sprint(value), harm) {
		t.Errorf("%s: %v, or another value in %s", where, err, text)
	}
}

// TestHostileText_OfAnInstanceStaysText in every route and every command.
func TestHostileText_OfAnInstanceStaysText(t *testing.T) {
	t.Parallel()
	instance := saying(t, admin.Healthy, harm).URL
	for _, route := range adminRoutes {
		_, _, res, body := askRoute(t, instance, route)
		if staysText(t, route, string(body)); strings.HasSuffix(res.Header.Get("Content-Type"), "json") && strings.Contains(string(body), "onerror") {
			sameValue(t, route, string(body))
		}
	}
	link := hostile(t, func(w http.ResponseWriter, _ *http.Request) {
		reply.JSON(w, "x", http.StatusOK, map[string]string{"link": harm})
	})
	dir := t.TempDir()
	odd := filepath.Join(dir, harm)
	must(t, os.WriteFile(odd, []byte("0123456789abcdef0123456789abcdef"), 0o600))
	bundle := filepath.Join(dir, "bundle.tar.gz")
	lines := map[string][][]string{
		"check":         {{odd}, {"--json", odd}, {odd + "2"}},
		"schema":        {{}},
		"version":       {{}},
		"keygen":        {{"-o", odd}},
		"keyring":       {{"show", odd}, {"add", odd, odd}, {"use", odd, harm}, {"remove", odd, harm}},
		"serve":         {{odd}, {odd + "2"}, {"--log-format", harm, odd}},
		"hash-password": {{harm}, {"=harm\u202e"}},
		"ui":            {{"--token-file", odd, link}, {"--token-file", odd + "2", link}, {harm}},
		"doctor":        {{"--bundle", bundle, instance}, {"--pre", odd}},
		"init":          {{harm}}, // and below
		"watch":         {{harm}}, // and below
		"resend":        {{instance}, {harm, instance}, {"--json", instance}},
	}
	for _, args := range asking {
		lines[args[0]] = append(lines[args[0]], append(slices.Clone(args[1:]), instance), append(slices.Clone(args[1:]), harm))
		got := command(t, "", append(slices.Clone(args), "--json", instance)...)
		staysText(t, args[0]+" --json", got.out+got.errOut)
		if strings.Contains(got.out, "onerror") {
			sameValue(t, args[0]+" --json", got.out)
		}
	}
	for _, cmd := range commands() {
		if len(lines[cmd.Name()]) == 0 {
			t.Errorf("%s is not tried; add a line", cmd.Name())
		}
		for _, args := range lines[cmd.Name()] {
			got := command(t, "a-good-password\n", append([]string{cmd.Name()}, args...)...)
			staysText(t, cmd.Name(), got.out+got.errOut)
		}
	}
	for name, content := range unpacked(t, bundle) {
		staysText(t, "bundle, "+name, content)
	}
	watch := program(t, "watch", instance)
	var seen syncBuffer
	watch.Stdout = &seen
	must(t, watch.Start())
	eventually(t, func() error {
		if !strings.Contains(seen.String(), "\n"+instance) {
			return fmt.Errorf("watch shows %s", seen.String())
		}
		return nil
	})
	must(t, watch.Process.Signal(syscall.SIGINT))
	_ = watch.Wait()
	staysText(t, "watch", seen.String())
}

// TestHostileText_OfAnswersIsInNoCommand that init prints, whoever it asks for.
func TestHostileText_OfAnswersIsInNoCommand(t *testing.T) {
	t.Parallel()
	const spoilt = ";harm$IFS$(harm)\u202e"
	dir := t.TempDir()
	output := filepath.Join(dir, "o"+spoilt, "x.json")
	must(t, os.Mkdir(filepath.Dir(output), 0o700))
	for _, p := range setup.Providers() {
		for _, w := range p.Ways {
			args := []string{"init", p.Name, "--with", w.Name, "--dry-run", "-o", output}
			for _, q := range w.Ask {
				answer := q.Such + spoilt
				if q.Kind >= setup.File {
					answer = filepath.Join(dir, q.Name+spoilt)
					must(t, os.WriteFile(answer, []byte(`"client_email": "a@b`+spoilt+`"`), 0o600))
				}
				one := append(slices.Clone(args), "--"+q.Name, answer)
				for _, other := range w.Ask { // alone: another one may be refused first
					if other.Name != q.Name && other.Kind <= setup.URL {
						one = append(one, "--"+other.Name, other.Such)
					}
				}
				got := command(t, "", one...)
				noCommand(t, strings.Join(one, " "), got.errOut) // the configuration is on standard output
				staysText(t, strings.Join(one, " "), got.out+command(t, "", append(one, "--json")...).out)
			}
		}
	}
	n := newNewcomer(t)
	got := command(t, "", "init", "generic", "--with", "key", "--token-endpoint", n.token, "--url", n.archive, "--client-id", "x"+spoilt, "-o", output)
	if noCommand(t, "init", got.out); !strings.Contains(got.out, "--client-id CLIENT-ID ") || !strings.Contains(got.out, "cp -p CONFIGURATION-FILE ") {
		t.Errorf("nothing says what to put there:\n%s%s", got.out, got.errOut)
	}
}

// noCommand finds a name of somebody else's in the commands that are to be copied.
func noCommand(t *testing.T, where, text string) {
	t.Helper()
	staysText(t, where, text)
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, "    ") && strings.Contains(line, "harm") {
			t.Errorf("%s: a command of others in %s", where, line)
		}
	}
}

// TestHostileText_OfProvidersAndArchivesNamesNobody: a caller is told who is meant, and the
// log, the lists and a stranger are not.
func TestHostileText_OfProvidersAndArchivesNamesNobody(t *testing.T) {
	t.Parallel()
	const patient, person = "DOE-JANE", "jane.roe@hospital.example"
	const byCaller = "ROE-RICHARD-1970-01-01" // whose own id is in the log, and goes no further
	says := func(status int, who string) string {
		text, err := json.Marshal(map[string]string{"error": "invalid_request", "error_description": who + harm, "message": who + harm})
		must(t, err)
		return hostile(t, func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("WWW-Authenticate", `Bearer error="invalid_token", error_description="`+who+`"`)
			w.WriteHeader(status)
			_, _ = w.Write(text)
		})
	}
	p := newProcess(t, nil)
	section := p.sectionWith("refuses")
	servers := section["Servers"].(map[string]any)
	for name, key := range map[string]string{"refuses": "Url", "grants-not": "TokenEndpoint"} {
		one := maps.Clone(servers["pacs"].(map[string]any))
		one[key] = says(http.StatusForbidden, map[string]string{"Url": patient, "TokenEndpoint": person}[key]) + "/"
		servers[name] = one
	}
	servers["grants-not"].(map[string]any)["ClientId"] = "other"
	section["SecurityLog"] = filepath.Join(p.dir, "security.log")
	p.save(section)
	p.start()
	for name, told := range map[string]string{"refuses": patient, "grants-not": person} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+p.data+"/"+name+"/studies", strings.NewReader("a study of "+patient))
		must(t, err)
		req.SetBasicAuth(user, password)
		req.Header.Set("X-Request-Id", byCaller)
		if err := p.do(req); err == nil || !strings.Contains(err.Error(), told) {
			t.Errorf("the caller is not told: %v", err)
		}
	}
	bundle := filepath.Join(t.TempDir(), "b.tar.gz")
	said := command(t, "", "doctor", "--token-file", filepath.Join(p.dir, "admin.token"), "--bundle", bundle, "http://"+p.admin)
	others := map[string]string{"doctor": said.out, "log": p.logs.String()}
	for _, route := range adminRoutes {
		if strings.HasPrefix(route, "GET") {
			_, _, _, body := askRoute(t, "http://"+p.admin, route)
			others[route] = string(body)
		}
	}
	p.stop()
	events, err := os.ReadFile(filepath.Join(p.dir, "security.log"))
	must(t, err)
	others["security log"] = string(events)
	for name, text := range others {
		if staysText(t, name, text); strings.Contains(text, patient) {
			t.Errorf("%s names a patient: %s", name, text)
		}
	}
	for name, text := range unpacked(t, bundle) {
		if staysText(t, name, text); strings.Contains(text, patient) || strings.Contains(text, person) || strings.Contains(text, byCaller) {
			t.Errorf("%s in the bundle names somebody: %s", name, text)
		}
	}
}
