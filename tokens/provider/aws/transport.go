package aws

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"time"
)

// defaultSpoolBytes is enough for two uploads of the maximum size.
const defaultSpoolBytes = 2 * MaxUpload

// TransportConfig configures a [Transport].
type TransportConfig struct {
	Region     string            // the region to sign for, as returned by CheckURL
	Base       http.RoundTripper // http.DefaultTransport if nil
	SpoolDir   string            // directory for buffered uploads; the system's temporary directory if empty
	SpoolBytes int64             // limit for all buffered uploads together; 2 GiB if 0
	Log        *slog.Logger
}

// Transport is an http.RoundTripper that signs each request with the session in its Authorization
// header. A request without a session is sent unchanged.
//
// A body of known length is streamed without being hashed, because TLS protects it. AWS does not
// document whether HealthImaging accepts such unsigned payloads, or how it would reject one. So until
// an upload has succeeded, uploads are buffered on disk, and one that gets a 400 or 403 is sent again
// with its hash. The first attempt may have failed for a passing reason, so the next upload tries
// without the hash once more. If it needs its hash too, all later uploads are buffered and hashed.
//
// If an upload cannot be buffered, RoundTrip sends nothing and returns a [*SpoolError].
type Transport struct {
	cfg         TransportConfig
	spool       uploadSpool
	payloadMode atomic.Int32 // whether the service accepts unsigned payloads
	clockOffset atomic.Int64 // nanoseconds by which the service's clock is ahead of the local one
}

// The values of Transport.payloadMode.
const (
	unsignedUntested int32 = iota
	unsignedDoubted        // One upload has needed its hash, and the next one decides.
	unsignedAccepted
	unsignedRejected
)

// NewTransport validates cfg and returns a Transport. It sends no request.
func NewTransport(cfg TransportConfig) (*Transport, error) {
	if cfg.Region == "" {
		return nil, errors.New("cannot sign requests without an AWS region; set Region")
	}
	cfg.Base = cmp.Or(cfg.Base, http.DefaultTransport)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	cfg.SpoolBytes = cmp.Or(max(0, cfg.SpoolBytes), defaultSpoolBytes)
	return &Transport{cfg: cfg, spool: uploadSpool{dir: cfg.SpoolDir, maxBytes: cfg.SpoolBytes}}, nil
}

// CloseIdleConnections closes the idle connections of the base transport. http.Client calls it, and
// so should code that replaces this Transport.
func (t *Transport) CloseIdleConnections() {
	if c, ok := t.cfg.Base.(interface{ CloseIdleConnections() }); ok {
		c.CloseIdleConnections()
	}
}

// Payload describes how the bodies of uploads are signed, for status output.
func (t *Transport) Payload() string {
	switch t.payloadMode.Load() {
	case unsignedAccepted:
		return "unsigned"
	case unsignedRejected:
		return "hash"
	}
	return "unsigned (assumed)"
}

// CheckSpool writes a small file to the folder in which uploads are buffered, and returns that folder.
// If that fails, it returns a [*SpoolError].
func (t *Transport) CheckSpool() (dir string, err error) {
	spool := uploadSpool{dir: t.spool.dir, maxBytes: defaultSpoolBytes} // Running uploads must not fail the check.
	upload, err := spool.storeUpload(strings.NewReader("test"))
	upload.release()
	return spool.folder(), err
}

// RoundTrip implements http.RoundTripper.
func (t *Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	s, ok := unpackSession(req.Header.Get("Authorization"))
	if !ok {
		return t.cfg.Base.RoundTrip(req)
	}
	spooled, err := t.spoolIfNeeded(req)
	if err != nil {
		return nil, err
	}
	resp, err := t.signAndSend(req, s, spooled)
	if err != nil {
		spooled.release()
		return nil, err
	}
	closeBody := resp.Body.Close
	resp.Body = closeFuncBody{resp.Body, func() error {
		defer spooled.release()
		return closeBody()
	}}
	if isSessionError(resp) { // a 401 makes the caller replace the session
		resp.StatusCode, resp.Status = http.StatusUnauthorized, "401 Unauthorized"
	}
	return resp, nil
}

// invalidSessionPattern matches AWS's error types for a session that is no longer valid.
var invalidSessionPattern = regexp.MustCompile("^(ExpiredToken|UnrecognizedClient|InvalidClientTokenId)(Exception)?$")

// closeFuncBody is a response body with a custom Close.
type closeFuncBody struct {
	io.Reader
	onClose func() error
}

// Close implements io.Closer.
func (b closeFuncBody) Close() error { return b.onClose() }

// spoolIfNeeded buffers the request's body on disk if its length is unknown or its hash may be
// needed. Otherwise it returns nil.
func (t *Transport) spoolIfNeeded(req *http.Request) (*spooledUpload, error) {
	if !hasBody(req) || req.ContentLength > 0 && req.URL.Scheme == "https" && t.payloadMode.Load() == unsignedAccepted {
		return nil, nil
	}
	defer req.Body.Close()
	return t.spool.storeUpload(req.Body)
}

func hasBody(req *http.Request) bool { return req.Body != nil && req.Body != http.NoBody }

// maxAttempts allows one retry for a wrong clock and one for a rejected unsigned payload.
const maxAttempts = 3

// signAndSend signs and sends a request. It retries a rejected request if that can help: with the
// service's time, or with the hash of the body. It returns the response to the last attempt.
func (t *Transport) signAndSend(req *http.Request, s awsSession, spooled *spooledUpload) (*http.Response, error) {
	modeAtStart := t.payloadMode.Load()
	hashed := modeAtStart == unsignedRejected
	isRepeatable := spooled != nil || !hasBody(req) || req.GetBody != nil
	for try := 1; ; try++ {
		out, err := t.prepareAttempt(req, spooled, hashed, try > 1)
		if err != nil {
			return nil, err
		}
		isUnsigned := out.Header.Get("X-Amz-Content-Sha256") == unsignedPayload
		signRequest(out, s, t.cfg.Region, cmp.Or(out.Header.Get("X-Amz-Content-Sha256"), emptyHash), t.serviceTime())
		resp, err := t.cfg.Base.RoundTrip(out)
		if err != nil {
			return nil, err
		}
		if spooled != nil && resp.StatusCode < 300 && (isUnsigned || hashed) {
			t.recordPayloadMode(modeAtStart, isUnsigned)
		}
		clockAdjusted := t.adjustClock(resp)
		switch {
		case try == maxAttempts || !isRepeatable:
			return resp, nil
		case clockAdjusted && isSignatureError(resp):
			// The wrong time explains the error, so the next attempt changes only the time.
		case isUnsigned && spooled != nil && t.mayRequireHash(resp):
			hashed = true
		default:
			return resp, nil
		}
		resp.Body.Close()
	}
}

// mayRequireHash reports whether the service may have rejected an unsigned payload because it has no
// hash. Once the service has accepted such a payload, only a signature error can mean that, and an
// invalid file is not sent twice.
func (t *Transport) mayRequireHash(resp *http.Response) bool {
	if t.payloadMode.Load() == unsignedAccepted {
		return isSignatureError(resp)
	}
	// The mode is unsignedRejected here if another upload has needed its hash while this one was in flight.
	return isRejection(resp) && !isSessionError(resp)
}

// prepareAttempt returns a copy of req that is ready to be signed. If the copy has a body, its
// X-Amz-Content-Sha256 header holds the body's hash or unsignedPayload.
func (t *Transport) prepareAttempt(req *http.Request, spooled *spooledUpload, hashed, isRetry bool) (*http.Request, error) {
	out := req.Clone(req.Context())
	canonicalizeURL(out.URL)
	out.Header.Del("X-Amz-Content-Sha256")
	switch {
	case spooled != nil && spooled.size == 0:
		out.Body, out.ContentLength, out.TransferEncoding = http.NoBody, 0, nil
	case spooled != nil:
		out.Body, out.ContentLength, out.TransferEncoding = spooled.newReader(), spooled.size, nil
		out.GetBody = func() (io.ReadCloser, error) { return spooled.newReader(), nil }
		if hashed || out.URL.Scheme != "https" {
			out.Header.Set("X-Amz-Content-Sha256", spooled.hash)
			return out, nil
		}
	case !hasBody(req):
		return out, nil
	case isRetry:
		body, err := req.GetBody()
		if err != nil {
			return nil, fmt.Errorf("cannot read the request body again to retry the request to AWS: %w", err)
		}
		out.Body = body
	}
	if out.Body != http.NoBody {
		out.Header.Set("X-Amz-Content-Sha256", unsignedPayload)
	}
	return out, nil
}

// recordPayloadMode records whether the service has accepted an unsigned payload or needed a hash. An
// upload that needed its hash counts only if the mode has not changed since it began, because uploads
// that overlap can all be rejected for the same passing reason.
func (t *Transport) recordPayloadMode(modeAtStart int32, isUnsigned bool) {
	var isDecided bool
	switch {
	case isUnsigned:
		isDecided = t.payloadMode.Swap(unsignedAccepted) != unsignedAccepted
	case modeAtStart == unsignedDoubted:
		isDecided = t.payloadMode.CompareAndSwap(unsignedDoubted, unsignedRejected)
	case modeAtStart != unsignedRejected:
		t.payloadMode.CompareAndSwap(modeAtStart, unsignedDoubted)
	}
	if isDecided {
		t.cfg.Log.Info("upload accepted by AWS", "payload", t.Payload())
	}
}

func (t *Transport) serviceTime() time.Time {
	return time.Now().Add(time.Duration(t.clockOffset.Load()))
}

// maxClockSkew is the clock difference that is ignored. A signature is valid for five minutes.
const maxClockSkew = time.Minute

// adjustClock updates the clock offset from the Date header of resp, if the offset is wrong by more
// than maxClockSkew. It reports whether it did.
func (t *Transport) adjustClock(resp *http.Response) (clockAdjusted bool) {
	at, err := http.ParseTime(resp.Header.Get("Date"))
	if err != nil {
		return false
	}
	ahead, before := time.Until(at), time.Duration(t.clockOffset.Load())
	if (ahead - before).Abs() <= maxClockSkew {
		return false
	}
	t.clockOffset.Store(int64(ahead))
	t.cfg.Log.Warn("this machine's clock differs from AWS's; requests are signed with AWS's time, but correct the clock", "ahead", ahead.Round(time.Second))
	return true
}

// isRejection reports whether resp has a status with which AWS rejects a signature or a session.
func isRejection(resp *http.Response) bool {
	return resp.StatusCode == http.StatusBadRequest || resp.StatusCode == http.StatusForbidden
}

func isSignatureError(resp *http.Response) bool {
	return strings.Contains(awsErrorType(resp), "Signature")
}

func isSessionError(resp *http.Response) bool {
	return invalidSessionPattern.MatchString(awsErrorType(resp))
}

// maxErrorBody is how much of an error response is read to find its type.
const maxErrorBody = 16 << 10

// awsErrorType returns AWS's name for the error in a 400 or 403 response, and "" for any other
// response. The body remains readable.
func awsErrorType(resp *http.Response) string {
	if !isRejection(resp) {
		return ""
	}
	name := resp.Header.Get("X-Amzn-Errortype")
	if name == "" {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody)) // a partial body is good enough
		resp.Body = closeFuncBody{io.MultiReader(bytes.NewReader(text), resp.Body), resp.Body.Close}
		var fields struct {
			Type string `json:"__type"`
			Code string `json:"code"`
		}
		_ = json.Unmarshal(text, &fields) // a body that is not JSON names no error
		name = cmp.Or(fields.Type, fields.Code)
	}
	name = name[strings.LastIndex(name, "#")+1:]
	name, _, _ = strings.Cut(name, ":")
	return name
}
