//go:build chaos

package forward

import (
	"flag"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

var speedupFlag = flag.Int("forward.speedup", 1, "factor by which the slow line is faster, and its time limits are shorter")

const (
	ctImageBytes = 512 * 512 * 2
	// lineTimeout is the promise for a study that needs about two minutes on an undisturbed line.
	lineTimeout = 20 * time.Minute
)

func scaled(d time.Duration) time.Duration { return d / time.Duration(*speedupFlag) }

// withPixels gives each image pixel data of a size.
func withPixels(images []idptest.Instance, bytes int) []idptest.Instance {
	for i := range images {
		images[i].Raw = images[i].Encode(bytes)
	}
	return images
}

// storeLarge stores images in requests of about 10 MB, so that their study never seems quiet in between.
func (m *member) storeLarge(images []idptest.Instance) {
	for batch := range slices.Chunk(images, 1+10_000_000/len(images[0].Raw)) {
		store(m.site.T, m, batch)
	}
}

// newSender configures an Orthanc that reads its files only in order to send them.
func (s *site) newSender(workers int, stableAge time.Duration) *member {
	return s.newMember("orthanc", map[string]any{
		"ConcurrentJobs": workers, "StableAge": stableAge.Seconds(), "MaximumStorageCacheSize": 0,
		"DicomWeb": map[string]any{"EnableMetadataCache": false},
	})
}

// addLine makes the server's requests cross a line of 10 Mbit/s.
func (s *site) addLine(target string, limits stow.Limits) *stow.Line {
	line := stow.NewLine(parseURL(s.T, target), 10e6*float64(*speedupFlag), limits)
	s.Servers[server].URL = s.Listen(line).URL + "/dicom-web/"
	return line
}

// startNginx returns the URL of an nginx that waits for the target's response for its default of 60 s.
func (s *site) startNginx(target string) string {
	const program = "/usr/sbin/nginx"
	testenv.RequireCommand(s.T, program)
	address := fmt.Sprintf("127.0.0.1:%d", s.TakePort())
	file, err := s.Fleet.WriteFile("nginx.conf", fmt.Appendf(nil, `
		user root; daemon off; master_process off; pid nginx.pid; error_log stderr;
		events {}
		http {
			access_log off; client_body_temp_path bodies; client_max_body_size 0;
			server { listen %s; location / { proxy_pass %s; proxy_read_timeout %dms; } }
		}`, address, target, scaled(time.Minute).Milliseconds()))
	must(s.T, err)
	_, err = s.Fleet.Start(proctest.Spec{Name: "nginx", Path: program, Args: []string{"-p", s.Fleet.Dir(), "-c", file}})
	must(s.T, err)
	return "http://" + address
}

// runSideBySide runs subtests that mostly wait all at once, however few processors there are.
func runSideBySide(t *testing.T, subtests map[string]func(*testing.T)) {
	var running sync.WaitGroup
	for name, subtest := range subtests {
		running.Go(func() { t.Run(name, subtest) })
	}
	running.Wait()
}

func TestLine_AStudyArrivesDespiteLimits(t *testing.T) {
	t.Parallel()
	images := withPixels(studies(1, 300), ctImageBytes)
	subtests := map[string]func(*testing.T){}
	for _, workers := range []int{2, 4} {
		for name, limits := range map[string]stow.Limits{
			"60 s":   {Time: scaled(60 * time.Second)},
			"30 s":   {Time: scaled(30 * time.Second)},
			"100 MB": {Bytes: 100e6},
			"resets": {ResetEvery: scaled(180 * time.Second)},
		} {
			subtests[fmt.Sprintf("%s, %d workers", name, workers)] = func(t *testing.T) {
				s := newSite(t)
				archive := s.AddServer(server, true)
				line := s.addLine(archive.URL, limits)
				s.forwardOverLine(line, archive, workers, images)
			}
		}
		subtests[fmt.Sprintf("nginx, %d workers", workers)] = func(t *testing.T) {
			s := newSite(t)
			archive := s.AddServer(server, true)
			archive.SetTimePerImage(scaled(300 * time.Millisecond))
			line := s.addLine(s.startNginx(archive.URL), stow.Limits{})
			s.forwardOverLine(line, archive, workers, images)
		}
	}
	runSideBySide(t, subtests)
}

// forwardOverLine requires that a study arrives and is confirmed without a command, although an upload fails.
func (s *site) forwardOverLine(line *stow.Line, archive *stow.Archive, workers int, images []idptest.Instance) {
	t := s.T
	m := s.newSender(workers, 10*time.Second)
	m.Start()
	m.storeLarge(images)
	storedAt := time.Now()
	defer func() { t.Logf("images in each upload: %v", archive.UploadSizes()) }()
	testsite.Await(t, lineTimeout, func() error {
		if err := archive.CheckHas(testsite.UIDs(images)); err != nil {
			return err
		}
		list, err := m.Unsent()
		if err == nil && list.Total > 0 {
			err = fmt.Errorf("the study is still listed: %+v", list.Studies)
		}
		return err
	})
	t.Logf("confirmed after %.0f s, with %.2f bytes sent for each one delivered",
		time.Since(storedAt).Seconds(), float64(line.Bytes())/float64(len(images)*len(images[0].Raw)))
	if archive.CountReceived() == len(images) {
		t.Error("no upload has met the limit")
	}
}
