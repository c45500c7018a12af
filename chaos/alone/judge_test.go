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

// row is one condition.
type row struct {
	name    string
	archive behaviour // each side has an archive of its own
	query   bool      // a GET of /studies, not an upload
	curl    bool      // by curl and through a sidecar, not by Orthanc and its plugin
	slow    bool      // takes minutes

	lost bool   // Orthanc alone does not deliver, and the product has to
	says string // regular expression: what the product has to say if it does not deliver

	run func(*testing.T, *stand) (alone, product result) // a condition of the machine, instead of the archive
}

func TestAlone(t *testing.T) {
	testenv.Command(t, "curl")
	tools, missing := proctest.Find(), proctest.Find().Missing(false)
	binary, plugin := built("BINARY", "orthanc-oauth"), built("PLUGIN", "libOrthancDicomWebOAuth.so")
	if binary == "" || plugin == "" || len(missing) > 0 {
		testenv.Missing(t, "run make build, and install %v", missing)
	}
	s := newStand(t, tools, binary, plugin)
	serveDNS(t)
	rows := slices.DeleteFunc(slices.Concat(answered, timed, worded, machine, hostRows), func(r row) bool { return r.slow && !*slow })
	own, through := make(map[string]string), make(map[string]string)
	for i, r := range rows {
		if r.archive != nil {
			own[id(i)], through[id(i)] = base(t, r.archive), base(t, r.archive)
		}
	}
	o := s.orthanc(t, "orthanc", own, through, nil)
	node := s.sidecar(t, "sidecar", s.binary, s.section(through, nil))
	lines := make([]string, len(rows))
	t.Cleanup(func() {
		all := strings.Join(slices.DeleteFunc(lines, func(line string) bool { return line == "" }), "\n")
		fmt.Printf("\n| condition | Orthanc alone, or curl | product | verdict |\n|---|---|---|---|\n%s\n\n%d failed\n", all, strings.Count(all, "| FAIL"))
	})
	for i, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			var alone, product result
			switch {
			case r.run != nil:
				alone, product = r.run(t, s)
			case r.curl:
				alone, product = s.curl(t, own[id(i)], r.query), s.through(t, node, id(i), r.query)
			default:
				var both sync.WaitGroup
				both.Go(func() { alone = s.byOrthanc(t, o, "own-"+id(i), r.query) })
				product = s.byOrthanc(t, o, id(i), r.query)
				both.Wait()
			}
			fault := r.judge(alone, product)
			if tokens := s.idp.Counts().ByKey["orthanc|"+id(i)+"||"]; fault == "" && tokens > 1 {
				fault = fmt.Sprintf("took %d tokens for one request", tokens)
			}
			lines[i] = line(r.name, alone, product, fault)
			fmt.Println(lines[i])
			if fault != "" {
				t.Errorf("%s\nalone: %.500s\nproduct: %.3000s", fault, fmt.Sprint(alone), fmt.Sprint(product))
			}
		})
	}
}

// built returns the file that ORTHANC_OAUTH_ and a word name, else what make build has made.
func built(word, name string) string {
	path, _ := filepath.Abs(cmp.Or(os.Getenv("ORTHANC_OAUTH_"+word), filepath.Join("../../build", name)))
	if _, err := os.Stat(path); err != nil {
		return ""
	}
	return path
}

// base starts an archive and returns its Url.
func base(t *testing.T, b behaviour) string {
	t.Helper()
	return "http://" + listen(t, "127.0.0.1", b, nil) + "/dicom-web"
}

// id is the server of a row.
func id(i int) string { return fmt.Sprintf("row-%d", i) }

// patience is how long either side may take.
func patience() time.Duration {
	if *slow {
		return 8 * time.Minute
	}
	return time.Minute
}

// judge returns what is wrong, "" if nothing is.
func (r row) judge(alone, product result) string {
	switch {
	case r.lost && alone.delivered, !r.lost && r.says == "" && !alone.delivered:
		return "shows nothing: Orthanc alone has another result"
	case !product.delivered && r.says == "":
		return "not delivered"
	case !product.delivered && !regexp.MustCompile("(?is)"+r.says).MatchString(product.words):
		return "wrong words"
	case product.delivered && product.words != "":
		return "delivered, and counted as failed"
	case product.delivered && alone.delivered && product.body != alone.body:
		return "another answer"
	}
	return ""
}

// line is a row of the table that is printed.
func line(name string, alone, product result, fault string) string {
	verdict := "ok"
	if fault != "" {
		verdict = "FAIL: " + fault
	}
	said := strings.Join(strings.Fields(product.text+" "+product.words), " ")
	return fmt.Sprintf("| %s | %.60s | %.160s | %s |", name, strings.TrimSpace(alone.text), said, verdict)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
