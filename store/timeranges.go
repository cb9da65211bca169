package store

import (
	"encoding/binary"
	"slices"
)

// maxTimeRanges limits the length of a timeRanges.
const maxTimeRanges = 16

// timeRanges is an approximate set of times in Unix nanoseconds. It contains every time that was added,
// and may contain times between them. Its ranges ascend and do not overlap.
type timeRanges []timeRange

// A timeRange contains the times from first to last, inclusive.
type timeRange struct{ first, last int64 }

func (s timeRanges) contains(t int64) bool {
	for _, r := range slices.Backward(s) {
		if t >= r.first {
			return t <= r.last
		}
	}
	return false
}

// add adds t, in place. Ranges are joined if they are at most RequestWindow apart. If there are too
// many ranges, the two closest are joined.
func (s *timeRanges) add(t int64) {
	if s.contains(t) {
		return
	}
	at := len(*s)
	for at > 0 && (*s)[at-1].first > t {
		at--
	}
	ranges := slices.Insert(*s, at, timeRange{t, t})
	gapBefore := func(i int) int64 { return ranges[i].first - ranges[i-1].last }
	for len(ranges) > 1 {
		closest := 1
		for i := 2; i < len(ranges); i++ {
			if gapBefore(i) < gapBefore(closest) {
				closest = i
			}
		}
		if gapBefore(closest) > int64(RequestWindow) && len(ranges) <= maxTimeRanges {
			break
		}
		ranges[closest-1].last = ranges[closest].last
		ranges = slices.Delete(ranges, closest, closest+1)
	}
	*s = ranges
}

// removeAfter removes the times after t, in place.
func (s *timeRanges) removeAfter(t int64) {
	*s = slices.DeleteFunc(*s, func(r timeRange) bool { return r.first > t })
	if n := len(*s); n > 0 {
		(*s)[n-1].last = min((*s)[n-1].last, t)
	}
}

// append appends the snapshot encoding of s to b.
func (s timeRanges) append(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	for _, r := range s {
		b = binary.AppendVarint(b, r.first)
		b = binary.AppendVarint(b, r.last)
	}
	return b
}

// timeRanges reads what timeRanges.append has written.
func (r *reader) timeRanges() timeRanges {
	const minRangeBytes = 2
	return list(r, maxTimeRanges, minRangeBytes, func() timeRange { return timeRange{first: r.varint(), last: r.varint()} })
}
