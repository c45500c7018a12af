package proxylist

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// writePause is the least time between two writes, so that a burst of failures shares them. A crash can
	// lose the failures of this last moment.
	writePause = 50 * time.Millisecond
	// storeTimeout bounds how long a request waits for a store that hangs.
	storeTimeout = 2 * time.Second
)

// Start reads the stored list, and then keeps it up to date. In the plugin, Orthanc's REST API must be available.
func (l *List) Start() {
	time.AfterFunc(storeTimeout, l.endLoadingWait)
	l.tasks.Go("store unsent studies", l.keepStored)
}

// Close waits for the results of the running uploads and stores them, as long as ctx allows.
func (l *List) Close(ctx context.Context) error {
	uploadErr := l.uploads.Close(ctx)
	err := l.await(ctx, func() error {
		if caps := l.Capabilities(); caps.Known && !caps.ReadOnly {
			if !l.isEmpty() { // The outages may have changed since the last round. The next call meets any error again.
				_ = l.keepOpen()
			}
			if uploadErr != nil { // The open journal tells the next process that results are missing, as after a crash.
				return l.flush()
			}
			return l.journal.Close(caps.SharedDatabase)
		}
		return nil
	})
	_ = l.tasks.Close(ctx) // A call that still hangs has either caused err, or only reads.
	return errors.Join(uploadErr, err)
}

// Abort ends the list's work without another write. It is for an Orthanc that has closed its database.
func (l *List) Abort(ctx context.Context) error { return l.tasks.Close(ctx) }

// awaitLoading waits until the stored list has been read, that has failed, or storeTimeout has passed since Start.
func (l *List) awaitLoading(ctx context.Context) {
	select {
	case <-l.triedLoading:
	case <-ctx.Done():
	}
}

// IsLoading reports whether the stored list is still being read after AwaitLoaded has given up. Until that ends, an
// entry that is missing proves nothing. A reading that has failed shows as a fault instead.
func (l *List) IsLoading(ctx context.Context) bool {
	if l.isLoading() {
		l.AwaitLoaded(ctx)
	}
	return l.isLoading()
}

func (l *List) isLoading() bool {
	if l.cfg.Engine != nil && l.cfg.Engine.IsLoading() {
		return true
	}
	hasBegun := l.Capabilities().Known
	l.mu.Lock()
	defer l.mu.Unlock()
	return hasBegun && !l.isLoaded && l.fault == nil
}

// flushSoon stores the list, unless that takes too long. After a failure, keepStored tries again and reports it.
func (l *List) flushSoon(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	_ = l.await(ctx, l.flush)
}

// await runs a call that cannot be cancelled, and waits for it until ctx ends.
func (l *List) await(ctx context.Context, call func() error) error {
	result := make(chan error, 1)
	if !l.tasks.Go("write unsent studies", func(context.Context) { result <- call() }) {
		return journal.ErrClosed
	}
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l *List) flush() error {
	caps := l.Capabilities()
	if caps.ReadOnly {
		l.journal.DiscardChanges()
		return nil
	}
	return runloop.IgnoreClosedJournal(l.journal.Flush(caps.SharedDatabase))
}

// keepStored takes over the lists of earlier processes, and writes the changes of this one.
func (l *List) keepStored(ctx context.Context) {
	for !l.Capabilities().Known {
		if !taskgroup.Sleep(ctx, writePause/10) {
			return
		}
	}
	heartbeat := time.NewTicker(journal.HeartbeatInterval / 2)
	defer heartbeat.Stop()
	startedAt := time.Now()
	for mustAdopt := true; ctx.Err() == nil; {
		err := l.storeOnce(ctx, mustAdopt)
		l.setFault(err)
		l.endLoadingWait()
		if err != nil {
			taskgroup.Sleep(ctx, runloop.ErrorPause)
			continue
		}
		// The engine's Orthanc has nothing more to do once it has seen whether a list was abandoned.
		isShared := l.Capabilities().SharedDatabase
		if l.isEmpty() && !l.isInUse() && (!isShared || time.Since(startedAt) > 2*journal.AbandonedAfter) {
			return
		}
		mustAdopt = false
		taskgroup.Sleep(ctx, writePause)
		select {
		case <-ctx.Done():
		case <-l.journal.Changed():
		case <-heartbeat.C:
			mustAdopt = isShared
		}
	}
}

// storeOnce does one round of keepStored.
func (l *List) storeOnce(ctx context.Context, mustAdopt bool) (err error) {
	err = errors.New("internal error; please report this bug")
	defer taskgroup.Recover(l.cfg.Log, "store unsent studies")
	if mustAdopt {
		// An open journal tells the next process of a crash, also of one while a long list is read and copied. The last
		// call of this round reports any error, because a journal that cannot be opened must not hide the stored list.
		_ = l.keepOpen()
		if err := l.adoptJournals(); err != nil {
			return err
		}
	}
	if !l.isInUse() {
		if err := l.moveToEngine(ctx); err != nil {
			return err
		}
	}
	if err := l.flush(); err != nil {
		return err
	}
	return l.keepOpen()
}

func (l *List) keepOpen() error {
	if caps := l.Capabilities(); l.isInUse() && !caps.ReadOnly {
		return runloop.IgnoreClosedJournal(l.journal.KeepOpen(caps.SharedDatabase, l.encodeOutages()))
	}
	return nil
}

// adoptJournals reads the journals of the processes that have ended, and erases them once their entries are in this one.
func (l *List) adoptJournals() error {
	caps := l.Capabilities()
	slots, err := l.journal.FindAbandoned(caps.SharedDatabase)
	if err != nil {
		return err
	}
	for _, slot := range slots {
		if err := l.readSlot(slot); err != nil {
			return err
		}
	}
	l.mu.Lock()
	l.isLoaded = true
	l.mu.Unlock()
	if len(slots) > 0 { // Writing a long list takes seconds.
		l.endLoadingWait()
	}
	if caps.ReadOnly {
		return nil
	}
	// Each kill before this point leaves a journal without pages, and those could take all slots. Two of them say the same.
	if empty := slices.DeleteFunc(slices.Clone(slots), hasPages); len(empty) > 1 && l.keepOpen() != nil && empty[1].Erase() == nil {
		slots = slices.DeleteFunc(slots, func(slot *journal.Slot) bool { return slot == empty[1] })
	}
	if err := l.journal.Flush(caps.SharedDatabase); err != nil {
		return runloop.IgnoreClosedJournal(err)
	}
	for _, slot := range slots {
		if err := slot.Erase(); err != nil {
			return err
		}
	}
	clear(l.adopted)
	return nil
}

func hasPages(slot *journal.Slot) bool { return slot.Header.Pages > 0 || slot.IsDamaged }

// readSlot merges the journal of another process, unless that has been done and only erasing it has failed.
func (l *List) readSlot(slot *journal.Slot) error {
	if l.adopted[slot.Header.Process] {
		return nil
	}
	records, damaged, err := slot.ReadRecords()
	if err != nil {
		return err
	}
	l.adopted[slot.Header.Process] = true
	servers := l.cfg.Servers()
	l.mu.Lock()
	defer l.mu.Unlock()
	storedUntil := slot.Header.WrittenAt // The header is not written for each failure.
	for id, text := range records {
		var r Record
		if json.Unmarshal(text, &r) != nil || r.Uploads == 0 {
			damaged++
			continue
		}
		if !r.isLoss() && r.FailedAt.After(storedUntil) {
			storedUntil = r.FailedAt
		}
		if r.Study == "" {
			l.addLocked(r, "")
			continue
		}
		e := l.entries[id]
		if e == nil {
			e = l.createLocked(id, r)
		}
		l.images -= e.size()
		e.merge(r)
		l.images += e.size()
		l.journal.Put(id, e.Record)
	}
	l.restoreOutagesLocked(slot.Header)
	if slot.Header.IsKeptOpen && !slot.Header.Closed {
		for _, server := range servers {
			l.addGapLocked(server, storedUntil)
		}
	}
	if damaged > 0 || slot.IsDamaged {
		l.addLossLocked(Record{Since: time.Now(), FailedAt: time.Now()}, causeDamaged)
		l.cfg.Log.Warn("the stored list of unsent studies is damaged", "hint", "follow the advice of orthanc-oauth unsent")
	}
	return nil
}

func (l *List) isEmpty() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.entries) == 0
}

// setFault notes the result of a round.
func (l *List) setFault(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.fault = nil
		return
	}
	if l.fault == nil {
		l.cfg.Log.Warn("cannot store the list of unsent studies, so a restart would forget it", "error", err, "hint", "uploads are not affected; run orthanc-oauth doctor")
	}
	since := cmp.Or(l.fault, &resend.Fault{Since: time.Now()}).Since
	l.fault = &resend.Fault{Activity: "store the list of unsent studies", Since: since, Error: err.Error()}
}
