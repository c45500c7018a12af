package proxylist

import (
	"encoding/json"
	"maps"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/delivery/resend/journal"
)

// Nothing retries an upload after a restart, so the next process would not know why its studies wait. The header of the
// journal therefore has the outages, by the hash of their destination.

// encodeOutages returns the note for the next process, or "" if no study waits for a server that fails.
func (l *List) encodeOutages() string {
	if l.cfg.Outages == nil || l.isEmpty() {
		return ""
	}
	configured := l.destinations()
	outages := map[string]resend.Outage{}
	for server, outage := range l.cfg.Outages() {
		outages[configured[server]] = outage
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.restoredOutages, func(hash string, _ resend.Outage) bool { // An outage that has ended must not come back.
		_, goesOn := outages[hash]
		return !goesOn
	})
	if len(outages) == 0 {
		return ""
	}
	text, _ := json.Marshal(outages) // They consist of strings, numbers and times.
	return string(text)
}

// restoreOutagesLocked reads the note of this instance's earlier process. What another Orthanc has met need not apply here.
func (l *List) restoreOutagesLocked(header journal.Header) {
	var outages map[string]resend.Outage
	if header.Host != l.cfg.Host || json.Unmarshal([]byte(header.Note), &outages) != nil {
		return
	}
	for hash, outage := range outages {
		outage.IsRestored = true
		outages[hash] = outage
	}
	l.restoredOutages = outages
}
