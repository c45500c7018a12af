package proctest

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"orthanc-oauth/internal/testkit/idptest"
)

// Tools holds the paths of the programs and files that real servers need. A field is empty if the
// tool is not installed.
type Tools struct {
	Orthanc  string // the Orthanc server
	DicomWeb string // its DICOMweb plugin
	Redis    string // redis-server
	Dicom    string // folder of python3-pydicom's DICOM files
}

// OrthancVar is the environment variable that names an Orthanc to run instead of the installed one.
// The program must accept Orthanc's arguments and exec Orthanc, like the wrappers that
// scripts/orthanc-chroot creates.
const OrthancVar = "ORTHANC_OAUTH_ORTHANC"

// FindTools searches for the tools in the places where Debian's packages install them.
func FindTools() Tools {
	return Tools{
		Orthanc:  cmp.Or(os.Getenv(OrthancVar), findProgram("Orthanc", "/usr/sbin/Orthanc", "/usr/bin/Orthanc")),
		DicomWeb: firstExisting("/usr/share/orthanc/plugins/libOrthancDicomWeb.so", "/usr/lib/orthanc/libOrthancDicomWeb.so"),
		Redis:    findProgram("redis-server", "/usr/bin/redis-server"),
		Dicom:    firstExisting("/usr/lib/python3/dist-packages/pydicom/data/test_files"),
	}
}

// findProgram searches PATH for a program, and then tries the given paths. They cover folders such
// as /usr/sbin, which an unprivileged user's PATH may lack.
func findProgram(name string, paths ...string) string {
	if path, err := exec.LookPath(name); err == nil {
		return path
	}
	return firstExisting(paths...)
}

func firstExisting(paths ...string) string {
	for _, p := range paths {
		if _, err := os.Stat(p); err == nil {
			return p
		}
	}
	return ""
}

// MissingPackages returns the Debian packages that have to be installed to run a fleet of Orthancs,
// including Redis if redis is true.
func (t Tools) MissingPackages(redis bool) (packages []string) {
	for _, need := range []struct {
		found, pkg string
		wanted     bool
	}{
		{t.Orthanc, "orthanc", true},
		{t.DicomWeb, "orthanc-dicomweb", true},
		{t.Dicom, "python3-pydicom", true},
		{t.Redis, "redis-server", redis},
	} {
		if need.wanted && need.found == "" {
			packages = append(packages, need.pkg)
		}
	}
	return packages
}

// Study is a DICOM study with its instances.
type Study struct {
	UID       string
	Patient   string
	Modality  string
	Instances []idptest.Instance
}

// maxInstanceBytes excludes the largest sample files, to keep runs short.
const maxInstanceBytes = 1 << 20

// ReadStudies reads the DICOM files under dir and returns the studies that Orthanc can store and
// return. It uses only files that are complete, little-endian and uncompressed, because Orthanc
// 1.10.1 without a transcoder responds with 500 when others are retrieved. Studies with the most
// instances come first.
func ReadStudies(dir string) ([]Study, error) {
	byUID := make(map[string]*Study)
	seen := make(map[string]bool)
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		d, ok := readUsableInstance(path, entry)
		if !ok || seen[d.SOP] {
			return nil
		}
		seen[d.SOP] = true
		s := byUID[d.Study]
		if s == nil {
			s = &Study{UID: d.Study, Patient: d.PatientName, Modality: d.Modality}
			byUID[d.Study] = s
		}
		s.Instances = append(s.Instances, d)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read DICOM files: %w", err)
	}
	return studiesLargestFirst(byUID), nil
}

func readUsableInstance(path string, entry fs.DirEntry) (idptest.Instance, bool) {
	info, err := entry.Info()
	if err != nil || info.Size() > maxInstanceBytes || strings.Contains(entry.Name(), "truncated") {
		return idptest.Instance{}, false
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		return idptest.Instance{}, false
	}
	d, err := idptest.ParseInstance(raw)
	plain := d.TransferSyntax == idptest.ImplicitLittleEndian || d.TransferSyntax == idptest.ExplicitLittleEndian
	return d, err == nil && plain
}

func studiesLargestFirst(byUID map[string]*Study) []Study {
	out := make([]Study, 0, len(byUID))
	for _, s := range byUID {
		out = append(out, *s)
	}
	slices.SortFunc(out, func(a, b Study) int {
		return cmp.Or(cmp.Compare(len(b.Instances), len(a.Instances)), cmp.Compare(a.UID, b.UID))
	})
	return out
}
