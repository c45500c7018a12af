package verify

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/cmd/orthanc-oauth/internal/outage"
	"orthanc-oauth/internal/domain/dicomweb"
)

var (
	// errUnsupported means that the archive rejects a form of query while it answers others.
	errUnsupported = fmt.Errorf("%w", errRejected)
	// errRateLimit ends the comparison, because every further query would prolong the limit.
	errRateLimit     = errors.New("the archive now rejects a query that it has answered before, probably because its rate limit is exceeded; try again later, or check fewer studies at a time")
	errControlFailed = errors.New("a query that had results before now has none, so the archive's answers cannot be trusted at the moment; try again later")
)

// querier sends queries, and interprets ambiguous failures. It remembers a query of each form that
// had results, and repeats it as a control: if the control still works, a 404 or a 400 is about the
// failed query, and not about the Url or a rate limit.
type querier struct {
	rest    orthancrest.API
	route   string
	retrier *retrier // It is nil if the comparison never waits.

	mu       sync.Mutex
	controls map[queryForm]query
}

func newQuerier(rest orthancrest.API, route string) *querier {
	return &querier{rest: rest, route: route, controls: map[queryForm]query{}}
}

// waitForRateLimits makes the querier repeat the queries that a quota per minute has rejected.
func (c *querier) waitForRateLimits(notify outage.Notify) {
	c.retrier = &retrier{
		send: c.sendAndConfirm, retryAfter: func(context.Context) time.Duration { return 0 }, onlyRateLimits: true,
		turn: make(chan struct{}, 1), backoff: outage.Backoff{Notify: notify},
	}
}

// waitForOutages makes the querier repeat the queries that an outage or any rate limit has made fail.
func (c *querier) waitForOutages(notify outage.Notify, serverRoute string) {
	c.waitForRateLimits(notify)
	c.retrier.onlyRateLimits = false
	c.retrier.retryAfter = func(ctx context.Context) time.Duration {
		retryAfter, _ := outage.AskProxy(ctx, c.rest, serverRoute, dicomweb.OpQuery)
		return retryAfter
	}
}

// sendAndConfirm sends a query once for the retrier. A gateway may respond with 404 while its archive is down, so
// a 404 is followed at once by a query that has worked. After the outage, that query would confirm a wrong "no match".
func (c *querier) sendAndConfirm(ctx context.Context, q query) ([]match, error) {
	began := time.Now()
	matches, err := q.send(ctx, c.rest, c.route)
	if err == nil {
		c.retrier.noteSuccess(q, time.Since(began))
	}
	probe := c.retrier.probe.Load()
	if !mayMeanNoMatch(err) || probe == nil {
		return matches, err
	}
	control, hasControl := c.control(q.form)
	if !hasControl {
		control = *probe
	}
	switch matches, controlErr := control.send(ctx, c.rest, c.route); {
	case mayMeanNoMatch(controlErr), controlErr == nil && hasControl && len(matches) == 0:
		return nil, errControlFailed
	case controlErr != nil, hasControl:
		return nil, controlErr
	}
	return nil, err
}

// send sends a query, and remembers it as a control if it has results.
func (c *querier) send(ctx context.Context, q query) (matches []match, err error) {
	if c.retrier != nil {
		matches, err = c.retrier.do(ctx, q, q.form.isOptional() && !c.hasSucceeded(q.form))
	} else {
		matches, err = q.send(ctx, c.rest, c.route)
	}
	if len(matches) > 0 {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.controls[q.form] = q
	}
	return matches, err
}

func (c *querier) control(form queryForm) (query, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	q, found := c.controls[form]
	return q, found
}

func (c *querier) hasSucceeded(form queryForm) bool {
	_, found := c.control(form)
	return found
}

// search is like send, but returns an empty result for a 404 or "null" if a control confirms it.
func (c *querier) search(ctx context.Context, q query) ([]match, error) {
	matches, err := c.send(ctx, q)
	return matches, c.confirmNoMatch(ctx, q.form, err)
}

// confirmNoMatch returns nil if err is a 404 or "null" and the control of form still has results.
func (c *querier) confirmNoMatch(ctx context.Context, form queryForm, err error) error {
	if form.kind == laterPage {
		// An archive that ends its pages early does no harm, because its count then differs.
		form.kind = firstPage
	}
	if !mayMeanNoMatch(err) || !c.hasSucceeded(form) {
		return err
	}
	return c.repeatControl(ctx, form)
}

// repeatControl fails unless the control of form, which must exist, still has results.
func (c *querier) repeatControl(ctx context.Context, form queryForm) error {
	q, _ := c.control(form)
	switch matches, err := c.send(ctx, q); {
	case errors.Is(err, errRejected):
		return errRateLimit
	case mayMeanNoMatch(err), err == nil && len(matches) == 0:
		return errControlFailed
	default:
		return err
	}
}

// searchOptional is like search, for a form that the archive may not support. It returns
// errUnsupported only if no query of that form has succeeded, and the archive rejects this one both
// before and after it answers a control. A rate limit must not look like that, because the caller
// then falls back to a way that needs more queries.
func (c *querier) searchOptional(ctx context.Context, q query) ([]match, error) {
	matches, err := c.search(ctx, q)
	if !errors.Is(err, errRejected) || c.hasSucceeded(q.form) {
		return matches, err
	}
	if err := c.repeatControl(ctx, queryForm{kind: studyByUID}); err != nil {
		return nil, err
	}
	if matches, err = c.search(ctx, q); errors.Is(err, errRejected) {
		return nil, seeFailures(ctx, errUnsupported)
	}
	return matches, err
}
