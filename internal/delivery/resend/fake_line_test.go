package resend

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/upload"
)

const (
	ctImageSize = 500_000
	tenMbit     = 1_250_000 // bytes a second
)

// sizeOf returns the size of an image, which its name decides.
func sizeOf(instance string) int64 {
	switch {
	case strings.Contains(instance, "huge"):
		return 500_000_000
	case strings.Contains(instance, ".video"):
		return 100_000_000
	case strings.Contains(instance, ".mg"):
		return 30_000_000
	case strings.Contains(instance, "large"):
		return 17_000_000
	case strings.Contains(instance, ".mr"):
		return 4_000_000
	case strings.Contains(instance, ".ct"):
		return ctImageSize
	}
	return 1000
}

// fakeLine is the network and the gateway before the archive, as the suite forward has them with a real
// Orthanc. A field that is zero limits nothing.
type fakeLine struct {
	speed         int64 // in bytes a second. The uploads share it.
	resetInterval time.Duration
	timeLimit     time.Duration
	sizeLimit     int64
	imageTime     time.Duration // The archive needs this long for each image, after it has read the upload.
	status        int           // The gateway enforces its limits with it. Zero stands for a reset.
	tokenLife     time.Duration // The archive rejects the token after it has read an upload that has taken longer.
	// If outageStatus is not zero, the gateway responds with it after it has read an upload.
	outageStatus int
}

// traffic counts what has gone over the line.
type traffic struct {
	sending  int64 // This many uploads are using the line.
	bytes    int64
	jobSizes []int // It has the number of images of each upload.
}

func (s *site) setLine(line fakeLine) { s.changeArchive(func(a *fakeArchive) { a.line = line }) }

// takeTraffic returns the traffic since the last call.
func (s *site) takeTraffic() (taken traffic) {
	s.changeArchive(func(a *fakeArchive) {
		taken = a.traffic
		a.traffic = traffic{sending: taken.sending}
	})
	return taken
}

// resultOfStatus describes an upload that has failed as a whole, as proxy.describeFailedUpload does.
func resultOfStatus(status int) upload.Result {
	result := upload.Result{Failed: true, Others: upload.OutcomeUnknown, Cause: cause.Text(fmt.Sprint("status ", status)), Origin: upload.Origin{RemoteStatus: status}}
	switch status {
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge:
		result.Others = upload.OutcomeRefused
		result.Divisible = true
		result.TooLarge = status == http.StatusRequestEntityTooLarge
	case http.StatusInternalServerError:
		result.Divisible = true
	default:
		result.Unavailable = true
		result.TimedOut = status == http.StatusGatewayTimeout
	}
	return result
}

// transmit takes as long as an upload needs. The result is zero if the upload has reached the archive.
func (a *fakeArchive) transmit(instances []string, cut chan struct{}, activeAt *atomic.Int64) (sent int64, result upload.Result) {
	var size int64
	for _, id := range instances {
		size += sizeOf(id)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.traffic.jobSizes = append(a.traffic.jobSizes, len(instances))
	if a.down {
		return 0, result
	}
	beganAt := time.Now()
	line := a.line
	// This lets time pass, and sets the result if the upload fails meanwhile.
	pass := func(d time.Duration) {
		a.mu.Unlock()
		defer a.mu.Lock()
		select {
		case <-time.After(d):
			result = line.failureOf(beganAt, sent)
		case <-cut:
			result = resultOfStatus(0)
		}
	}
	a.traffic.sending++
	for sent < size && !result.Failed {
		part := size - sent
		var duration time.Duration
		if share := line.speed / a.traffic.sending; share > 0 {
			part = min(part, share)
			duration = time.Duration(part) * time.Second / time.Duration(share)
			activeAt.Store(time.Now().UnixNano())
		}
		sent += part
		a.traffic.bytes += part
		pass(duration)
	}
	a.traffic.sending--
	for left := len(instances); left > 0 && line.imageTime > 0 && !result.Failed; left-- {
		pass(line.imageTime)
	}
	if line.tokenLife > 0 && time.Since(beganAt) > line.tokenLife && !result.Failed {
		result = resultOfStatus(http.StatusUnauthorized)
		result.Others = upload.OutcomeFailed
		result.TokenRejected = true
		result.TokenExpired = true
	}
	if line.outageStatus != 0 && !result.Failed {
		result = resultOfStatus(line.outageStatus)
	}
	return sent, result
}

// failureOf returns the zero value for an upload that is within all limits.
func (l fakeLine) failureOf(beganAt time.Time, sent int64) upload.Result {
	var result upload.Result
	switch {
	case l.resetInterval > 0 && time.Now().Truncate(l.resetInterval).After(beganAt):
		result = resultOfStatus(0)
	case l.timeLimit > 0 && time.Since(beganAt) >= l.timeLimit, l.sizeLimit > 0 && sent > l.sizeLimit:
		result = resultOfStatus(l.status)
	}
	result.CutOff = result.Failed && !result.TooLarge
	return result
}
