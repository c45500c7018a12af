package forward

import (
	"cmp"
	"slices"
)

// seqRange holds the first and the last Seq of a part of Orthanc's log. Both belong to it.
type seqRange [2]int64

func (r seqRange) first() int64 { return r[0] }

func (r seqRange) last() int64 { return r[1] }

// seqSet is a set of Seqs. Its ranges are sorted, and neither overlap nor touch.
type seqSet []seqRange

// contains reports whether a Seq is in the set.
func (s seqSet) contains(seq int64) bool {
	i, _ := slices.BinarySearchFunc(s, seq, func(r seqRange, seq int64) int { return cmp.Compare(r.last(), seq) })
	return i < len(s) && s[i].first() <= seq
}

// union returns the set with further ranges, which may be in any order.
func (s seqSet) union(more []seqRange) (merged seqSet) {
	all := slices.Concat([]seqRange(s), more)
	slices.SortFunc(all, func(a, b seqRange) int { return cmp.Compare(a.first(), b.first()) })
	for _, r := range all {
		end := len(merged) - 1
		if end >= 0 && r.first() <= merged[end].last()+1 {
			merged[end] = seqRange{merged[end].first(), max(merged[end].last(), r.last())}
		} else {
			merged = append(merged, r)
		}
	}
	return merged
}

// upTo returns the part of the set that is not above a Seq.
func (s seqSet) upTo(seq int64) (part seqSet) {
	for _, r := range s {
		if r.first() <= seq {
			part = append(part, seqRange{r.first(), min(r.last(), seq)})
		}
	}
	return part
}
