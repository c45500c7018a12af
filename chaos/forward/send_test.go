//go:build chaos

package forward

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
)

// The first upload of send would end the outage for the plugin too, and both would then deliver the backlog.
func TestSetting_SendLeavesTheBacklogToThePlugin(t *testing.T) {
	t.Parallel()
	const studyCount, size = 10, 4
	s := newSite(t)
	archive := s.AddServer(server, true)
	m := s.newMember("orthanc", nil)
	m.Start()
	archive.SetMode(t, stow.Down)
	images := studies(studyCount, size)
	stored := store(t, m, images)
	m.awaitListed(studyCount)
	// The plugin measures StableAge itself, and can list a study that send would still call arriving.
	for _, image := range stored {
		must(t, m.AwaitStable(t.Context(), image.ParentStudy))
	}

	archive.SetTimePerImage(200 * time.Millisecond)
	archive.SetMode(t, stow.Healthy)
	output, err := exec.CommandContext(t.Context(), s.binary, "send", server, "--all", "--yes", m.Base).CombinedOutput()
	if !strings.Contains(string(output), "10 studies, being sent by the plugin") {
		t.Errorf("send has ended with %v:\n%s", err, output)
	}
	testsite.Await(t, catchUpTimeout, func() error { return archive.CheckHas(testsite.UIDs(images)) })
	m.awaitListed(0)
	if duplicates := archive.CountDuplicates(); duplicates > 0 {
		t.Errorf("%d of %d images have arrived more than once", duplicates, len(images))
	}
}
