package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"reflect"
	"sync"
	"time"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// discoveryInterval is how often the discovery document is read. If a provider moves its
	// endpoint, that is noticed within an hour, even if one poll fails.
	discoveryInterval = 25 * time.Minute
	// The backoff after a failed poll doubles from the minimum to the maximum.
	discoveryMinBackoff, discoveryMaxBackoff = time.Second, 5 * time.Minute
	// minRediscoveryInterval is the minimum time since the last poll before a failed token request
	// triggers another.
	minRediscoveryInterval = time.Minute
)

// DiscoveryConfig says where to find a provider's discovery document. Set either Issuer or
// FHIRBase.
type DiscoveryConfig struct {
	Issuer    string            // the OpenID issuer, exactly as the provider states it
	FHIRBase  string            // for SMART: the URL of the FHIR server or of its smart-configuration
	Transport http.RoundTripper // as in [Config]
	Log       *slog.Logger

	AllowInsecure bool // as in [Config]
}

// Discovery finds a provider's token endpoint in its discovery document. Run polls the document in
// the background, so token requests never fetch it themselves. While the document cannot be read,
// the last result stays in use. If there is none because the provider is down, a token request
// makes Run poll at once and waits for the result. Discovery is safe for concurrent use.
type Discovery struct {
	source metadataSource
	log    *slog.Logger

	firstPollDone chan struct{} // closed after the first poll
	pollNow       chan struct{} // tells Run to poll at once

	mu         sync.Mutex
	endpoint   *Endpoint
	metadata   *Metadata     // replaced only if its content changes
	lastErr    *Error        // why the last poll failed
	lastPollAt time.Time     // when the last poll began
	downAt     time.Time     // when the last poll ended, if it found the provider down; otherwise zero
	pollDone   chan struct{} // closed and replaced at the end of each poll
}

// NewDiscovery validates cfg. It sends nothing; Run does.
func NewDiscovery(cfg DiscoveryConfig) (*Discovery, error) {
	from, err := newMetadataSource(cfg.Issuer, cfg.FHIRBase, httpPolicyFor(cfg.AllowInsecure))
	if err != nil {
		return nil, err
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	d := &Discovery{source: from, log: cfg.Log, firstPollDone: make(chan struct{}), pollNow: make(chan struct{}, 1), pollDone: make(chan struct{})}
	d.SetTransport(cfg.Transport)
	return d, nil
}

// SetTransport replaces the transport, for example after a CA file has changed, and triggers a
// poll.
func (d *Discovery) SetTransport(rt http.RoundTripper) {
	d.mu.Lock()
	d.endpoint = newEndpoint(d.source.url, rt, 0)
	d.mu.Unlock()
	d.triggerPoll()
}

// Run reads the document at once and then periodically, until ctx ends.
func (d *Discovery) Run(ctx context.Context) {
	for pause := discoveryMinBackoff; ; {
		wait := discoveryInterval - rand.N(discoveryInterval/10) // jitter, so that the nodes of a fleet do not poll together
		if d.pollOnce(ctx) {
			pause = discoveryMinBackoff
		} else {
			wait, pause = pause, min(2*pause, discoveryMaxBackoff)
		}
		select {
		case <-time.After(wait):
		case <-d.pollNow:
		case <-ctx.Done():
			return
		}
	}
}

// pollOnce reads the document and reports whether it was usable.
func (d *Discovery) pollOnce(ctx context.Context) bool {
	select {
	case <-d.pollNow: // this poll satisfies a pending trigger
	default:
	}
	d.mu.Lock()
	d.lastPollAt = time.Now()
	endpoint := d.endpoint
	d.mu.Unlock()
	metadata, pollErr := d.fetchMetadata(ctx, endpoint)
	if ctx.Err() != nil {
		return false
	}
	var downAt time.Time
	if pollErr != nil {
		if pollErr.RetryAfter == 0 && (pollErr.Status == 0 || pollErr.Status >= http.StatusInternalServerError) {
			downAt = time.Now()
		}
		pollErr = d.toDiscoveryError(pollErr, endpoint)
	}
	d.logChange(metadata, pollErr) // needs no lock, because only this goroutine writes the fields that it reads
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.metadata == nil && d.lastErr == nil { // this was the first poll
		defer close(d.firstPollDone)
	}
	close(d.pollDone)
	d.lastErr, d.downAt, d.pollDone = pollErr, downAt, make(chan struct{})
	if pollErr == nil && (d.metadata == nil || !reflect.DeepEqual(*metadata, *d.metadata)) {
		d.metadata = metadata
	}
	return pollErr == nil
}

// logChange logs how the result of a poll differs from the previous one.
func (d *Discovery) logChange(metadata *Metadata, pollErr *Error) {
	log := d.log.With("url", d.source.url.String())
	switch {
	case pollErr != nil && d.lastErr == nil && d.metadata == nil:
		log.Error("discovery failed, no token endpoint known; trying again", "err", pollErr, "hint", d.hintFor(pollErr),
			"effect", "this instance cannot request tokens until it can look up the token endpoint at this URL")
	case pollErr != nil && d.lastErr == nil:
		log.Warn("discovery failed, keeping the known token endpoint; trying again", "err", pollErr, "hint", d.hintFor(pollErr),
			"effect", "the token endpoint could not be looked up again at this URL; transfers continue")
	case pollErr == nil && d.metadata != nil && metadata.TokenEndpoint != d.metadata.TokenEndpoint:
		log.Info("provider moved its token endpoint, using the new one", "endpoint", metadata.TokenEndpoint)
	case pollErr == nil && d.lastErr != nil:
		log.Info("discovery works again")
	}
}

// hintFor returns the advice for a failed poll, whose error has passed toDiscoveryError.
func (d *Discovery) hintFor(pollErr *Error) string {
	if pollErr.Hint == "" {
		return "check that " + d.source.setting + " is correct, and that this machine can reach the URL"
	}
	return pollErr.Hint
}

// fetchMetadata requests and parses the discovery document.
func (d *Discovery) fetchMetadata(ctx context.Context, endpoint *Endpoint) (metadata *Metadata, pollErr *Error) {
	ctx, cancel := context.WithTimeout(ctx, DefaultTimeout)
	defer cancel()
	_, pollErr = endpoint.sendRequest(ctx, Request{}, func(_ *http.Response, body []byte) *Error {
		var err error
		if metadata, err = d.source.parseDocument(body, endpoint.connector.transport != nil && hasClientCertificate(endpoint.connector.transport)); err != nil {
			return &Error{Code: CodeResponse, Err: err}
		}
		return nil
	})
	if pollErr != nil {
		return nil, pollErr
	}
	return metadata, nil
}

// toDiscoveryError converts the error of a failed poll to the error that token requests return
// while no endpoint is known. Its Reach is Unreachable, because no token request was sent and
// another node may know the endpoint. Its hint is about the discovery setting, because
// TokenEndpoint is not set.
func (d *Discovery) toDiscoveryError(e *Error, endpoint *Endpoint) *Error {
	where := "discovery from " + d.source.url.String()
	if e.Err != nil {
		e.Err = fmt.Errorf("%s: %w", where, e.Err)
	} else {
		e.Err = errors.New(where)
	}
	if e.Status >= 300 {
		e.Code = CodeResponse // the status says nothing about the client
	}
	isRefused := e.Status == http.StatusUnauthorized || e.Status == http.StatusForbidden
	switch {
	case errors.As(e.Err, new(hintedError)): // The hint was written for discovery.
	case e.hint.Code == clueNoEndpoint:
		e.setHint(hint.New("there is no discovery document at this address", "check the path of "+d.source.setting+", or replace that setting with TokenEndpoint"))
	case isRefused && !e.rule.specific: // No credentials were sent, so they cannot be wrong.
		e.setHint(hint.New("a firewall or gateway has probably refused the request for the discovery document", "ask the identity provider's operator to allow it without credentials or an API key, or replace "+d.source.setting+" with TokenEndpoint"))
		endpoint.adviseOnProxy(e, new(errorResponse))
	default:
		e.setHint(e.hint.With(hint.Endpoint, d.source.setting))
	}
	e.Reach, e.RetryAfter, e.Retryable = Unreachable, 0, false
	return e
}

// triggerPoll makes Run poll at once. It does not wait for the result.
func (d *Discovery) triggerPoll() { taskgroup.Notify(d.pollNow) }

// pollAgainIfDown triggers a poll and waits for it, if no endpoint is known because the provider was
// down. Without it, callers would fail for up to discoveryMaxBackoff after the outage. The backoff
// of token requests limits how often it is called.
func (d *Discovery) pollAgainIfDown(ctx context.Context) {
	d.mu.Lock()
	due := d.metadata == nil && !d.downAt.IsZero() && time.Since(d.downAt) >= discoveryMinBackoff
	if running := d.lastPollAt.After(d.downAt); due && !running {
		d.triggerPoll()
	}
	done := d.pollDone
	d.mu.Unlock()
	if !due {
		return
	}
	select {
	case <-done:
	case <-time.After(connectTimeout):
	case <-ctx.Done():
	}
}

// Metadata returns the provider's metadata. It waits for the first poll, for at most the 30 s that
// connecting may take. The result must not be modified, and is the same pointer until the metadata
// changes. Errors are *Error values whose Reach is Unreachable.
func (d *Discovery) Metadata(ctx context.Context) (*Metadata, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	select {
	case <-d.firstPollDone:
	case <-ctx.Done():
		return nil, &Error{Code: CodeTimeout, Reach: Unreachable, Err: fmt.Errorf("the token endpoint is still being looked up at %s; try again in a few seconds", d.source.url)}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.metadata == nil {
		return nil, new(*d.lastErr)
	}
	return d.metadata, nil
}

// Fetcher returns a Fetcher that always uses the currently known endpoint. It calls newFetcher at
// first use and again whenever the metadata has changed.
func (d *Discovery) Fetcher(newFetcher func(Metadata) (Fetcher, error)) Fetcher {
	return &discoveredFetcher{discovery: d, newFetcher: newFetcher}
}

type discoveredFetcher struct {
	discovery  *Discovery
	newFetcher func(Metadata) (Fetcher, error)

	mu       sync.Mutex
	metadata *Metadata
	fetcher  Fetcher // created for metadata
}

func (f *discoveredFetcher) currentFetcher(ctx context.Context) (Fetcher, error) {
	f.discovery.pollAgainIfDown(ctx)
	known, err := f.discovery.Metadata(ctx)
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.metadata != known {
		next, err := f.newFetcher(*known)
		if err != nil {
			return nil, (&Error{Code: CodeConfigInvalid, Reach: Unreachable, Err: err}).WithHint(hintOfCause(err))
		}
		f.metadata, f.fetcher = known, next
	}
	return f.fetcher, nil
}

// Fetch implements Fetcher. If the endpoint seems to have moved, it triggers a poll in the
// background.
func (f *discoveredFetcher) Fetch(ctx context.Context) (Response, error) {
	next, err := f.currentFetcher(ctx)
	if err != nil {
		return Response{}, err
	}
	r, err := next.Fetch(ctx)
	if e, ok := errors.AsType[*Error](err); ok && mayHaveMoved(e) {
		f.discovery.triggerPollUnlessRecent()
	}
	return r, err
}

// Probe implements Fetcher.
func (f *discoveredFetcher) Probe(ctx context.Context) error {
	next, err := f.currentFetcher(ctx)
	if err != nil {
		return err
	}
	return next.Probe(ctx)
}

// mayHaveMoved reports whether an error may mean that the endpoint has a new address.
func mayHaveMoved(e *Error) bool {
	switch e.Status {
	case http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusGone:
		return true
	}
	return e.Reach == Unreachable || e.Status >= 300 && e.Status < 400
}

// triggerPollUnlessRecent triggers a poll, unless the last one began within minRediscoveryInterval.
func (d *Discovery) triggerPollUnlessRecent() {
	d.mu.Lock()
	recent := time.Since(d.lastPollAt) < minRediscoveryInterval
	d.mu.Unlock()
	if !recent {
		d.triggerPoll()
	}
}
