package backlog

import (
	"crypto/sha256"
	"fmt"
	"time"
)

// Fingerprint identifies what an operator has been shown of an entry. It is the same on every instance.
type Fingerprint [8]byte

// FingerprintOf returns the fingerprint of an entry. A study keeps its fingerprint if more of its images fail. An entry
// without a study does not, because each failure that it counts may stand for further studies.
func FingerprintOf(server, study string, since time.Time, failures int) Fingerprint {
	text := fmt.Appendf(nil, "%q %q", server, study)
	if study == "" {
		text = fmt.Appendf(text, " %d %d", since.UnixNano(), failures)
	}
	digest := sha256.Sum256(text)
	return Fingerprint(digest[:])
}

func (g *Group) fingerprint() Fingerprint {
	return FingerprintOf(g.details.To.Server, g.key.Study, g.details.Since, g.details.UnknownJobs+len(g.items))
}
