//go:build chaos

package forward

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

// imageSize is larger than Orthanc's write buffer. Orthanc does not notice if a full disk rejects the
// content of that buffer, so it would acknowledge smaller images without having stored them.
const imageSize = 20 << 10

// lateAfter is the number of studies after which a sender delivers a late image.
const lateAfter = 10

// modalities send images by C-STORE. They never repeat one, because that could hide a loss.
type modalities struct {
	t *testing.T

	mu           sync.Mutex
	ports        []int
	acknowledged []string // This is the ledger, with SOP Instance UIDs.
}

func newModalities(t *testing.T) *modalities {
	t.Helper()
	testenv.RequireCommand(t, "storescu")
	return &modalities{t: t}
}

// connect gives an Orthanc a DICOM port for its next start, and includes it among the receivers.
func (m *modalities) connect(receiver *member) {
	port := receiver.OpenDICOMPort()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ports = append(m.ports, port)
}

func (m *modalities) ledger() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.acknowledged)
}

// start runs senders until stop is called. Each sends studies of one size, with a pause between two.
// Every second study gets one more image ten studies later, when it has often been forwarded already.
func (m *modalities) start(senders, size int, pause time.Duration) (stop func()) {
	const studiesPerSender = 1_000_000
	ctx, cancel := context.WithCancel(m.t.Context())
	var sending sync.WaitGroup
	for sender := range senders {
		folder := m.t.TempDir()
		sending.Go(func() {
			for count := 0; ctx.Err() == nil; count++ {
				number := sender*studiesPerSender + count
				images := proctest.SyntheticStudy(number, size)
				if count >= lateAfter && count%2 == 0 {
					images = append(images, proctest.SyntheticStudy(number-lateAfter, size+1)[size])
				}
				for i := range images {
					images[i].Raw = images[i].Encode(imageSize)
				}
				if m.send(m.writeFiles(folder, images), images) == 0 {
					time.Sleep(200 * time.Millisecond)
				}
				time.Sleep(pause)
			}
		})
	}
	stop = func() {
		cancel()
		sending.Wait()
	}
	m.t.Cleanup(stop)
	return stop
}

func (m *modalities) writeFiles(folder string, images []idptest.Instance) []string {
	files, err := testsite.WriteImages(folder, images)
	if err != nil {
		m.t.Error(err)
	}
	return files
}

// send picks an Orthanc at random, as a load balancer would, and returns the number of images that it has
// acknowledged.
func (m *modalities) send(files []string, images []idptest.Instance) int {
	m.mu.Lock()
	port := m.ports[rand.N(len(m.ports))]
	m.mu.Unlock()
	count := testsite.StoreSCU(m.t.Context(), port, files)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.acknowledged = append(m.acknowledged, testsite.UIDs(images[:count])...)
	return count
}

func (m *modalities) awaitAcknowledged(count int) {
	m.t.Helper()
	for deadline := time.Now().Add(20 * time.Minute); len(m.ledger()) < count; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			m.t.Fatalf("only %d of %d images were acknowledged", len(m.ledger()), count)
		}
	}
}
