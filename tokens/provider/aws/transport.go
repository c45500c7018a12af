package aws

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"time"
)

// defaultSpoolBytes is room for two of the largest uploads.
const defaultSpoolBytes = 2 * MaxUpload

// TransportConfig describes a Transport.
type TransportConfig struct {
	Region     string            // as CheckURL returns it
	Base       http.RoundTripper // http.DefaultTransport when nil
	SpoolDir   string            // where uploads are kept; the system's folder for such files when empty
	SpoolBytes int64             // what all uploads may take there together; 2 GiB when 0
	Log        *slog.Logger
}

// Transport signs requests with the session that stands in their Authorization header,
// where any other token would, and sends them. A request without one passes as it is.
//
// A body is sent as it comes and not signed, as long as its length is known: TLS
// protects it. That HealthImaging takes this is assumed and not documented, so the first
// upload is kept on disk until it is known; if the service wants a hash, that upload is
// sent again with one, and every later one is kept on disk too.
type Transport struct {
	cfg         TransportConfig
	spool       uploadSpool
	payloadMode atomic.Int32 // what is known of unsigned bodies
	clockOffset atomic.Int64 // by how much the service's clock is ahead of ours, ns
}

// What is known of unsigned bodies.
const (
	unsignedUntested int32 = iota
	unsignedAccepted
	unsignedRejected
)

// NewTransport returns a Transport. It sends nothing by itself.
func NewTransport(cfg TransportConfig) (*Transport, error) {
	if cfg.Region == "" {
		return nil, errors.New("no region to sign for")
	}
	if cfg.Base == nil {
		cfg.Base = http.DefaultTransport
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	cfg.SpoolBytes = cmp.Or(max(0, cfg.SpoolBytes), defaultSpoolBytes)
	return &Transport{cfg: cfg, spool: uploadSpool{dir: cfg.SpoolDir, maxBytes: cfg.SpoolBytes}}, nil
}

// CloseIdleConnections is for http.Client, and for who replaces this Transport.
func (t *Transport) CloseIdleConnections() {
	if c, ok := t.cfg.Base.(interface{ CloseIdleConnections() }); ok {
		c.CloseIdleConnections()
	}
}

// Payload says what is signed in the place of an upload's content, for status.
func (t *Transport) Payload() string {
	return [...]string{unsignedUntested: "unsigned (assumed)", unsignedAccepted: "unsigned", unsignedRejected: "hash"}[t.payloadMode.Load()]
}

// RoundTrip implements http.RoundTripper.
func (t *Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	s, ok := unpackSession(req.Header.Get("Authorization"))
	if !ok {
		return t.cfg.Base.RoundTrip(req)
	}
	spooled, err := t.spoolIfNeeded(req)
	if disk, isDisk := errors.AsType[*fs.PathError](err); isDisk {
		text, _ := json.Marshal(map[string]string{"message": "upload cannot be kept on disk: " + disk.Err.Error()}) // strings always encode
		return &http.Response{
			StatusCode: http.StatusServiceUnavailable, ProtoMajor: 1, ProtoMinor: 1, Header: http.Header{"Content-Type": {"application/json"}},
			ContentLength: int64(len(text)), Body: io.NopCloser(bytes.NewReader(text)), Request: req,
		}, nil
	} else if err != nil {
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
	if invalidSessionPattern.MatchString(awsErrorType(resp)) { // so that another is obtained
		resp.StatusCode, resp.Status = http.StatusUnauthorized, "401 Unauthorized"
	}
	return resp, nil
}

// invalidSessionPattern knows what AWS says of a session that it does not take any more.
var invalidSessionPattern = regexp.MustCompile("^(ExpiredToken|UnrecognizedClient|InvalidClientTokenId)(Exception)?$")

// closeFuncBody is one that ends in a way of its own.
type closeFuncBody struct {
	io.Reader
	onClose func() error
}

// Close implements io.Closer.
func (b closeFuncBody) Close() error { return b.onClose() }

// spoolIfNeeded puts a body on disk whose length is not known, or whose hash may be wanted. It
// returns nil for any other.
func (t *Transport) spoolIfNeeded(req *http.Request) (*spooledUpload, error) {
	if !hasBody(req) || req.ContentLength > 0 && req.URL.Scheme == "https" && t.payloadMode.Load() == unsignedAccepted {
		return nil, nil
	}
	defer req.Body.Close()
	return t.spool.storeUpload(req.Body)
}

func hasBody(req *http.Request) bool { return req.Body != nil && req.Body != http.NoBody }

// maxAttempts leaves room for a clock and a payload that are both not as assumed.
const maxAttempts = 3

// signAndSend sends a request, and again where that is known to help: with the time of the
// service, or with the hash of its body.
func (t *Transport) signAndSend(req *http.Request, s awsSession, spooled *spooledUpload) (*http.Response, error) {
	hashed := t.payloadMode.Load() == unsignedRejected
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
			t.recordPayloadMode(isUnsigned)
		}
		clockAdjusted, repeatable := t.adjustClock(resp), spooled != nil || !hasBody(req) || req.GetBody != nil
		hashMayHelp := isUnsigned && spooled != nil
		if try == maxAttempts || !repeatable || !clockAdjusted && !hashMayHelp || !strings.Contains(awsErrorType(resp), "Signature") {
			return resp, nil
		}
		hashed = hashed || !clockAdjusted
		resp.Body.Close()
	}
}

// prepareAttempt returns a copy of a request that is ready to be signed, and says in its
// header what stands for the body; nothing for none.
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
			return nil, fmt.Errorf("body for replay: %w", err)
		}
		out.Body = body
	}
	if out.Body != http.NoBody {
		out.Header.Set("X-Amz-Content-Sha256", unsignedPayload)
	}
	return out, nil
}

// recordPayloadMode notes what the service has taken in the place of a body's hash.
func (t *Transport) recordPayloadMode(isUnsigned bool) {
	mode := map[bool]int32{true: unsignedAccepted, false: unsignedRejected}[isUnsigned]
	if t.payloadMode.Swap(mode) != mode {
		t.cfg.Log.Info("upload accepted by AWS", "payload", t.Payload())
	}
}

func (t *Transport) serviceTime() time.Time {
	return time.Now().Add(time.Duration(t.clockOffset.Load()))
}

// maxClockSkew is what clocks may differ by without a word. A signature is good for five
// minutes.
const maxClockSkew = time.Minute

// adjustClock takes the service's time from its answer. It reports whether the request
// was signed for quite another.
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
	t.cfg.Log.Warn("clock differs from AWS's, signing with AWS time", "ahead", ahead.Round(time.Second))
	return true
}

// maxErrorBody is how much of a refusal is read for its name.
const maxErrorBody = 16 << 10

// awsErrorType returns the name that AWS gives to a refusal, "" for another answer.
func awsErrorType(resp *http.Response) string {
	if resp.StatusCode != http.StatusBadRequest && resp.StatusCode != http.StatusForbidden {
		return ""
	}
	name := resp.Header.Get("X-Amzn-Errortype")
	if name == "" {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody)) // what has come will do
		resp.Body = closeFuncBody{io.MultiReader(bytes.NewReader(text), resp.Body), resp.Body.Close}
		var fields struct {
			Type string `json:"__type"`
			Code string `json:"code"`
		}
		_ = json.Unmarshal(text, &fields) // what is not JSON names nothing
		name = cmp.Or(fields.Type, fields.Code)
	}
	name = name[strings.LastIndex(name, "#")+1:]
	name, _, _ = strings.Cut(name, ":")
	return name
}
