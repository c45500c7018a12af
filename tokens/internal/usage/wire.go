package usage

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"time"
)

// MaxEncodedSize bounds what Tell returns and what Hear takes: 31 days, two of them with as
// many processes as are told apart. Of three instances it is 150 bytes.
const MaxEncodedSize = 1920

// What is told is, in unsigned varints unless a size is given,
//
//	since in s | for each day: number | least asked | least used | processes |
//	  for each process: id (4) | asked | used | minute (2) | in that minute (1)
//
// with the first day numbered from 1970 and every other from the one before.

// Encode returns all that is known, for other processes to Hear.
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

// Merge takes in what another process has told. Of what cannot be read nothing is, and
// counts that no process can have are cut.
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
	t.pruneLocked(now) // days that are over, and those of a wrong clock: one that is seconds ahead tells them again
	return nil
}

// wireDecoder reads what Tell has written. The first thing that is wrong makes it bad.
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

// readUvarint reads one of at most most.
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
