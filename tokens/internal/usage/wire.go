package usage

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"time"
)

// MaxTold bounds what Tell returns and what Hear takes: 31 days, two of them with as
// many processes as are told apart. Of three instances it is 150 bytes.
const MaxTold = 1920

// What is told is, in unsigned varints unless a size is given,
//
//	since in s | for each day: number | least asked | least used | processes |
//	  for each process: id (4) | asked | used | minute (2) | in that minute (1)
//
// with the first day numbered from 1970 and every other from the one before.

// Tell returns all that is known, for other processes to Hear.
func (t *Tally) Tell() []byte {
	now := t.clock()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.tidy(now)
	out := binary.AppendUvarint(nil, uint64(max(0, t.began(now).Unix())))
	last := 0
	for _, n := range slices.Sorted(maps.Keys(t.days)) {
		out = binary.AppendUvarint(out, uint64(n-last))
		out = t.days[n].append(out)
		last = n
	}
	return out
}

func (d *day) append(out []byte) []byte {
	out = d.least.append(out)
	out = binary.AppendUvarint(out, uint64(len(d.by)))
	for _, id := range slices.Sorted(maps.Keys(d.by)) {
		w := d.by[id]
		out = w.append(binary.BigEndian.AppendUint32(out, id))
		out = binary.BigEndian.AppendUint16(out, uint16(w.minute))
		out = append(out, byte(w.inMinute))
	}
	return out
}

func (c count) append(out []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(out, uint64(c.asked)), uint64(c.used))
}

var errTold = errors.New("tally cannot be read")

// Hear takes in what another process has told. Of what cannot be read nothing is, and
// counts that no process can have are cut.
func (t *Tally) Hear(told []byte) error {
	if len(told) > MaxTold {
		return errTold
	}
	r := reader{rest: told}
	since, days := r.all()
	if r.bad {
		return errTold
	}
	now := t.clock()
	t.mu.Lock()
	defer t.mu.Unlock()
	if since.Before(now) && (t.since.IsZero() || since.Before(t.since)) {
		t.since = since
	}
	t.tidy(now)
	for n, heard := range days {
		d := t.day(n)
		d.least = d.least.merge(heard.least)
		for id, w := range heard.by {
			d.by[id] = d.by[id].merge(w)
		}
		d.bound(t.self)
	}
	t.tidy(now) // days that are over, and those of a wrong clock: one that is seconds ahead tells them again
	return nil
}

// reader reads what Tell has written. The first thing that is wrong makes it bad.
type reader struct {
	rest []byte
	bad  bool
}

func (r *reader) all() (since time.Time, days map[int]*day) {
	since, days = time.Unix(int64(r.number(1<<40)), 0), make(map[int]*day)
	for n := 0; len(r.rest) > 0 && !r.bad; {
		n += int(r.number(1 << 20))
		d := &day{least: r.count(), by: make(map[uint32]work)}
		for range r.number(maxProcesses) {
			id := r.bytes(4)
			w := work{count: r.count()}
			at := r.bytes(3)
			if r.bad {
				return since, nil
			}
			w.minute, w.inMinute = uint32(binary.BigEndian.Uint16(at)), min(uint32(at[2]), maxInMinute)
			d.by[binary.BigEndian.Uint32(id)] = w
		}
		days[n] = d
	}
	return since, days
}

func (r *reader) count() count {
	return count{uint32(min(r.number(1<<62), maxCount)), uint32(min(r.number(1<<62), maxCount))}
}

// number reads one of at most most.
func (r *reader) number(most uint64) uint64 {
	v, n := binary.Uvarint(r.rest)
	if n <= 0 || v > most {
		r.bad, r.rest = true, nil
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

func (r *reader) bytes(n int) []byte {
	if len(r.rest) < n {
		r.bad, r.rest = true, nil
		return nil
	}
	out := r.rest[:n]
	r.rest = r.rest[n:]
	return out
}
