package forward

import (
	"encoding/json"
	"fmt"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/orthanc"
)

// positionsProperty is the global property that holds the positions. It lies just below those of the
// resend journal. Orthancs with the same DatabaseServerIdentifier share it, which is safe because each
// position is true for the whole database.
const positionsProperty = 79_459_999

// position is the stored state of one follower.
type position struct {
	Server string `json:"server"`
	URL    string `json:"url"`
	// Seq is the point in the log up to which every change needs nothing more.
	Seq int64 `json:"seq"`
	// KnownEnd is the highest Seq that the log is known to have had. It only rises, and is stored before
	// a change is acted on. A lower value therefore shows that the database has gone back in time, and
	// from which Seq on it will use the same numbers for other changes.
	KnownEnd int64 `json:"known_end"`
	// KnownEndDate is logEnd.date.
	KnownEndDate time.Time `json:"known_end_date,omitzero"`
	// End is the last change that counts, if the destination has lost its Forward or IsHandedOver is true.
	End *int64 `json:"end,omitempty"`
	// IsHandedOver is true for the range of an Orthanc that has stopped.
	IsHandedOver bool `json:"handed_over,omitempty"`
	// Start is where and when the following began. Any earlier mark that covers later Seqs is from a
	// numbering that this follower has never seen.
	Start *renumbering `json:"start,omitempty"`
	// Renumbering is the latest one.
	Renumbering *renumbering `json:"renumbering,omitempty"`
}

func (p position) knownEnd() logEnd { return logEnd{p.KnownEnd, p.KnownEndDate} }

// renumberedAt returns the zero time if there has been no renumbering.
func (p position) renumberedAt() time.Time {
	if p.Renumbering == nil {
		return time.Time{}
	}
	return p.Renumbering.At
}

func (p position) server() resend.Server { return resend.Server{Name: p.Server, URL: p.URL} }

func (p position) end() int64 {
	if p.End == nil {
		return noEnd
	}
	return *p.End
}

// key includes End, because Forward may be turned on again before the earlier follower has finished.
func (p position) key() string {
	if p.End == nil {
		return p.server().Hash()
	}
	return fmt.Sprintf("%s/%d", p.server().Hash(), *p.End)
}

// positions is the content of positionsProperty, by position.key.
type positions map[string]position

// readPositions returns an error for a damaged property. Starting at the end of the log instead would
// skip images without a sign.
func readPositions(client orthanc.Client) (positions, error) {
	text, err := client.GlobalProperty(positionsProperty)
	if err != nil {
		return nil, fmt.Errorf("cannot read the position in Orthanc's log of changes: %w", err)
	}
	stored := positions{}
	if text != "" && (json.Unmarshal([]byte(text), &stored) != nil || stored == nil) {
		return nil, fmt.Errorf("global property %d in Orthanc's database is damaged; delete it, and run the command send with --dry-run and a --since that covers the time without forwarding; then send the studies that belong in that archive", positionsProperty)
	}
	return stored, nil
}

func (p positions) encode() string {
	text, _ := json.Marshal(p) // Positions consist of strings and numbers.
	return string(text)
}

// write stores the positions, unless their text is still the one from before they were changed.
func (p positions) write(client orthanc.Client, before string) error {
	text := p.encode()
	if text == before {
		return nil
	}
	if err := client.SetGlobalProperty(positionsProperty, text); err != nil {
		return fmt.Errorf("cannot save the position in Orthanc's log of changes: %w", err)
	}
	return nil
}
