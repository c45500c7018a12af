package demo

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
)

// tokenCounters holds an instance's metrics on where its tokens came from.
type tokenCounters struct {
	Local        int `json:"local_hits"`
	Peer         int `json:"peer_hits"`
	Redis        int `json:"redis_hits"`
	Acquisitions int `json:"acquisitions"`
}

// readCounters reads the member's metrics and stores them in lastCounters.
func (m *fleetMember) readCounters(ctx context.Context) (tokenCounters, error) {
	raw, err := m.admin().Do(ctx, http.MethodGet, "/dicomweb-oauth/metrics", "", nil)
	if err != nil {
		return tokenCounters{}, fmt.Errorf("metrics of %s: %w", m.name, err)
	}
	m.lastCounters = tokenCounters{
		Local:        sumSamples(raw, "orthanc_oauth_cache_hits_total", `source="local"`),
		Peer:         sumSamples(raw, "orthanc_oauth_cache_hits_total", `source="peer"`),
		Redis:        sumSamples(raw, "orthanc_oauth_cache_hits_total", `source="redis"`),
		Acquisitions: sumSamples(raw, "orthanc_oauth_token_acquisitions_total", ""),
	}
	return m.lastCounters, nil
}

// sumSamples adds up the samples of a counter that have the given label. exposition is in the
// Prometheus text format.
func sumSamples(exposition []byte, name, label string) int {
	total := 0.0
	lines := bufio.NewScanner(bytes.NewReader(exposition))
	for lines.Scan() {
		rest, ok := strings.CutPrefix(lines.Text(), name)
		if !ok || rest == "" || rest[0] != '{' && rest[0] != ' ' || !strings.Contains(rest, label) {
			continue
		}
		value, err := strconv.ParseFloat(rest[strings.LastIndexByte(rest, ' ')+1:], 64)
		if err == nil {
			total += value
		}
	}
	return int(total)
}
