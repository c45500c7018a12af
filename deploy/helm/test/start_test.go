package chart

import (
	"encoding/json"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
)

func TestPods_CannotChangeTheirImages(t *testing.T) {
	forEachRendering(t, func(t *testing.T, o renderedObjects) {
		for name, pod := range o.podTemplates() {
			if readOnly := pod.Spec.Containers[0].SecurityContext.ReadOnlyRootFilesystem; readOnly == nil || !*readOnly {
				t.Errorf("%s has a writable root file system", name)
			}
		}
	})
}

// Signed uploads to AWS are buffered in the temporary folder.
func TestPods_HaveAWritableTemporaryFolder(t *testing.T) {
	forEachRendering(t, func(t *testing.T, o renderedObjects) {
		for name, pod := range o.podTemplates() {
			isWritableTmp := func(m core.VolumeMount) bool { return m.MountPath == "/tmp" && !m.ReadOnly }
			if !slices.ContainsFunc(pod.Spec.Containers[0].VolumeMounts, isWritableTmp) {
				t.Errorf("%s has no writable volume at /tmp", name)
			}
		}
	})
}

// The image's start script must preserve the settings and write only to writable volumes.
func TestOrthanc_StartsFromItsVolumes(t *testing.T) {
	const password = `pa$word$1`
	o := decodeObjects(t, renderChart(t, "--values", "values/example.yaml", "--set",
		"orthanc.config.PostgreSQL.Password="+password+",orthanc.config.DicomAet=$HOSTNAME,orthanc.config.Plugins={/usr/share/orthanc/plugins}"))
	container := mustGet[*apps.StatefulSet](t, o, "StatefulSet orthanc").Spec.Template.Spec.Containers[0]
	root := t.TempDir()
	put := func(name, text string) {
		writeFile(t, filepath.Join(root, filepath.Dir(name)), filepath.Base(name), text)
	}
	put("etc/hostid", "not-generated\n")
	put("tmp/any", "")
	put("usr/share/orthanc/plugins/any", "")
	put("usr/share/orthanc/plugins-available/libOrthancDicomWeb.so", "library")
	put("bin/any", "")
	if err := os.Symlink("/bin/true", filepath.Join(root, "bin/Orthanc")); err != nil {
		t.Fatal(err)
	}
	var writable []string
	for _, mount := range container.VolumeMounts {
		if mount.SubPath != "" {
			put(mount.MountPath, "0f0e0d0c-0000-4000-8000-0a0b0c0d0e0f")
		} else {
			put(mount.MountPath+"/any", "")
		}
		if !mount.ReadOnly {
			writable = append(writable, mount.MountPath+"/")
		}
	}
	put("etc/orthanc/orthanc.json", mustGet[*core.Secret](t, o, "Secret orthanc-configuration").StringData["orthanc.json"])

	before := readTree(t, root)
	cmd := exec.CommandContext(t.Context(), "python3", "image/start")
	cmd.Env = []string{"ROOT=" + root, "PATH=" + root + "/bin:" + os.Getenv("PATH"), "HOSTNAME=orthanc-0"}
	for _, v := range container.Env {
		cmd.Env = append(cmd.Env, v.Name+"="+v.Value)
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	after := readTree(t, root)
	for name, text := range after {
		if old, ok := before[name]; (!ok || old != text) && !slices.ContainsFunc(writable, func(folder string) bool { return strings.HasPrefix(name, folder) }) {
			t.Errorf("the start writes %s, which is on no volume", name)
		}
	}
	var config struct {
		DicomAet   string
		Plugins    []string
		PostgreSQL struct{ Password string }

		DatabaseServerIdentifier string
	}
	if err := json.Unmarshal([]byte(after["/tmp/orthanc.json"]), &config); err != nil {
		t.Fatal(err)
	}
	if config.PostgreSQL.Password != password || config.DicomAet != "orthanc-0" || config.DatabaseServerIdentifier != "orthanc-0" {
		t.Errorf("the start script changes the configuration to %+v", config)
	}
	if !slices.ContainsFunc(config.Plugins, func(folder string) bool { return after[folder+"/libOrthancDicomWeb.so"] != "" }) {
		t.Errorf("the DICOMweb plugin is in none of %v", config.Plugins)
	}
}

// readTree returns the content of every file below root, by its path relative to root, with a
// leading slash.
func readTree(t *testing.T, root string) map[string]string {
	t.Helper()
	found := make(map[string]string)
	err := filepath.WalkDir(root, func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := os.ReadFile(name)
		found[strings.TrimPrefix(name, root)] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}
