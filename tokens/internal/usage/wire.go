package usage

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"time"
)

// MaxEncodedSize limits the output of Encode and the input of Merge. It allows 31 days, two of them
// with maxProcesses processes. The counts of three instances need 150 bytes.
const MaxEncodedSize = 1920

// The wire format consists of unsigned varints, except for fields with a size in bytes:
//
//	since in s | for each day: number | lower bound of requested | lower bound of used | processes |
//	  for each process: id (4) | requested | used | minute (2) | in that minute (1)
//
// The first day's number counts from 1970, and each later one from the day before it in the list.

// Encode returns all known counts, for other processes to Merge.
func (t *Counter) Encode() []byte {
	now := t.clock()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pruneLocked(now)
	out := binary.AppendUvarint(nil, uint64(max(0, t.countingSinceLocked(now).Unix())))
	last := 0
	for _, n := range slices.Sorted(maps.Keys(t.days)) {
		out = binary.AppendUvarint(out, uint64(n-last))
		out = t.days[n].appendTo(out)
		last = n
	}
	return out
}

func (d *dayCounts) appendTo(out []byte) []byte {
	out = d.lowerBound.appendTo(out)
	out = binary.AppendUvarint(out, uint64(len(d.byProcess)))
	for _, id := range slices.Sorted(maps.Keys(d.byProcess)) {
		w := d.byProcess[id]
		out = w.appendTo(binary.BigEndian.AppendUint32(out, id))
		out = binary.BigEndian.AppendUint16(out, uint16(w.minute))
		out = append(out, byte(w.inMinute))
	}
	return out
}

func (c requestCounts) appendTo(out []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(out, uint64(c.requested)), uint64(c.used))
}

var errMalformed = errors.New("tally cannot be read")

// Merge adds the counts that another process has encoded. Malformed input changes nothing, and
// impossibly large counts are capped.
func (t *Counter) Merge(encoded []byte) error {
	if len(encoded) > MaxEncodedSize {
		return errMalformed
	}
	r := wireDecoder{rest: encoded}
	since, days := r.readAll()
	if r.failed {
		return errMalformed
	}
	now := t.clock()
	t.mu.Lock()
	defer t.mu.Unlock()
	if since.Before(now) && (t.peersSince.IsZero() || since.Before(t.peersSince)) {
		t.peersSince = since
	}
	t.pruneLocked(now)
	for n, received := range days {
		d := t.ensureDay(n)
		d.lowerBound = d.lowerBound.merge(received.lowerBound)
		for id, w := range received.byProcess {
			d.byProcess[id] = d.byProcess[id].merge(w)
		}
		d.limitProcesses(t.processID)
	}
	t.pruneLocked(now) // drops past days and future ones; a peer whose clock is seconds ahead sends them again
	return nil
}

// wireDecoder reads the output of Encode. The first error sets failed.
type wireDecoder struct {
	rest   []byte
	failed bool
}

func (r *wireDecoder) readAll() (since time.Time, days map[int]*dayCounts) {
	since, days = time.Unix(int64(r.readUvarint(1<<40)), 0), make(map[int]*dayCounts)
	for n := 0; len(r.rest) > 0 && !r.failed; {
		n += int(r.readUvarint(1 << 20))
		d := &dayCounts{lowerBound: r.readCounts(), byProcess: make(map[uint32]processCounts)}
		for range r.readUvarint(maxProcesses) {
			id := r.readBytes(4)
			w := processCounts{requestCounts: r.readCounts()}
			minuteFields := r.readBytes(3)
			if r.failed {
				return since, nil
			}
			w.minute, w.inMinute = uint32(binary.BigEndian.Uint16(minuteFields)), min(uint32(minuteFields[2]), maxInMinute)
			d.byProcess[binary.BigEndian.Uint32(id)] = w
		}
		days[n] = d
	}
	return since, days
}

func (r *wireDecoder) readCounts() requestCounts {
	return requestCounts{uint32(min(r.readUvarint(1<<62), maxCount)), uint32(min(r.readUvarint(1<<62), maxCount))}
}

// readUvarint reads a number and fails if it exceeds limit.
func (r *wireDecoder) readUvarint(limit uint64) uint64 {
	v, n := binary.Uvarint(r.rest)
	if n <= 0 || v > limit {
		r.failed, r.rest = true, nil
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

func (r *wireDecoder) readBytes(n int) []byte {
	if len(r.rest) < n {
		r.failed, r.rest = true, nil
		return nil
	}
	out := r.rest[:n]
	r.rest = r.rest[n:]
	return out
}
