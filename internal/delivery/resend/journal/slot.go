package journal

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"
)

// Orthancs with the same DatabaseServerIdentifier see the same global properties. Each process
// therefore writes its journal to a slot of its own, which is a range of property numbers: a header,
// followed by the pages, and two checkpoints at the end.
const (
	// FirstProperty is the header of the first slot.
	FirstProperty     = 79_460_000
	propertiesPerSlot = 100_000
	slotCount         = 32

	checkpointProperties = 2
	maxPages             = propertiesPerSlot - 1 - checkpointProperties

	// Version is the format of the journals that this build reads and writes.
	Version = 1

	// HeartbeatInterval is how often a process shows that it still uses its slot.
	HeartbeatInterval = 10 * time.Second
	// unsharedHeartbeatInterval applies if no other process can see the journal.
	unsharedHeartbeatInterval = time.Hour
	// AbandonedAfter is how long a header must stay unchanged before its journal is taken over.
	AbandonedAfter = 3 * HeartbeatInterval
)

// Store is Orthanc's global properties.
type Store interface {
	// GlobalProperty returns "" if the property has never been set.
	GlobalProperty(id int) (string, error)
	SetGlobalProperty(id int, text string) error
}

var errNoFreeSlot = errors.New("too many Orthancs store their unsent studies under one identifier; give each Orthanc its own DatabaseServerIdentifier")

// Header says who uses a slot. A free slot has no header.
type Header struct {
	Version   int       `json:"version"`
	Process   string    `json:"process"` // It is random for each start.
	Host      string    `json:"host"`    // No two running Orthancs share it.
	Pages     int       `json:"pages"`
	WrittenAt time.Time `json:"written_at"`
	Closed    bool      `json:"closed,omitempty"`
	// IsKeptOpen says that the process renews the header even if its journal is empty. See Journal.KeepOpen.
	IsKeptOpen bool `json:"kept_open,omitempty"`
	// Note is for the next process. Unlike an unknown record, it is no damage to a release that does not know it.
	Note string `json:"note,omitempty"`
}

// Slot is the place of one journal in Orthanc's database.
type Slot struct {
	store    Store
	Index    int
	Header   Header
	acquired bool

	IsDamaged bool // The stored header is not valid.
}

// HeaderOf returns the header of the slot to which a property belongs.
func HeaderOf(property int) int { return property - (property-FirstProperty)%propertiesPerSlot }

func (s *Slot) headerProperty() int { return FirstProperty + s.Index*propertiesPerSlot }

func (s *Slot) pageProperty(page int) int { return s.headerProperty() + 1 + page }

func (s *Slot) checkpointProperty(index int) int { return s.pageProperty(maxPages) + index }

// ReadSlots returns all slots. A free slot has a zero header, and so does one with a damaged header.
func ReadSlots(store Store) ([]*Slot, error) {
	slots := make([]*Slot, slotCount)
	for index := range slots {
		slot := &Slot{store: store, Index: index}
		var err error
		if slot.Header, err = slot.readHeader(); err != nil {
			return nil, err
		}
		slots[index] = slot
	}
	return slots, nil
}

func (s *Slot) readHeader() (Header, error) {
	text, err := s.store.GlobalProperty(s.headerProperty())
	if err != nil {
		return Header{}, fmt.Errorf("cannot read the list of unsent studies: %w", err)
	}
	var header Header
	err = json.Unmarshal([]byte(text), &header)
	s.IsDamaged = text != "" && (err != nil || header.Process == "")
	if err != nil {
		return Header{}, nil
	}
	return header, nil
}

// isHeld reports whether this process has a slot. Global properties cannot be locked, so another
// process on a shared database may have taken it.
func (s *Slot) isHeld(shared bool) (bool, error) {
	if s.acquired && shared {
		stored, err := s.readHeader()
		if err != nil {
			return false, err
		}
		s.acquired = stored.Process == s.Header.Process
	}
	return s.acquired, nil
}

// acquire chooses a free slot.
func (s *Slot) acquire(shared bool) error {
	slots, err := ReadSlots(s.store)
	if err != nil {
		return err
	}
	if shared { // Processes that start together then rarely choose the same slot.
		rand.Shuffle(len(slots), func(a, b int) { slots[a], slots[b] = slots[b], slots[a] })
	}
	// A write that has failed may still have taken effect. Each such attempt would otherwise use up a slot.
	i := slices.IndexFunc(slots, func(slot *Slot) bool { return slot.Header.Process == s.Header.Process && slot.Header.Pages == 0 })
	if i < 0 {
		// A slot with a damaged header is left to whoever reports and erases it.
		i = slices.IndexFunc(slots, func(slot *Slot) bool { return slot.Header.Process == "" && !slot.IsDamaged })
	}
	if i < 0 {
		return errNoFreeSlot
	}
	s.Index = slots[i].Index
	err = s.writeHeader(0, false)
	s.acquired = err == nil
	return err
}

func (s *Slot) needsHeartbeat() bool {
	return time.Since(s.Header.WrittenAt) >= HeartbeatInterval
}

func (s *Slot) writeHeader(pages int, closed bool) error {
	header := s.Header
	header.Pages, header.Closed, header.WrittenAt = pages, closed, time.Now()
	if err := s.write(s.headerProperty(), string(encodeJSON(header))); err != nil {
		return err
	}
	s.Header = header
	return nil
}

func (s *Slot) writePage(page int, text string) error {
	if page >= maxPages {
		return errors.New("the list of unsent studies is too long to save; resend the studies, or drop some of them")
	}
	return s.write(s.pageProperty(page), text)
}

func (s *Slot) write(property int, text string) error {
	if err := s.store.SetGlobalProperty(property, text); err != nil {
		return fmt.Errorf("cannot save the list of unsent studies: %w", err)
	}
	return nil
}

// release ends the use of the slot by this process. After an error, it can be called again.
func (s *Slot) release(empty bool) error {
	if !s.acquired {
		return nil
	}
	if stored, err := s.readHeader(); err != nil || stored.Process != s.Header.Process {
		return err
	}
	if empty {
		return s.write(s.headerProperty(), "")
	}
	return s.writeHeader(s.Header.Pages, true)
}

// ReadRecords returns the records of another process's journal, and the number of damaged pages.
func (s *Slot) ReadRecords() (records map[string]json.RawMessage, damaged int, err error) {
	records = map[string]json.RawMessage{}
	for page := range min(s.Header.Pages, maxPages) {
		text, err := s.store.GlobalProperty(s.pageProperty(page))
		if err != nil {
			return nil, 0, fmt.Errorf("cannot read the list of unsent studies: %w", err)
		}
		var ofPage map[string]json.RawMessage // It stays nil for the JSON value null.
		if text != "" && (json.Unmarshal([]byte(text), &ofPage) != nil || ofPage == nil) {
			damaged++
		}
		maps.Copy(records, ofPage)
	}
	return records, damaged, nil
}

// Erase frees the slot of another process. The header goes last, because the pages of a free slot
// may already belong to its next user.
func (s *Slot) Erase() error {
	for page := range min(s.Header.Pages, maxPages) {
		if err := s.writePage(page, ""); err != nil {
			return err
		}
	}
	return s.write(s.headerProperty(), "")
}
