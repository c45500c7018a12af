package sidecar

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/internal/app/node"
	"orthanc-oauth/internal/delivery/resend"
)

// closeListTimeout bounds the last write of the list of unsent studies.
const closeListTimeout = time.Second

// stateFolder returns the folder for the list of unsent studies. Each configuration has its own default, because
// two sidecars must not share one. If Listen has a variable, several can run with one file, so the port counts too.
func (f *ConfigFile) stateFolder(listen string) string {
	fromSystemd := append(filepath.SplitList(os.Getenv("STATE_DIRECTORY")), "")[0] // A unit can name several.
	if folder := cmp.Or(fromSystemd, f.StateFolder); folder != "" {
		return folder
	}
	path, _ := filepath.Abs(f.Path) // The configuration has been read, so the working directory exists.
	besideConfig := strings.TrimSuffix(path, ".json")
	if written, err := configfile.Read(f.Path); err == nil && strings.Contains(written.Sidecar().Listen, "${") {
		_, port, _ := net.SplitHostPort(listen) // The configuration is valid.
		besideConfig += "-" + port
	}
	besideConfig += ".state"
	home, err := os.UserConfigDir()
	if err != nil || os.MkdirAll(besideConfig, 0o700) == nil {
		return besideConfig
	}
	sum := sha256.Sum256([]byte(besideConfig))
	return filepath.Join(home, "orthanc-oauth", hex.EncodeToString(sum[:8])+".state")
}

func serversOf(n *node.Node) (servers []resend.Server) {
	for _, s := range n.Servers() {
		servers = append(servers, resend.Server{Name: s.Name, URL: s.URL})
	}
	return servers
}

// closeList stores the uploads that the stop has cut off. It has its own time, because leaving the fleet can use up the rest.
func (s *sidecar) closeList() {
	ctx, cancel := context.WithTimeout(context.Background(), closeListTimeout)
	defer cancel()
	if err := s.unsent.Close(ctx); err != nil {
		s.log.Warn("cannot store the list of unsent studies, so a restart would forget it", "error", err, "hint", "after the next start, run orthanc-oauth resend")
	}
}
