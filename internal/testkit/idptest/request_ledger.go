package idptest

import (
	"maps"
	"net/http"
	"time"
)

// Counts summarizes the token requests that the provider has received. Each request is counted
// once, on arrival.
type Counts struct {
	Total    int            `json:"total"`
	Granted  int            `json:"granted"`
	Open     int            `json:"open"`      // requests in progress
	MostOpen int            `json:"most_open"` // the highest value that Open has reached
	ByClient map[string]int `json:"by_client"`
	ByKey    map[string]int `json:"by_key"`    // client|scope|audience|resource
	ByAnswer map[string]int `json:"by_answer"` // by outcome: "granted", an OAuth error code, or a Kind
}

// Request is the record of one token request. It contains no secret.
type Request struct {
	Seq    int           `json:"seq"` // from 1, in order of arrival
	At     time.Time     `json:"at"`
	Took   time.Duration `json:"took,omitempty"` // 0 while in progress; nanoseconds in JSON
	From   string        `json:"from"`           // address, without the port
	Client string        `json:"client"`
	Key    string        `json:"key"`
	Style  string        `json:"style"` // basic, post, both, none
	Answer string        `json:"answer,omitempty"`
	Token  string        `json:"token,omitempty"` // the Fingerprint of the granted token

	// These fields are set when the request ends.
	Status     int    `json:"status,omitempty"` // 0 if there was no response
	RetryAfter string `json:"retry_after,omitempty"`
}

// statusRecorder notes the status of a response.
type statusRecorder struct {
	http.ResponseWriter
	status int
}

// WriteHeader implements http.ResponseWriter.
func (s *statusRecorder) WriteHeader(status int) {
	s.status = status
	s.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (s *statusRecorder) Write(p []byte) (int, error) {
	s.status = statusOr(s.status, http.StatusOK)
	return s.ResponseWriter.Write(p)
}

// Unwrap lets http.ResponseController flush and hijack the connection.
func (s *statusRecorder) Unwrap() http.ResponseWriter { return s.ResponseWriter }

// maxRequests limits the list of recorded requests. Counting continues beyond it.
const maxRequests = 1 << 16

// requestLedger records the token requests that an IdP receives.
type requestLedger struct {
	counts   Counts
	requests []*Request // pointers, because a request in progress is still updated after ResetCounts
}

func newRequestLedger() requestLedger {
	return requestLedger{counts: Counts{ByClient: map[string]int{}, ByKey: map[string]int{}, ByAnswer: map[string]int{}}}
}

func (i *IdP) recordArrival(from string, req tokenRequest) *Request {
	i.mu.Lock()
	defer i.mu.Unlock()
	c := &i.ledger.counts
	c.Total++
	c.Open++
	c.MostOpen = max(c.MostOpen, c.Open)
	c.ByClient[req.id]++
	c.ByKey[req.cacheKey()]++
	entry := &Request{Seq: c.Total, At: time.Now(), From: from, Client: req.id, Key: req.cacheKey(), Style: req.style}
	if len(i.ledger.requests) < maxRequests {
		i.ledger.requests = append(i.ledger.requests, entry)
	}
	return entry
}

func (i *IdP) recordOutcome(entry *Request, outcome string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.ledger.counts.ByAnswer[outcome]++
	if outcome == "granted" {
		i.ledger.counts.Granted++
	}
	entry.Answer = outcome
}

func (i *IdP) recordToken(entry *Request, token string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	entry.Token = Fingerprint(token)
}

func (i *IdP) recordEnd(entry *Request, response *statusRecorder) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.ledger.counts.Open--
	entry.Took = time.Since(entry.At)
	entry.Status = response.status
	entry.RetryAfter = response.Header().Get("Retry-After")
}

// Counts returns the counts of token requests so far.
func (i *IdP) Counts() Counts {
	i.mu.Lock()
	defer i.mu.Unlock()
	c := i.ledger.counts
	c.ByClient, c.ByKey, c.ByAnswer = maps.Clone(c.ByClient), maps.Clone(c.ByKey), maps.Clone(c.ByAnswer)
	return c
}

// Requests returns the token requests so far, in order of arrival.
func (i *IdP) Requests() []Request {
	i.mu.Lock()
	defer i.mu.Unlock()
	out := make([]Request, len(i.ledger.requests))
	for n, r := range i.ledger.requests {
		out[n] = *r
	}
	return out
}

// ResetCounts discards the recorded requests and resets the counts. Requests in progress stay
// counted in Open and MostOpen.
func (i *IdP) ResetCounts() {
	i.mu.Lock()
	defer i.mu.Unlock()
	open := i.ledger.counts.Open
	i.ledger = newRequestLedger()
	i.ledger.counts.Open, i.ledger.counts.MostOpen = open, open
}
