package chaos

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/proctest"
)

// provokeUnloadableLibrary makes Orthanc load two patched copies of the plugin, one for another
// processor and one for a future glibc, and returns both logs.
func provokeUnloadableLibrary(t *testing.T, w *testWorld, tools proctest.Tools) string {
	library, err := os.ReadFile(os.Getenv(pluginVar))
	must(t, err)
	other := bytes.Clone(library)
	const machine = 18 // offset of e_machine in the ELF header
	binary.LittleEndian.PutUint16(other[machine:], uint16(elf.EM_S390))
	return w.logOfFailedLoad(t, tools, "processor", other) + w.logOfFailedLoad(t, tools, "glibc", patchToRequireFutureGlibc(t, library))
}

// patchToRequireFutureGlibc returns a copy of the library that requires a glibc version that does not
// exist yet.
func patchToRequireFutureGlibc(t *testing.T, library []byte) []byte {
	t.Helper()
	const old, future = "GLIBC_2.34", "GLIBC_2.99"
	if !bytes.Contains(library, []byte(old+"\x00")) {
		t.Fatalf("the library does not require %s", old)
	}
	library = bytes.ReplaceAll(library, []byte(old+"\x00"), []byte(future+"\x00"))
	hash := func(version string) []byte { return binary.LittleEndian.AppendUint32(nil, elfHash(version)) }
	return bytes.ReplaceAll(library, hash(old), hash(future))
}

// elfHash returns the hash that an ELF file stores with the name of a symbol version (System V
// ABI).
func elfHash(name string) (h uint32) {
	for _, c := range []byte(name) {
		h = h<<4 + uint32(c)
		h = (h ^ h>>24&0xf0) & 0x0fffffff
	}
	return h
}

// logOfFailedLoad returns the log of an Orthanc that cannot load the given library.
func (w *testWorld) logOfFailedLoad(t *testing.T, tools proctest.Tools, name string, library []byte) string {
	t.Helper()
	o, err := w.launchOrthanc(t, tools, name, w.oauthSection("memory"), map[string]any{"Plugins": []string{writeLibraryCopy(t, library)}})
	if err == nil {
		t.Error("Orthanc starts")
	}
	return o.Log(1 << 20)
}

// writeLibraryCopy writes a library to a temporary folder, like a manually installed copy, and
// returns its path.
func writeLibraryCopy(t *testing.T, library []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "libOrthancDicomWebOAuth.so")
	must(t, os.WriteFile(path, library, 0o600))
	return path
}

// provokeTwoCopies makes Orthanc load both a manually installed and a packaged copy of the plugin.
func provokeTwoCopies(t *testing.T, w *testWorld, tools proctest.Tools) string {
	packaged := os.Getenv(pluginVar)
	library, err := os.ReadFile(packaged)
	must(t, err)
	byHand := writeLibraryCopy(t, library)
	o := w.startOrthanc(t, tools, "orthanc", w.oauthSection("memory"), map[string]any{"Plugins": []string{tools.DicomWeb, byHand, packaged}})
	must(t, searchStudies(t.Context(), o))
	return strings.NewReplacer(byHand, "/usr/local/lib/libOrthancDicomWebOAuth.so",
		packaged, "/usr/share/orthanc/plugins/libOrthancDicomWebOAuth.so").Replace(o.Log(1 << 20))
}
