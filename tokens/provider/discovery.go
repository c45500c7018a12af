package provider

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"reflect"
	"strings"
	"sync"
	"time"
)

const (
	// discoveryInterval is how often a provider's document is read: one that moves its endpoint
	// is followed within the hour, even if one look fails.
	discoveryInterval = 25 * time.Minute
	// Pauses after a look that failed, doubled from the first to the last.
	discoveryMinBackoff, discoveryMaxBackoff = time.Second, 5 * time.Minute
	// minRediscoveryInterval lies before a look that a failed token request has asked for.
	minRediscoveryInterval = time.Minute
)

// DiscoveryConfig names a provider by what it publishes. One of Issuer and FHIRBase is
// set.
type DiscoveryConfig struct {
	Issuer    string            // OpenID; as the provider writes it
	FHIRBase  string            // SMART; of the FHIR server, or its smart-configuration
	Transport http.RoundTripper // as in [Config]
	Log       *slog.Logger
}

// Discovery knows where a provider's token endpoint is, from what the provider
// publishes. Run keeps that up to date; no token request ever does. What was read last
// stays in use while the document cannot be read. It is safe for concurrent use.
type Discovery struct {
	source metadataSource
	log    *slog.Logger

	firstPollDone chan struct{} // closed after the first look
	pollNow       chan struct{} // look now

	mu         sync.Mutex
	endpoint   *Endpoint
	metadata   *Metadata // replaced when something in it has changed
	lastErr    *Error    // why the last look failed
	lastPollAt time.Time // when it began
}

// NewDiscovery validates cfg. It sends nothing; Run does.
func NewDiscovery(cfg DiscoveryConfig) (*Discovery, error) {
	from, err := newMetadataSource(cfg.Issuer, cfg.FHIRBase)
	if err != nil {
		return nil, err
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	d := &Discovery{source: from, log: cfg.Log, firstPollDone: make(chan struct{}), pollNow: make(chan struct{}, 1)}
	d.SetTransport(cfg.Transport)
	return d, nil
}

// SetTransport replaces the way to the provider, such as after a CA file has changed,
// and looks again.
func (d *Discovery) SetTransport(rt http.RoundTripper) {
	d.mu.Lock()
	d.endpoint = newEndpoint(d.source.url, rt, 0)
	d.mu.Unlock()
	d.triggerPoll()
}

// Run reads the document, now and then again, until ctx ends.
func (d *Discovery) Run(ctx context.Context) {
	for pause := discoveryMinBackoff; ; {
		wait := discoveryInterval - rand.N(discoveryInterval/10) // so that a fleet does not come at once
		if d.pollOnce(ctx) {
			pause = discoveryMinBackoff
		} else {
			wait, pause = pause, min(2*pause, discoveryMaxBackoff)
		}
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-d.pollNow:
			timer.Stop()
		case <-ctx.Done():
			timer.Stop()
			return
		}
	}
}

// pollOnce reads the document once and reports whether it could be used.
func (d *Discovery) pollOnce(ctx context.Context) bool {
	select {
	case <-d.pollNow: // this is the look that was asked for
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
	d.logChange(metadata, pollErr) // without the lock: nobody else writes what it reads
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.metadata == nil && d.lastErr == nil { // this was the first
		defer close(d.firstPollDone)
	}
	d.lastErr = pollErr
	if pollErr == nil && (d.metadata == nil || !reflect.DeepEqual(*metadata, *d.metadata)) {
		d.metadata = metadata
	}
	return pollErr == nil
}

// logChange logs what has changed.
func (d *Discovery) logChange(metadata *Metadata, pollErr *Error) {
	log := d.log.With("url", d.source.url.String())
	switch {
	case pollErr != nil && d.lastErr == nil && d.metadata == nil:
		log.Error("discovery failed, no token endpoint known; trying again", "err", pollErr, "hint", pollErr.Hint)
	case pollErr != nil && d.lastErr == nil:
		log.Warn("discovery failed, keeping the known token endpoint; trying again", "err", pollErr, "hint", pollErr.Hint)
	case pollErr == nil && d.metadata != nil && metadata.TokenEndpoint != d.metadata.TokenEndpoint:
		log.Info("provider moved its token endpoint, using the new one", "endpoint", metadata.TokenEndpoint)
	case pollErr == nil && d.lastErr != nil:
		log.Info("discovery works again")
	}
}

// fetchMetadata asks for the document.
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
		return nil, d.toDiscoveryError(pollErr)
	}
	return metadata, nil
}

// toDiscoveryError makes of a failed look what a token request says that has no endpoint: it was
// not sent, and another node may know where to. Hints name the setting that there is.
func (d *Discovery) toDiscoveryError(e *Error) *Error {
	where := "discovery from " + d.source.url.String()
	if e.Err != nil {
		e.Err = fmt.Errorf("%s: %w", where, e.Err)
	} else {
		e.Err = errors.New(where)
	}
	if e.Status >= 300 {
		e.Code = CodeResponse // it is no answer to a client
	}
	e.Hint = strings.ReplaceAll(e.Hint, "TokenEndpoint", d.source.setting)
	e.Reach, e.RetryAfter, e.Retryable = Unreachable, 0, false
	return e
}

// triggerPoll has Run look now. It does not wait for it.
func (d *Discovery) triggerPoll() {
	select {
	case d.pollNow <- struct{}{}:
	default:
	}
}

// Metadata returns what is known. Before the first look has ended it waits for that, as
// long as a request may take to find its way. The result must not be changed; it is the
// same pointer until something in it changes. A failure is an *Error that is Unreachable.
func (d *Discovery) Metadata(ctx context.Context) (*Metadata, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	select {
	case <-d.firstPollDone:
	case <-ctx.Done():
		return nil, &Error{Code: CodeTimeout, Reach: Unreachable, Err: fmt.Errorf("discovery from %s is under way", d.source.url)}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.metadata == nil {
		lastErr := *d.lastErr
		return nil, &lastErr
	}
	return d.metadata, nil
}

// Fetcher returns a Fetcher for the endpoint as it is known at each request. What make
// returns is used until the metadata changes.
func (d *Discovery) Fetcher(newFetcher func(Metadata) (Fetcher, error)) Fetcher {
	return &discoveredFetcher{discovery: d, newFetcher: newFetcher}
}

type discoveredFetcher struct {
	discovery  *Discovery
	newFetcher func(Metadata) (Fetcher, error)

	mu       sync.Mutex
	metadata *Metadata
	fetcher  Fetcher // made by that
}

func (f *discoveredFetcher) currentFetcher(ctx context.Context) (Fetcher, error) {
	known, err := f.discovery.Metadata(ctx)
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.metadata != known {
		next, err := f.newFetcher(*known)
		if err != nil {
			return nil, &Error{Code: CodeConfigInvalid, Reach: Unreachable, Err: err}
		}
		f.metadata, f.fetcher = known, next
	}
	return f.fetcher, nil
}

// Fetch implements Fetcher. Where nobody is at the endpoint any more, the document is
// read again behind the caller.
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

// mayHaveMoved reports whether a failure may mean that the endpoint is elsewhere now.
func mayHaveMoved(e *Error) bool {
	switch e.Status {
	case http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusGone:
		return true
	}
	return e.Reach == Unreachable || e.Status >= 300 && e.Status < 400
}

// triggerPollUnlessRecent has the document read again, unless that was a moment ago.
func (d *Discovery) triggerPollUnlessRecent() {
	d.mu.Lock()
	recent := time.Since(d.lastPollAt) < minRediscoveryInterval
	d.mu.Unlock()
	if !recent {
		d.triggerPoll()
	}
}
