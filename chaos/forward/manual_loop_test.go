//go:build chaos

package forward

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/testkit/waitfor"
)

const (
	loopUser     = "admin"
	loopPassword = "pass-w0rd"
	stopMessage  = "Stopped before the end of the list."
)

var (
	codeBlock = regexp.MustCompile("(?s)```\\w+\n(.*?)```")

	// asciiMarks are lines with which a reader may mark a study, or which would change the JSON. The echo of dash
	// cuts a line at its backslash.
	asciiMarks = []string{"# ID", "#ID", "ID do not send", "ID ?", "-ID", "ID-", "ID ID", `ID\c`, `ID\nno`, `ID", "ID`, `ID"]}`}
	// unicodeMarks vanish if a loop deletes unexpected bytes. In UTF-16, the dagger consists of two spaces, and the
	// Chinese characters contain a CR and an LF.
	unicodeMarks = []string{"ID ✗", "× ID", "ID нет", "ID †", "ID 不要", "ID 上", "不ID", "ID 🚫", "ID\u0336"}
)

// shell runs the loop of "Send missing studies" from one page of the manual.
type shell struct {
	command []string
	page    string
	prelude string
	// addLogin changes the loop as the page says for an Orthanc with a login.
	addLogin func(t *testing.T, loop string) string
}

func TestManual_Loop(t *testing.T) {
	t.Parallel()
	testenv.RequireCommand(t, "curl")
	for _, name := range []string{"dash", "bash"} {
		t.Run(name, func(t *testing.T) {
			testLoop(t, shell{command: []string{name, "-c"}, page: "verify.md", addLogin: addNetrc})
		})
	}
}

// TestPowerShell_Loop has its own prefix, because the suite runs it only if it can get PowerShell.
func TestPowerShell_Loop(t *testing.T) {
	sh := shell{command: []string{"pwsh", "-NoProfile", "-NonInteractive", "-Command"}, page: "../install/windows.md", addLogin: addCredential}
	testLoop(t, sh)
	t.Run("with the default encoding of Windows PowerShell", func(t *testing.T) {
		sh.prelude = "$PSDefaultParameterValues['Get-Content:Encoding'] = 1252\n"
		testSavedFiles(t, sh)
	})
}

func testLoop(t *testing.T, sh shell) {
	testenv.RequireCommand(t, sh.command[0])
	for name, test := range map[string]func(*testing.T, shell){
		"a new study does not wait":        testNewStudyPasses,
		"it sends only unmarked lines":     testSavedFiles,
		"it continues after one bad study": testBadStudies,
		"it stops with Orthanc":            testOrthancStops,
		"it stops without a login":         testLogin,
	} {
		t.Run(name, func(t *testing.T) { test(t, sh) })
	}
}

// testNewStudyPasses holds back the archive's responses, so the new study can be uploaded only if the older ones have
// left a worker free.
func testNewStudyPasses(t *testing.T, sh shell) {
	const workers = 4
	m := newMigration(t, sh)
	m.Config.Settings["ConcurrentJobs"] = workers
	m.Start()
	older := m.storeStudies(t, workers+1)
	m.Terminate()
	m.site.Servers[server].Forward = true
	m.Start()
	m.awaitQueued(server, 0)

	release := m.archive.Stall()
	wait := m.startLoop(t, m.readLoop(t), strings.Join(older, "\n")+"\n")
	m.awaitUpload(t, older[0])
	m.awaitUpload(t, m.storeStudies(t, 1)[0])
	var jobs []struct{ Priority int }
	must(t, m.Get(t.Context(), "/jobs?expand", &jobs))
	if len(jobs) != 2 || min(jobs[0].Priority, jobs[1].Priority) != -2 || max(jobs[0].Priority, jobs[1].Priority) != -1 {
		t.Errorf("the priorities of the jobs are %v, want one job of the loop with -2 and one of Forward with -1", jobs)
	}

	release()
	m.checkCopies(t, wait(), 1, older...)
}

func testSavedFiles(t *testing.T, sh shell) {
	marks := slices.Concat(asciiMarks, unicodeMarks)
	const spaced = "\n  ONE \n \t\n\nMARKS\n\u00a0\n\u00a0TWO\u00a0\t\n\n"
	files := map[string]struct {
		layout, lineBreak string
		encoding          encoding.Encoding
		marks             []string
	}{
		"spaces and blank lines": {spaced, "\n", unicode.UTF8, marks},
		"no final line break":    {"ONE\nMARKS\nTWO", "\n", unicode.UTF8, marks},
		"CRLF":                   {spaced, "\r\n", unicode.UTF8, marks},
		"CR":                     {spaced, "\r", unicode.UTF8, marks},
		"byte order mark":        {"ONE\nMARKS\nTWO", "\r\n", unicode.UTF8BOM, marks},
		"UTF-16 LE":              {spaced, "\r\n", unicode.UTF16(unicode.LittleEndian, unicode.UseBOM), marks},
		"UTF-16 BE":              {"ONE\nMARKS\nTWO", "\n", unicode.UTF16(unicode.BigEndian, unicode.UseBOM), marks},
		"Windows-1252":           {"ONE\nMARKS\nTWO\nMARKS", "\n", charmap.Windows1252, []string{"× ID", "ID †", "ID ×"}},
	}
	if sh.command[0] != "pwsh" { // Only tools for Linux, such as sed, append text after the CR of a line.
		appended := files["CRLF"]
		appended.marks = []string{"ID\r # do not send", "ID\r?"}
		files["a mark after the CR"] = appended
	}
	m := newMigration(t, sh)
	m.Config.Settings["JobsHistorySize"] = 100
	m.Start()

	// The loops run side by side, because each waits a second for each study.
	var checks []func()
	for name, file := range files {
		studies := m.storeStudies(t, 3)
		marked := strings.ReplaceAll(strings.Join(file.marks, "\n"), "ID", studies[2])
		text := strings.NewReplacer("ONE", studies[0], "TWO", studies[1], "MARKS", marked).Replace(file.layout)
		saved, err := file.encoding.NewEncoder().String(strings.ReplaceAll(text, "\n", file.lineBreak))
		must(t, err)
		wait := m.startLoop(t, m.readLoop(t), saved)
		checks = append(checks, func() {
			t.Run(name, func(t *testing.T) {
				output := wait()
				m.checkCopies(t, output, 1, studies[:2]...)
				m.checkCopies(t, output, 0, studies[2])
				want := len(file.marks) * strings.Count(file.layout, "MARKS")
				if got := strings.Count(output, " Skipped\n"); got != want {
					t.Errorf("the loop reports %d skipped lines, want %d:\n%s", got, want, output)
				}
			})
		})
	}
	for _, check := range checks {
		check()
	}
}

func testBadStudies(t *testing.T, sh shell) {
	m := newMigration(t, sh)
	m.Config.Settings["MaximumStorageCacheSize"] = 0 // The cache would still have the removed file.
	m.Start()
	studies := m.storeStudies(t, 3)
	deleted, failing, good := studies[0], studies[1], studies[2]
	_, err := m.Do(t.Context(), http.MethodDelete, "/studies/"+deleted, "", nil)
	must(t, err)
	removeImageFile(t, m, failing)

	output := m.startLoop(t, m.readLoop(t), strings.Join(studies, "\n"))()
	checkOutput(t, output, deleted, failing+" Failure\n", good+" Success\n")
	m.checkCopies(t, output, 1, good)
}

// removeImageFile deletes the file of a study's image behind Orthanc's back, so that the study's job fails.
func removeImageFile(t *testing.T, m *migration, study string) {
	t.Helper()
	var images []struct{ FileUUID string }
	must(t, m.Get(t.Context(), "/studies/"+study+"/instances", &images))
	name := images[0].FileUUID
	must(t, os.Remove(filepath.Join(m.site.Storage(), name[:2], name[2:4], name)))
}

func testOrthancStops(t *testing.T, sh shell) {
	m := newMigration(t, sh)
	m.Start()
	studies := m.storeStudies(t, 2)
	defer m.archive.Stall()()
	wait := m.startLoop(t, m.readLoop(t), strings.Join(studies, "\n"))
	m.awaitUpload(t, studies[0])
	m.Kill()

	output := wait()
	checkOutput(t, output, studies[0], stopMessage)
	if strings.Contains(output, studies[1]) {
		t.Errorf("the reader continues at the last printed ID, which must be that of the interrupted study:\n%s", output)
	}
}

func testLogin(t *testing.T, sh shell) {
	m := newMigration(t, sh)
	m.Config.User = loopUser
	m.Config.Password = loopPassword
	m.Start()
	studies := m.storeStudies(t, 2)
	list := strings.Join(studies, "\n")

	checkOutput(t, m.startLoop(t, m.readLoop(t), list)(), "401", stopMessage)
	output := m.startLoop(t, sh.addLogin(t, m.readLoop(t)), list)()
	checkOutput(t, output, studies[0]+" Success\n", studies[1]+" Success\n")
	m.checkCopies(t, output, 1, studies...)
}

func addNetrc(_ *testing.T, loop string) string {
	netrc := fmt.Sprintf("echo 'machine 127.0.0.1 login %s password %s' > ~/.netrc\n", loopUser, loopPassword)
	return netrc + strings.Replace(loop, "curl ", "curl --netrc ", 1)
}

// addCredential replaces the prompt for the password by a function that works only once.
func addCredential(t *testing.T, loop string) string {
	t.Helper()
	prompt := fmt.Sprintf(`function Get-Credential {
		if ($script:prompts++) { throw "a second prompt" }
		[pscredential]::new("%s", (ConvertTo-SecureString -AsPlainText -Force "%s"))
	}
	`, loopUser, loopPassword)
	return prompt + readBlock(t, "../install/windows.md", "Get-Credential") + loop
}

// migration is an Orthanc whose studies a reader sends with the loop.
type migration struct {
	*member
	shell   shell
	archive *stow.Archive
	images  map[string]string // It has the UID of each study's only image, by the study's ID.
}

// newMigration configures the Orthanc, without starting it.
func newMigration(t *testing.T, sh shell) *migration {
	t.Helper()
	s := newSite(t)
	archive := s.AddServer(server, false)
	return &migration{member: s.newMember("orthanc", nil), shell: sh, archive: archive, images: map[string]string{}}
}

// storeStudies stores further studies in Orthanc, and returns their IDs.
func (m *migration) storeStudies(t *testing.T, count int) (studies []string) {
	t.Helper()
	for range count {
		images := proctest.SyntheticStudy(len(m.images), 1)
		study := store(t, m, images)[0].ParentStudy
		m.images[study] = images[0].SOP
		studies = append(studies, study)
	}
	return studies
}

// readLoop returns the loop with the address of this Orthanc in place of that of the machine's own.
func (m *migration) readLoop(t *testing.T) string {
	t.Helper()
	return m.shell.prelude + strings.ReplaceAll(readBlock(t, m.shell.page, "/stow"), "http://127.0.0.1:8042", m.Base)
}

// startLoop saves the list and starts the loop. The returned function waits for its end, and returns its output.
func (m *migration) startLoop(t *testing.T, loop, list string) (wait func() string) {
	t.Helper()
	folder := t.TempDir()
	must(t, os.WriteFile(filepath.Join(folder, "studies.txt"), []byte(list), 0o600))
	ctx, cancel := context.WithTimeout(t.Context(), waitfor.HangTimeout)
	t.Cleanup(cancel)

	var output strings.Builder
	cmd := exec.CommandContext(ctx, m.shell.command[0], slices.Concat(m.shell.command[1:], []string{loop})...)
	cmd.Dir = folder
	// In a UTF-8 locale, which most readers have, grep and bash mishandle the lines of other encodings.
	cmd.Env = append(os.Environ(), "HOME="+folder, "LANG=C.UTF-8", "POWERSHELL_TELEMETRY_OPTOUT=1", "POWERSHELL_UPDATECHECK=Off")
	cmd.Stdout = &output
	cmd.Stderr = &output
	// The loop runs in a subshell, which would survive the death of its parent.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	must(t, cmd.Start())
	return func() string {
		if cmd.Wait() != nil && ctx.Err() != nil {
			t.Errorf("the loop has not ended:\n%s", &output)
		}
		return output.String()
	}
}

// awaitUpload waits until the upload of a study has reached the archive, which may not have responded yet.
func (m *migration) awaitUpload(t *testing.T, study string) {
	t.Helper()
	testsite.Await(t, waitfor.HangTimeout, func() error {
		if _, isUploaded := m.archive.LastUploads()[m.images[study]]; !isUploaded {
			return errors.New("the archive has got no upload of the study " + study)
		}
		return nil
	})
}

// checkCopies checks how often the archive has stored each of the studies once Orthanc has no open job.
func (m *migration) checkCopies(t *testing.T, output string, want int, studies ...string) {
	t.Helper()
	testsite.Await(t, waitfor.HangTimeout, m.CheckIdle)
	for _, study := range studies {
		if got := m.archive.Copies(m.images[study]); got != want {
			t.Errorf("the archive has got %s %d times, want %d; the loop printed:\n%s", study, got, want, output)
		}
	}
}

func checkOutput(t *testing.T, output string, wanted ...string) {
	t.Helper()
	for _, want := range wanted {
		if !strings.Contains(output, want) {
			t.Errorf("the loop has not printed %q:\n%s", want, output)
		}
	}
}

// readBlock returns the code block of "Send missing studies" that contains a phrase.
func readBlock(t *testing.T, page, phrase string) string {
	t.Helper()
	for _, block := range codeBlock.FindAllStringSubmatch(readSection(t, page, "Send missing studies"), -1) {
		if strings.Contains(block[1], phrase) {
			return block[1]
		}
	}
	t.Fatalf("%s has no commands with %q", page, phrase)
	return ""
}
