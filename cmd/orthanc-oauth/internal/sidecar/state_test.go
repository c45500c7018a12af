package sidecar

import (
	"os"
	"path/filepath"
	"testing"
)

func TestStateFolder_IsNotSharedBySidecarsWithOneFile(t *testing.T) {
	for listen, want := range map[string]string{"127.0.0.1:9043": "sidecar.state", "127.0.0.1:${PORT}": "sidecar-9043.state"} {
		file := ConfigFile{Path: filepath.Join(t.TempDir(), "sidecar.json")}
		if err := os.WriteFile(file.Path, []byte(`{"DicomWebOAuth": {"Listen": "`+listen+`"}}`), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := file.stateFolder("127.0.0.1:9043"); filepath.Base(got) != want {
			t.Errorf("with %s, the folder is %s", listen, got)
		}
	}
}
