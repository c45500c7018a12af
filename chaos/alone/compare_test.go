//go:build chaos

package alone

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

// comparisonRow is one condition under which the product is compared with a direct request.
type comparisonRow struct {
	name    string
	archive archiveBehaviour // each side of the comparison gets its own archive
	query   bool             // send a GET of /studies instead of an upload
	curl    bool             // compare curl with a sidecar, instead of Orthanc with the plugin
	slow    bool             // takes minutes

	onlyProductDelivers bool   // the direct request must fail, and the product must deliver
	wantError           string // regular expression for the product's explanation, if it may fail

	run func(*testing.T, *testRig) (alone, product clientResult) // replaces archive for rows that set up their own environment
}

func TestAlone(t *testing.T) {
	testenv.RequireCommand(t, "curl")
	tools, missing := proctest.FindTools(), proctest.FindTools().MissingPackages(false)
	binary, plugin := builtFile("BINARY", "orthanc-oauth"), builtFile("PLUGIN", "libOrthancDicomWebOAuth.so")
	if binary == "" || plugin == "" || len(missing) > 0 {
		testenv.SkipOrFail(t, "run make build, and install %v", missing)
	}
	s := newTestRig(t, tools, binary, plugin)
	serveDNS(t)
	rows := slices.DeleteFunc(slices.Concat(unusualResponseRows, timingRows, errorMessageRows, machineRows, hostRows), func(r comparisonRow) bool { return r.slow && !*slowFlag })
	own, through := make(map[string]string), make(map[string]string)
	for i, r := range rows {
		if r.archive != nil {
			own[serverName(i)], through[serverName(i)] = startArchiveURL(t, r.archive), startArchiveURL(t, r.archive)
		}
	}
	o := s.startOrthanc(t, "orthanc", own, through, nil)
	node := s.startSidecar(t, "sidecar", s.binary, s.oauthSection(through, nil))
	lines := make([]string, len(rows))
	t.Cleanup(func() {
		all := strings.Join(slices.DeleteFunc(lines, func(line string) bool { return line == "" }), "\n")
		fmt.Printf("\n| condition | Orthanc alone, or curl | product | verdict |\n|---|---|---|---|\n%s\n\n%d failed\n", all, strings.Count(all, "| FAIL"))
	})
	for i, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			var alone, product clientResult
			switch {
			case r.run != nil:
				alone, product = r.run(t, s)
			case r.curl:
				alone, product = s.requestByCurl(t, own[serverName(i)], r.query), s.requestThroughSidecar(t, node, serverName(i), r.query)
			default:
				var both sync.WaitGroup
				both.Go(func() { alone = s.requestByOrthanc(t, o, "own-"+serverName(i), r.query) })
				product = s.requestByOrthanc(t, o, serverName(i), r.query)
				both.Wait()
			}
			fault := r.failureReason(alone, product)
			if tokens := s.idp.Counts().ByKey["orthanc|"+serverName(i)+"||"]; fault == "" && tokens > 1 {
				fault = fmt.Sprintf("took %d tokens for one request", tokens)
			}
			lines[i] = formatRow(r.name, alone, product, fault)
			fmt.Println(lines[i])
			if fault != "" {
				t.Errorf("%s\nalone: %.500s\nproduct: %.3000s", fault, fmt.Sprint(alone), fmt.Sprint(product))
			}
		})
	}
}

// builtFile returns the path in the environment variable ORTHANC_OAUTH_<suffix>. If that variable
// is unset, it returns the path of name in the build folder. It returns "" if the file does not
// exist.
func builtFile(suffix, name string) string {
	path, _ := filepath.Abs(cmp.Or(os.Getenv("ORTHANC_OAUTH_"+suffix), filepath.Join("../../build", name)))
	if _, err := os.Stat(path); err != nil {
		return ""
	}
	return path
}

// startArchiveURL starts an archive and returns its DICOMweb URL.
func startArchiveURL(t *testing.T, b archiveBehaviour) string {
	t.Helper()
	return "http://" + startArchive(t, "127.0.0.1", b, nil) + "/dicom-web"
}

// serverName returns the name of the server of row i.
func serverName(i int) string { return fmt.Sprintf("row-%d", i) }

// requestTimeout returns how long a request of either side may take.
func requestTimeout() time.Duration {
	if *slowFlag {
		return 8 * time.Minute
	}
	return time.Minute
}

// failureReason returns why the row fails, or "" if it passes.
func (r comparisonRow) failureReason(alone, product clientResult) string {
	switch {
	case r.onlyProductDelivers && alone.delivered, !r.onlyProductDelivers && r.wantError == "" && !alone.delivered:
		return "shows nothing: Orthanc alone has another result"
	case !product.delivered && r.wantError == "":
		return "not delivered"
	case !product.delivered && !regexp.MustCompile("(?is)"+r.wantError).MatchString(product.explanation):
		return "the explanation names a wrong cause"
	case product.delivered && product.explanation != "":
		return "delivered, and counted as failed"
	case product.delivered && alone.delivered && product.body != alone.body:
		return "the response bodies differ"
	}
	return ""
}

// formatRow returns a line of the printed table.
func formatRow(name string, alone, product clientResult, fault string) string {
	verdict := "ok"
	if fault != "" {
		verdict = "FAIL: " + fault
	}
	description := strings.Join(strings.Fields(product.text+" "+product.explanation), " ")
	return fmt.Sprintf("| %s | %.60s | %.160s | %s |", name, strings.TrimSpace(alone.text), description, verdict)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
