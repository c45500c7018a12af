package node

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
)

// TestNode_NeverSendsHalfASecret that somebody is writing: the provider would count it as
// an attack on the account.
func TestNode_NeverSendsHalfASecret(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	file := secretFile(t, oldSecret)
	n, _ := started(t, w.section(file, nil))
	query(n)
	w.idp.SetSecrets(clientID, newSecret)
	write(t, file, newSecret[:len(newSecret)/2])
	n.files.Look(t.Context())
	write(t, file, newSecret)
	lookNow(t, n)
	query(n)
	eventually(t, func() error {
		if got := n.now().servers[0].source.Status().Renewed; got != 2 {
			return fmt.Errorf("%d tokens so far, none with the new secret", got)
		}
		return nil
	})
	w.wantRequests(t, 2)
}

// TestReload_TakesTheSecretThatCameWithTheConfiguration: the old one with a new setting
// would be refused.
func TestReload_TakesTheSecretThatCameWithTheConfiguration(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	file := secretFile(t, oldSecret)
	c := startChanging(t, w.section(file, nil))
	w.idp.SetSecrets(clientID, newSecret)
	write(t, file, newSecret)
	c.edit(func(_, servers map[string]any) { servers["pacs"] = like(servers["pacs"], "Scope", "other") })
	c.reload(t)
	c.wantStatus(t, "/pacs/studies", http.StatusOK)
	w.wantRequests(t, 1)
}

func TestReload_SaysOnceWhatIsWrongWithAFile(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	file := secretFile(t, oldSecret)
	open := func(mode os.FileMode) {
		t.Helper()
		if err := os.Chmod(file, mode); err != nil {
			t.Fatal(err)
		}
	}
	open(0o644)
	c := startChanging(t, w.section(file, nil))
	for _, mode := range []os.FileMode{0o644, 0o600, 0o644} {
		open(mode)
		c.reload(t)
	}
	if said := strings.Count(c.logs.String(), "event=insecure_setting"); said != 2 {
		t.Errorf("said %d times of a file that became readable twice:\n%s", said, c.logs)
	}
}
