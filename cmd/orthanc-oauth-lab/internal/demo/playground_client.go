package demo

import (
	"fmt"
	"os"
	"path/filepath"
)

// These files are in the playground's temporary folder.
const (
	usersFile        = "users"
	adminTokenFile   = "admin.token"
	sendBodyFile     = "send.body"
	sendOptionsFile  = "send.curl"
	adminOptionsFile = "admin.curl"
	stepsFile        = "steps.txt"
)

// clientSettings says how the user's commands call the instances.
type clientSettings struct {
	sendPorts       [initialInstances]int
	sendPath        string
	sendBody        []byte
	sendContentType string
	sendLogin       string // It has the form user:password, and is empty if no login is required.
	adminToken      string // It is empty if no login is required.
}

// curlFiles returns the contents of the files that curl reads from folder, by name. They keep the printed
// commands short, and the logins off the screen.
func (c clientSettings) curlFiles(folder string) map[string]string {
	option := func(name, value string) string { return fmt.Sprintf("%s = %q\n", name, value) }
	common := "silent\nshow-error\n" + option("noproxy", "*")
	send := common +
		option("header", "Content-Type: "+c.sendContentType) +
		option("data-binary", "@"+filepath.Join(folder, sendBodyFile)) +
		option("output", os.DevNull) +
		option("write-out", "HTTP %{http_code} from %{url_effective}\n")
	if c.sendLogin != "" {
		send += option("user", c.sendLogin)
	}
	admin := common
	if c.adminToken != "" {
		admin += option("header", "Authorization: Bearer "+c.adminToken)
	}
	return map[string]string{sendBodyFile: string(c.sendBody), sendOptionsFile: send, adminOptionsFile: admin}
}

// linkFolder gives the temporary folder a short name that is the same in every run. It replaces the link that a
// killed playground has left behind, but no other file.
func linkFolder(folder, link string) error {
	if _, err := os.Readlink(link); err == nil {
		_ = os.Remove(link) // If this fails, Symlink reports that the link exists.
	}
	if err := os.MkdirAll(filepath.Dir(link), 0o750); err != nil {
		return err
	}
	if err := os.Symlink(folder, link); err != nil {
		return fmt.Errorf("link the playground's folder: %w", err)
	}
	return nil
}
