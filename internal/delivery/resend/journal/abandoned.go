package journal

import "time"

// sighting is the first time at which a slot was seen with its current header.
type sighting struct {
	header Header
	at     time.Time
}

// FindAbandoned returns the slots of the processes that have ended, and those with a damaged header. Only one
// goroutine may call it.
func (j *Journal) FindAbandoned(shared bool) (abandoned []*Slot, err error) {
	slots, err := ReadSlots(j.store)
	if err != nil {
		clear(j.sightings) // While the database is down, no process can write its heartbeat.
		return nil, err
	}
	for _, slot := range slots {
		isOfOther := slot.Header.Version == Version && slot.Header.Process != j.process
		if slot.IsDamaged || isOfOther && (!shared || j.hasEnded(slot)) {
			abandoned = append(abandoned, slot)
		}
	}
	return abandoned, nil
}

// hasEnded reports whether the process that wrote a journal to a shared database has ended. It measures the age of
// the heartbeat with the local clock, because the clocks of two hosts may differ.
func (j *Journal) hasEnded(slot *Slot) bool {
	if slot.Header.Closed || slot.Header.Host == j.host {
		return true
	}
	seen := j.sightings[slot.Index]
	if seen.header.Process != slot.Header.Process || !seen.header.WrittenAt.Equal(slot.Header.WrittenAt) {
		j.sightings[slot.Index] = sighting{slot.Header, time.Now()}
		return false
	}
	return time.Since(seen.at) >= AbandonedAfter
}
