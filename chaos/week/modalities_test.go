//go:build chaos

package week

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/testkit/proctest"
)

const (
	// retryPause is short, so that a sender also meets a stop that takes only a second.
	retryPause = 300 * time.Millisecond
	// minStudyInterval keeps a fast machine from sending all studies before a stop has begun.
	minStudyInterval = 200 * time.Millisecond
)

// modalities send one study at a time, and keep the record of what was reported as sent.
type modalities struct {
	t      *testing.T
	folder string
	ports  []int

	sentUIDs []string // The senders have reported these images as sent. It must not be read while they run.
}

// send returns when each image has been reported as sent.
func (m *modalities) send(studies ...Study) {
	for _, study := range studies {
		nextAt := time.Now().Add(minStudyInterval)
		if err := m.sendStudy(study); err != nil {
			m.t.Errorf("study %d: %v", study.Number, err)
			return
		}
		time.Sleep(time.Until(nextAt))
	}
}

// sendMeanwhile sends studies in the background. It returns once the first two have been sent.
func (m *modalities) sendMeanwhile(studies []Study) (wait func()) {
	var sending sync.WaitGroup
	underWay := make(chan struct{})
	sending.Go(func() {
		m.send(studies[:2]...)
		close(underWay)
		m.send(studies[2:]...)
	})
	m.t.Cleanup(sending.Wait)
	<-underWay
	return sending.Wait
}

// sendStudy repeats what is reported as failed. It tries the Orthancs in turn, as a load balancer would.
func (m *modalities) sendStudy(study Study) error {
	images := proctest.SyntheticStudy(study.Number, len(study.ImageBytes))
	uids := testsite.UIDs(images)
	files := make([]string, len(images))
	for i, image := range images {
		files[i] = filepath.Join(m.folder, strconv.Itoa(i))
		if err := os.WriteFile(files[i], image.Encode(study.ImageBytes[i]), 0o600); err != nil {
			return err
		}
	}
	sender := testsite.Sender(testsite.StoreSCU)
	if study.UsesDCMSend {
		sender = testsite.DCMSend
	}
	ctx, cancel := context.WithTimeout(m.t.Context(), drainTimeout)
	defer cancel()
	for attempt := 0; ctx.Err() == nil; attempt++ {
		sent := sender(ctx, m.ports[(study.Orthanc+attempt)%len(m.ports)], files)
		m.sentUIDs = append(m.sentUIDs, uids[:sent]...)
		uids = uids[sent:]
		files = files[sent:]
		if len(files) == 0 {
			return nil
		}
		time.Sleep(retryPause)
	}
	return fmt.Errorf("no Orthanc accepts its last %d images", len(files))
}
