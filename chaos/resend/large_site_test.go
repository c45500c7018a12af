//go:build chaos

package resend

import (
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
)

var imagesFlag = flag.Int("resend.images", 1_000_000, "old images in a large database; forwarding is measured with three times as many")

// stableAge is the time after which a new study is due.
const stableAge = time.Second

// These statements add %[1]d studies of 100 images, each with a patient and a series. The images have no
// tags and no files, which a search by label does not read.
const (
	postgresFiller = `SET session_replication_role = replica;
		INSERT INTO Resources(internalId, resourceType, publicId, parentId)
			SELECT 1e9 + level * %[1]d + i, level, level || '-' || i, CASE WHEN level > 0 THEN 1e9 + (level - 1) * %[1]d + i END
			FROM generate_series(0, 2) level, generate_series(0, %[1]d - 1) i;
		INSERT INTO Resources(internalId, resourceType, publicId, parentId)
			SELECT 2e9 + i, 3, '3-' || i, 1e9 + 2 * %[1]d + i / 100 FROM generate_series(0, 100 * %[1]d - 1) i;
		ANALYZE;
		SELECT 0`
	sqliteFiller = `CREATE TEMP TABLE numbers AS
			WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i + 1 < 100 * %[1]d) SELECT i FROM n;
		INSERT INTO Resources SELECT 1000 + i, i / %[1]d + 1, 'parent-' || i, CASE WHEN i >= %[1]d THEN 1000 + i - %[1]d END
			FROM numbers WHERE i < 3 * %[1]d;
		INSERT INTO Resources SELECT 1000 + 3 * %[1]d + i, 4, 'image-' || i, 1000 + 2 * %[1]d + i / 100 FROM numbers;
		INSERT INTO AttachedFiles(id, fileType, uuid, compressedSize, uncompressedSize, compressionType)
			SELECT internalId, 1, publicId, 1, 1, 1 FROM Resources WHERE publicId LIKE 'image-%%'`
)

// largeSite forwards new studies to mainServer, and makes its unsent studies with jobs to otherServer.
type largeSite struct {
	*site
	studies int
}

func newEmptySite(t *testing.T) *largeSite {
	t.Helper()
	s := &largeSite{site: newSite(t)}
	s.AddServer(mainServer, true)
	s.AddServer(otherServer, false)
	s.Settings["StableAge"] = stableAge.Seconds()
	return s
}

func newPostgresSite(t *testing.T, images int) *largeSite {
	t.Helper()
	s := newEmptySite(t)
	s.fillPostgres(images)
	return s
}

func (s *largeSite) fillPostgres(images int) {
	s.T.Helper()
	s.StartDatabase()
	s.startMember("first", 0).Terminate() // Orthanc creates the tables.
	s.query(fmt.Sprintf(postgresFiller, images/instancesPerStudy))
}

func newSQLiteSite(t *testing.T, images int) *largeSite {
	t.Helper()
	s := newEmptySite(t)
	s.startMember("first", 0).Terminate() // Orthanc creates the tables.
	s.fillSQLite(images)
	return s
}

func (s *largeSite) fillSQLite(images int) {
	s.T.Helper()
	const runSQL = "import sqlite3, sys; sqlite3.connect(sys.argv[1]).executescript(sys.argv[2])"
	fill := exec.CommandContext(s.T.Context(), "python3", "-c", runSQL, filepath.Join(s.Storage(), "index"), fmt.Sprintf(sqliteFiller, images/instancesPerStudy))
	if output, err := fill.CombinedOutput(); err != nil {
		s.T.Fatalf("%v: %s", err, output)
	}
}

func (s *largeSite) query(statement string) float64 {
	s.T.Helper()
	result, err := s.Database.QueryNumber(s.T.Context(), statement)
	must(s.T, err)
	return result
}

// databaseSeconds returns the processor time of PostgreSQL's processes, including those that have ended.
// Fields 14 to 17 of proc_pid_stat(5) have it in hundredths of a second.
func (s *largeSite) databaseSeconds() float64 {
	return s.query(`SELECT sum(split_part(pg_read_file('/proc/' || pid || '/stat', 0, 1000, true), ' ', field)::bigint) / 100
		FROM (SELECT pid FROM pg_stat_activity UNION SELECT split_part(pg_read_file('postmaster.pid'), E'\n', 1)::int) processes,
		generate_series(14, 17) field`)
}

func (s *largeSite) storeStudy(m *member, images int) *study {
	s.T.Helper()
	s.studies++
	created := &study{number: s.studies}
	for number := range images {
		instance := newInstance(created.number, number+1)
		stored, err := m.store(s.T.Context(), instance)
		must(s.T, err)
		created.id = stored.ParentStudy
		created.ids = append(created.ids, stored.ID)
		created.uids = append(created.uids, instance.SOP)
	}
	return created
}

// forwardStudy returns how long after it was due a new study has arrived.
func (s *largeSite) forwardStudy(m *member) time.Duration {
	s.T.Helper()
	uids := s.storeStudy(m, 1).uids
	dueAt := time.Now().Add(stableAge)
	testsite.Await(s.T, loadTimeout, func() error { return s.Archive(mainServer).CheckHas(uids) })
	return s.Archive(mainServer).LastUploads()[uids[0]].Sub(dueAt)
}

// awaitFirstSearch relies on the worker, which starts no job while it searches.
func (s *largeSite) awaitFirstSearch(m *member) {
	s.T.Helper()
	m.listUnsent() // This causes a refresh.
	s.T.Logf("the first search of %s has delayed a study by %.1f s", m.Name, s.forwardStudy(m).Seconds())
}

// failStudy sends a study to otherServer, whose archive stays in the mode, and waits until it is listed.
func (s *largeSite) failStudy(m *member, unsent *study, mode stow.Mode) *study {
	s.T.Helper()
	s.Archive(otherServer).SetMode(s.T, mode)
	_, err := m.Submit(s.T.Context(), otherServer, unsent.id)
	must(s.T, err)
	m.awaitLabelled(unsent, true)
	return unsent
}

// holdImage returns a new study with one held image.
func (s *largeSite) holdImage(m *member) *study {
	s.T.Helper()
	return s.failStudy(m, s.storeStudy(m, 2), stow.Refusing)
}

func (m *member) awaitLabelled(s *study, want bool) {
	m.t.Helper()
	testsite.Await(m.t, loadTimeout, func() error {
		isLabelled := slices.ContainsFunc(s.ids, func(id string) bool {
			var labels []string
			m.get("/instances/"+id+"/labels", &labels)
			return len(labels) > 0
		})
		if isLabelled != want {
			return fmt.Errorf("study %d has a labelled image: %t", s.number, isLabelled)
		}
		return nil
	})
}

// awaitListed waits until a study's entries for otherServer have the form "IMAGES STATE HOLD", or until there
// are none if want is "".
func (m *member) awaitListed(s *study, want string) {
	m.t.Helper()
	testsite.Await(m.t, loadTimeout, func() error {
		var got string
		for _, entry := range m.listUnsent() {
			if entry.Study == s.id && entry.Server == otherServer {
				got += fmt.Sprintln(entry.Instances, entry.State, entry.Hold)
			}
		}
		if strings.TrimSpace(got) != want {
			return fmt.Errorf("%s lists study %d as %q, want %q", m.Name, s.number, got, want)
		}
		return nil
	})
}

func (m *member) drop(s *study) {
	m.t.Helper()
	m.post("/dicomweb-oauth/unsent/drop", map[string]string{"server": otherServer, "study": s.id}, nil)
	m.awaitLabelled(s, false)
}

// timeStop is like terminate, but gives slow calls all the time they need.
func (m *member) timeStop() time.Duration {
	m.t.Helper()
	startedAt := time.Now()
	must(m.t, m.Signal(syscall.SIGTERM))
	m.awaitExit()
	m.wantCleanExit()
	return time.Since(startedAt)
}

func (m *member) awaitExit() {
	m.t.Helper()
	select {
	case <-m.Done():
	case <-time.After(loadTimeout):
		m.t.Fatalf("%s does not stop", m.Name)
	}
}

func (m *member) wantCleanExit() {
	m.t.Helper()
	if m.ExitCode() != 0 {
		m.t.Errorf("%s has ended with %s after SIGTERM:\n%s", m.Name, m.State(), m.Log(2000))
	}
}

func (m *member) reset() {
	m.t.Helper()
	const started = "Orthanc has started"
	starts := m.countLogged(started)
	m.post("/tools/reset", struct{}{}, nil)
	testsite.Await(m.t, loadTimeout, func() error {
		if !m.Running() {
			m.t.Fatalf("%s has ended with %s after a reset:\n%s", m.Name, m.State(), m.Log(2000))
		}
		if m.countLogged(started) == starts {
			return fmt.Errorf("%s has not started again", m.Name)
		}
		return m.CheckServerRegistered(m.t.Context(), otherServer)
	})
}

func (m *member) countLogged(text string) int { return strings.Count(m.Log(16<<20), text) }
