// Package journal is a key-value store in Orthanc's global properties. Each process writes a journal
// of its own, and can read and erase the journals that other processes have left. A Journal locks itself,
// and never interprets its records.
package journal

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// pageSize is the size at which a page takes no further records. Orthanc can only replace
// a whole property, so small pages keep the cost of a change independent of the size of the backlog.
const pageSize = 8 << 10

// ErrClosed is returned by Flush for changes that came after Close, and so will never be stored.
var ErrClosed = errors.New("the list of unsent studies has been closed, because Orthanc is stopping")

// Journal holds the records of this process. Changes take effect in memory, and
// Flush writes the pages that they have touched.
type Journal struct {
	changed chan struct{} // It receives a value after a change.

	store         Store
	process, host string
	sightings     map[int]sighting // Only FindAbandoned uses it.

	mu       sync.Mutex
	pages    []*journalPage
	pageOf   map[string]*journalPage
	filling  *journalPage    // New records go to this page while it has room.
	removals map[string]bool // These records are still in their pages; see Flush.

	checkpointDue bool
	rewinds       int

	flushing    sync.Mutex // It is held during Flush and guards the following fields.
	slot        *Slot
	checkpoints checkpoints
	closed      bool
}

// journalPage is the content of one global property.
type journalPage struct {
	records map[string]json.RawMessage
	size    int
	dirty   bool
}

// New returns an empty journal. Process is unique for each start, and host for each running Orthanc.
func New(store Store, process, host string) *Journal {
	slot := &Slot{store: store, Header: Header{Version: Version, Process: process, Host: host}}
	return &Journal{
		changed:     make(chan struct{}, 1),
		store:       store,
		process:     process,
		host:        host,
		sightings:   map[int]sighting{},
		pageOf:      map[string]*journalPage{},
		removals:    map[string]bool{},
		slot:        slot,
		checkpoints: checkpoints{slot: slot},
	}
}

// Changed returns a channel that receives a value when there is something to flush.
func (j *Journal) Changed() <-chan struct{} { return j.changed }

// Put sets a record to the JSON form of a value.
func (j *Journal) Put(key string, value any) {
	text := encodeJSON(value)
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.removals, key)
	page := j.pageOf[key]
	if page == nil {
		page = j.pageWithRoomLocked(len(key) + len(text))
		page.size += len(key)
		j.pageOf[key] = page
	}
	page.size += len(text) - len(page.records[key])
	page.records[key], page.dirty = text, true
	taskgroup.Notify(j.changed)
}

// Remove deletes a record.
func (j *Journal) Remove(key string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.pageOf[key] != nil {
		j.removals[key] = true
		taskgroup.Notify(j.changed)
	}
}

func (j *Journal) pageWithRoomLocked(size int) *journalPage {
	hasRoom := func(page *journalPage) bool { return page.size == 0 || page.size+size <= pageSize }
	if j.filling != nil && hasRoom(j.filling) {
		return j.filling
	}
	if i := slices.IndexFunc(j.pages, func(page *journalPage) bool { return page.size <= pageSize/2 && hasRoom(page) }); i >= 0 {
		j.filling = j.pages[i]
	} else {
		j.filling = &journalPage{records: map[string]json.RawMessage{}}
		j.pages = append(j.pages, j.filling)
	}
	return j.filling
}

// Flush stores all changes. It stores new records before it removes old ones, so a crash between
// two pages cannot lose instances that have moved from one record to another.
func (j *Journal) Flush(shared bool) error {
	j.flushing.Lock()
	defer j.flushing.Unlock()
	j.mu.Lock()
	removals := slices.Collect(maps.Keys(j.removals))
	dirty := slices.ContainsFunc(j.pages, func(page *journalPage) bool { return page.dirty })
	inUse := len(j.pageOf) > 0 || j.checkpoints.last > 0
	headerIsStale := len(j.pages) != j.slot.Header.Pages // Its write has failed, so some pages are not found.
	hasChanges := dirty || headerIsStale || len(removals) > 0 || j.checkpointDue
	j.mu.Unlock()
	heartbeat := shared && inUse && j.slot.needsHeartbeat()
	if j.closed && hasChanges {
		return ErrClosed
	}
	if j.closed || !hasChanges && !heartbeat {
		return nil
	}
	if err := j.prepareSlot(shared, heartbeat); err != nil {
		return err
	}
	if err := j.writeDirtyPages(heartbeat); err != nil {
		return err
	}
	j.applyRemovals(removals)
	return j.writeDirtyPages(false)
}

// prepareSlot makes sure that the journal has a slot, and writes a checkpoint if one is due.
func (j *Journal) prepareSlot(shared, heartbeat bool) error {
	j.mu.Lock()
	checkpointDue := j.checkpointDue || heartbeat
	j.checkpointDue = false
	j.mu.Unlock()
	err := j.acquireSlot(shared, checkpointDue)
	if err == nil && checkpointDue {
		err = j.checkpoints.write()
	}
	if err != nil && checkpointDue {
		j.RequestCheckpoint()
	}
	return err
}

// acquireSlot verifies the checkpoints before a new one is written, and before their slot is left.
func (j *Journal) acquireSlot(shared, checkpointDue bool) error {
	hasSlot, err := j.slot.isHeld(shared)
	if err != nil {
		return err
	}
	if checkpointDue || !hasSlot {
		if err := j.verifyCheckpoints(); err != nil {
			return err
		}
	}
	if hasSlot {
		return nil
	}
	j.checkpoints.reset()
	j.markAllDirty()
	return j.slot.acquire(shared)
}

// Open takes a slot in a database that is not shared, even if the journal is empty. The next process can
// then tell a crash from a stop.
func (j *Journal) Open() error {
	j.flushing.Lock()
	defer j.flushing.Unlock()
	if j.closed {
		return ErrClosed
	}
	return j.acquireSlot(false, false)
}

// KeepOpen is like Open, but for any database. The caller must repeat it twice in each HeartbeatInterval, so that other
// processes never take the journal for abandoned while this one runs, and can tell about when it has crashed.
// It also stores Header.Note.
func (j *Journal) KeepOpen(shared bool, note string) error {
	j.flushing.Lock()
	defer j.flushing.Unlock()
	if j.closed {
		return ErrClosed
	}
	header := j.slot.Header
	isDue := time.Since(header.WrittenAt) >= unsharedHeartbeatInterval || shared && j.slot.needsHeartbeat()
	if header.IsKeptOpen && j.slot.acquired && !isDue && header.Note == note {
		return nil
	}
	j.slot.Header.IsKeptOpen = true
	j.slot.Header.Note = note
	err := j.acquireSlot(shared, false)
	if err == nil && j.slot.Header.WrittenAt.Equal(header.WrittenAt) { // Taking a slot writes the header too.
		err = j.slot.writeHeader(j.slot.Header.Pages, false)
	}
	if err != nil {
		j.slot.Header.IsKeptOpen = header.IsKeptOpen
		j.slot.Header.Note = header.Note
	}
	return err
}

// RequestCheckpoint makes the next Flush write a checkpoint. From then on, Rewinds rises if the
// database loses anything that it had when RequestCheckpoint was called.
func (j *Journal) RequestCheckpoint() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.checkpointDue = true
	taskgroup.Notify(j.changed)
}

// Verify finds out now whether the database has gone back to an earlier state.
func (j *Journal) Verify() error {
	j.flushing.Lock()
	defer j.flushing.Unlock()
	return j.verifyCheckpoints()
}

// Rewinds returns how often the database has been found in an earlier state.
func (j *Journal) Rewinds() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.rewinds
}

// verifyCheckpoints has the whole journal written again if the database has lost a checkpoint.
func (j *Journal) verifyCheckpoints() error {
	intact, err := j.checkpoints.verify()
	if err != nil || intact {
		return err
	}
	j.slot.Header.Pages = 0 // The stored header may name fewer pages, so it is written again too.
	j.markAllDirty()
	j.RequestCheckpoint()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.rewinds++
	return nil
}

func (j *Journal) markAllDirty() {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, page := range j.pages {
		page.dirty = true
	}
}

func (j *Journal) applyRemovals(keys []string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, key := range keys {
		if !j.removals[key] {
			continue // The record was put again.
		}
		page := j.pageOf[key]
		page.size -= len(key) + len(page.records[key])
		page.dirty = true
		delete(page.records, key)
		delete(j.pageOf, key)
		delete(j.removals, key)
	}
}

func (j *Journal) writeDirtyPages(heartbeat bool) error {
	j.mu.Lock()
	pages := slices.Clone(j.pages)
	j.mu.Unlock()
	for index, page := range pages {
		text, dirty := j.takeChanges(page)
		if !dirty {
			continue
		}
		if err := j.slot.writePage(index, text); err != nil {
			j.mu.Lock()
			page.dirty = true
			j.mu.Unlock()
			return err
		}
	}
	if heartbeat || len(pages) != j.slot.Header.Pages {
		return j.slot.writeHeader(len(pages), false)
	}
	return nil
}

// takeChanges returns the text of a page that has changed, and marks the page as clean.
func (j *Journal) takeChanges(page *journalPage) (text string, dirty bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	dirty, page.dirty = page.dirty, false
	if dirty && len(page.records) > 0 {
		text = string(encodeJSON(page.records))
	}
	return text, dirty
}

// Close stores all changes and hands the journal over to the next process.
func (j *Journal) Close(shared bool) error {
	if err := j.Flush(shared); err != nil {
		return err
	}
	j.flushing.Lock()
	defer j.flushing.Unlock()
	j.mu.Lock()
	empty := len(j.pageOf) == 0
	j.mu.Unlock()
	j.closed = true
	return j.slot.release(empty)
}

// DiscardChanges takes the place of Flush if the database cannot be written.
func (j *Journal) DiscardChanges() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.pages, j.filling = nil, nil
	clear(j.pageOf)
	j.checkpointDue = false
	clear(j.removals)
}

func encodeJSON(value any) []byte {
	text, _ := json.Marshal(value) // Records consist of strings, numbers and times.
	return text
}
