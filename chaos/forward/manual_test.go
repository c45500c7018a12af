//go:build chaos

package forward

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

const (
	operationsFolder = "../../docs/operations/"
	// arrivingSize is the number of images in each study that arrives during a procedure.
	arrivingSize = 2
	// ownStudyNumber is above the numbers of the studies that one sender creates.
	ownStudyNumber = 900_000
)

var (
	numberedStep = regexp.MustCompile(`(?m)^\d+\. .*(\n+ +.*)*`)
	shellBlock   = regexp.MustCompile("(?s)```sh\n(.*?)```")
)

func TestManual_WithholdAStudy(t *testing.T) {
	t.Parallel()
	// The reader has this long to withhold the study, so it must suffice on a busy machine.
	const stableAge = 20 * time.Second
	for name, c := range map[string]struct{ isDown, hasUserJob bool }{
		"the archive works":                        {},
		"the archive works and a user has a job":   {hasUserJob: true},
		"the archive is down":                      {isDown: true},
		"the archive is down and a user has a job": {isDown: true, hasUserJob: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newReader(t, stableAge)
			r.site.Servers[server].Forward = true
			r.Start()
			if c.isDown {
				r.site.gate.Down()
			}
			images := proctest.SyntheticStudy(ownStudyNumber, 5)
			study := store(t, r, images)[0].ParentStudy
			var userJob string
			if c.hasUserJob {
				userJob = r.submitPausedJob(study)
			}
			r.startSenders(2 * time.Second)

			if c.isDown {
				r.listUnsent(study)
			}
			if isKept := r.withhold(study); isKept == c.hasUserJob {
				t.Errorf("the study has stayed in Orthanc: %v", isKept)
			}
			if !c.hasUserJob {
				images = proctest.SyntheticStudy(ownStudyNumber, 8)
				store(t, r, images[5:])
			}
			if c.isDown {
				must(t, r.site.gate.Up())
				r.Resend()
			}

			if c.hasUserJob {
				must(t, r.Post(t.Context(), "/jobs/"+userJob+"/resume", struct{}{}, nil))
			}
			r.awaitAllImages()
			r.awaitQueued(server, 0)
			testsite.Await(t, catchUpTimeout, r.CheckIdle)
			if arrived := len(images) - len(r.site.findMissing(testsite.UIDs(images))); arrived > 0 {
				t.Errorf("%d of the %d withheld images have reached the archive", arrived, len(images))
			}
		})
	}
}

// withhold follows "Withhold a study", and reports whether that has let the study stay in Orthanc.
func (r *reader) withhold(study string) (isKept bool) {
	const heading = "Withhold a study"
	var output string
	isKept = true
	r.follow("forwarding.md", heading, map[string]func(){
		"orthanc-oauth unsent drop": func() {
			output = r.run(strings.ReplaceAll(readCommands(r.site.T, "forwarding.md", heading), "STUDY", study))
		},
		"Stop the study's sender": func() {}, // The test sends further images only if the study stays.
		"reports unfinished upload jobs": func() {
			if strings.Contains(output, "unfinished upload job") {
				r.deleteStudy(study)
				isKept = false
			}
		},
		"Look for the study in each archive": func() {}, // The test's verdict does that.
	})
	return isKept
}

func TestManual_SwitchFromTheScript(t *testing.T) {
	t.Parallel()
	const stableAge = 6 * time.Second
	r := newReader(t, stableAge)
	r.enableScript()
	r.Start()
	// The script's sweep after a start would also send a study that is still arriving.
	testsite.Await(t, time.Minute, func() error {
		if !*debian12Flag && !strings.Contains(r.Log(1<<20), "the sweep has finished") {
			return errors.New("the script's sweep has not finished")
		}
		return nil
	})
	if report, err := r.Do(t.Context(), "GET", "/dicomweb-oauth/doctor", "", nil); !strings.Contains(string(report), "switch to the setting Forward") {
		t.Errorf("the doctor reports %s, %v", report, err)
	}
	r.site.gate.Down()
	unsent := proctest.SyntheticStudy(ownStudyNumber+1, 3)
	r.listUnsent(store(t, r, unsent)[0].ParentStudy)
	must(t, r.site.gate.Up())
	r.startSenders(500 * time.Millisecond)

	// This study keeps arriving from before the reload until the restart, so the script never sees it stable.
	var slowStudy []string
	receiveImage := func() {
		image := proctest.SyntheticStudy(ownStudyNumber, len(slowStudy)+1)[len(slowStudy):]
		store(t, r, image)
		slowStudy = append(slowStudy, image[0].SOP)
	}
	receiveImage()
	r.follow("forwarding-script.md", "Switch from the script", map[string]func(){
		"#turn-it-on": func() {
			r.run(readCommands(t, "forwarding.md", "Turn it on"))
			r.site.Servers[server].Forward = true // The next start writes the configuration again.
		},
		"Wait for `StableAge`": func() {
			for endsAt := time.Now().Add(stableAge); time.Now().Before(endsAt); time.Sleep(time.Second) {
				receiveImage()
			}
		},
		"Remove `forward.lua`": func() { delete(r.Config.Settings, "LuaScripts") },
		"restart Orthanc": func() {
			receiveImage()
			r.restart()
		},
		"Resend or drop": func() {
			r.run("orthanc-oauth resend --wait --yes")
			if missing := r.site.findMissing(testsite.UIDs(unsent)); len(missing) > 0 {
				t.Errorf("after resend, the archive lacks %d images of the script's failed job", len(missing))
			}
		},
		"#send-missing-studies": r.sendMissingStudies,
	})
	r.awaitAllImages(slowStudy...)
}

func TestManual_RestoreOneInstance(t *testing.T) {
	t.Parallel()
	for name, usesScript := range map[string]bool{"with Forward": false, "with the script": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newReader(t, settingStableAge)
			r.site.Servers[server].Forward = !usesScript
			if usesScript {
				r.enableScript()
			}
			r.Start()
			// The old machine is lost with a study that it could not send.
			r.site.gate.Down()
			unsent := proctest.SyntheticStudy(ownStudyNumber, 3)
			store(t, r, unsent)
			r.Kill()
			must(t, r.site.gate.Up())

			r.follow("secrets.md", "Restore one instance", map[string]func(){
				"#debian-packages": func() {
					r.installOnEmptyMachine()
					r.startSenders(500 * time.Millisecond)
					r.awaitFurtherStudies(3)
				},
				// TestRecovery_CommandsWork runs these commands. They restore only the plugin's settings.
				"Unpack the files": func() { r.SectionSettings = nil },
				"#enable-the-script": func() {
					if usesScript {
						r.enableScript()
					}
				},
				"Restart Orthanc":          r.restart,
				"has a new host name":      func() {}, // It has kept its name.
				"have the modalities send": func() { store(t, r, unsent) },
				"#send-missing-studies":    r.sendMissingStudies,
			})
			r.awaitAllImages(testsite.UIDs(unsent)...)
		})
	}
}

// reader follows a procedure of the manual on an Orthanc at which studies keep arriving. Its archive is a real
// Orthanc too.
type reader struct {
	*member
	senders     *modalities
	stopSending func()
}

// newReader configures the Orthanc, without starting it.
func newReader(t *testing.T, stableAge time.Duration) *reader {
	t.Helper()
	testenv.RequireCommand(t, "curl")
	s := newSite(t)
	s.addOrthancArchive()
	r := &reader{senders: newModalities(t)}
	r.member = s.newReceiver("orthanc", r.senders)
	r.Config.Settings["StableAge"] = stableAge.Seconds()
	return r
}

// follow reads the numbered steps of a section. For each step, it calls the actions whose phrases the step contains,
// in the order of the text. An action that the page lacks is thus left out, as a person would leave it out.
func (r *reader) follow(page, heading string, actions map[string]func()) {
	t := r.site.T
	t.Helper()
	for _, step := range numberedStep.FindAllString(readSection(t, page, heading), -1) {
		phrases := slices.DeleteFunc(slices.Collect(maps.Keys(actions)), func(phrase string) bool { return !strings.Contains(step, phrase) })
		if len(phrases) == 0 {
			t.Fatalf("the test has no action for this step of %s:\n%s", page, step)
		}
		slices.SortFunc(phrases, func(a, b string) int { return strings.Index(step, a) - strings.Index(step, b) })
		for _, phrase := range phrases {
			actions[phrase]()
		}
	}
}

// run runs commands of the manual, and returns their output. They get the address and the configuration file of this
// Orthanc in place of the defaults, which are those of the machine's own Orthanc.
func (r *reader) run(commands string) string {
	const wrapper = `orthanc-oauth() {
		case $1 in
		init) "$BINARY" "$@" --output "$CONFIG" ;;
		send) "$BINARY" "$@" --yes "$ADDRESS" ;; # The reader agrees.
		*) "$BINARY" "$@" "$ADDRESS" ;;
		esac
	}
	`
	t := r.site.T
	t.Helper()
	shell := exec.CommandContext(t.Context(), "bash", "-c", wrapper+strings.ReplaceAll(commands, "http://127.0.0.1:8042", r.Base))
	shell.Dir = t.TempDir()
	shell.Env = append(os.Environ(), "BINARY="+r.site.binary, "ADDRESS="+r.Base, "CONFIG="+filepath.Join(r.site.Fleet.Dir(), r.Name+".json"))
	output, err := shell.CombinedOutput()
	if err != nil {
		t.Fatalf("%s%v\n%s", commands, err, output)
	}
	return string(output)
}

// listUnsent returns the output of unsent once it has the study, which is listed only after its first upload has
// failed. If the study does not appear, it returns the last output.
func (r *reader) listUnsent(study string) (output string) {
	_ = testsite.Poll(time.Minute, func() error {
		output = r.run("orthanc-oauth unsent --details")
		if !strings.Contains(output, study) {
			return errors.New("the study is not listed")
		}
		return nil
	})
	return output
}

// submitPausedJob submits a user's job for a study, and returns its id. The job is paused before it has started. It
// stands for a job that waits in a long queue, but leaves the workers free for the jobs of Forward.
func (r *reader) submitPausedJob(study string) string {
	t := r.site.T
	t.Helper()
	release := r.blockWorkers(study)
	defer release()
	job, err := r.Submit(t.Context(), server, study)
	must(t, err)
	must(t, r.Post(t.Context(), "/jobs/"+job+"/pause", struct{}{}, nil))
	return job
}

// blockWorkers has every job worker send a study to a server without OAuth, which responds only after the release.
func (r *reader) blockWorkers(study string) (release func()) {
	t := r.site.T
	t.Helper()
	released, release := context.WithCancel(t.Context())
	var uploads atomic.Int64
	blocker := r.site.Listen(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		uploads.Add(1)
		<-released.Done()
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	settings := strings.NewReader(fmt.Sprintf(`{"Url": %q}`, blocker.URL))
	_, err := r.Do(t.Context(), http.MethodPut, "/dicom-web/servers/blocker", "application/json", settings)
	must(t, err)
	workers := r.Config.Settings["ConcurrentJobs"].(int)
	for range workers {
		_, err := r.Submit(t.Context(), "blocker", study)
		must(t, err)
	}
	testsite.Await(t, time.Minute, func() error {
		if blocked := int(uploads.Load()); blocked < workers {
			return fmt.Errorf("%d of %d workers are blocked", blocked, workers)
		}
		return nil
	})
	return release
}

// enableScript loads forward.lua from the next start on, with the present time as SINCE.
func (r *reader) enableScript() {
	maps.Copy(r.Config.Settings, r.site.scriptSettings(time.Now().UTC().Format("20060102T150405")))
}

// installOnEmptyMachine starts the Orthanc as the packages do: without images, scripts and servers.
func (r *reader) installOnEmptyMachine() {
	storage := filepath.Join(r.site.Fleet.Dir(), "new-storage")
	r.Config.Settings["StorageDirectory"] = storage
	r.Config.Settings["IndexDirectory"] = storage
	delete(r.Config.Settings, "LuaScripts")
	r.SectionSettings = map[string]any{"Enabled": false}
	must(r.site.T, r.Launch())
}

// restart restarts the Orthanc when its job queue is empty.
func (r *reader) restart() {
	testsite.Await(r.site.T, catchUpTimeout, r.CheckIdle)
	r.Terminate()
	r.Start()
}

// sendMissingStudies follows that section of the manual. It first waits until the studies that Orthanc has now are
// complete and stable.
func (r *reader) sendMissingStudies() {
	t := r.site.T
	var affected []string
	must(t, r.Get(t.Context(), "/studies", &affected))
	r.awaitFurtherStudies(lateAfter + 2)
	for _, study := range affected {
		must(t, r.AwaitStable(t.Context(), study))
	}
	t.Logf("Send missing studies:\n%s", r.run(readCommands(t, "verify.md", "Send missing studies")))
}

func (r *reader) startSenders(pause time.Duration) {
	r.stopSending = r.senders.start(1, arrivingSize, pause)
}

// awaitFurtherStudies waits until at least this number of studies has arrived, each of which may bring a late image.
func (r *reader) awaitFurtherStudies(count int) {
	r.senders.awaitAcknowledged(len(r.senders.ledger()) + count*(arrivingSize+1))
}

// awaitAllImages is the verdict on a procedure. The archive must get every image that the modalities have sent during
// and after it, and the given ones.
func (r *reader) awaitAllImages(others ...string) {
	t := r.site.T
	t.Helper()
	r.awaitFurtherStudies(3)
	r.stopSending()
	wanted := append(r.senders.ledger(), others...)
	testsite.Await(t, 2*time.Minute, func() error {
		if missing := r.site.findMissing(wanted); len(missing) > 0 {
			return fmt.Errorf("the archive lacks %d of %d images", len(missing), len(wanted))
		}
		return nil
	})
	t.Logf("all %d images have arrived", len(wanted))
}

// readSection returns the text between a heading of a page and the next heading.
func readSection(t *testing.T, page, heading string) string {
	t.Helper()
	text, err := os.ReadFile(operationsFolder + page)
	must(t, err)
	_, section, isFound := strings.Cut(string(text), "# "+heading+"\n")
	if !isFound {
		t.Fatalf("%s has no section %q", page, heading)
	}
	section, _, _ = strings.Cut(section, "\n#")
	return section
}

// readCommands returns the shell blocks of a section as one script.
func readCommands(t *testing.T, page, heading string) (commands string) {
	t.Helper()
	for _, block := range shellBlock.FindAllStringSubmatch(readSection(t, page, heading), -1) {
		commands += block[1]
	}
	if commands == "" {
		t.Fatalf("the section %q of %s has no commands", heading, page)
	}
	return commands
}
