package telemetry

import (
	"math/bits"
	"sync/atomic"
)

const (
	minExponent = 2                               // exponent of the lowest bound: 4 us
	maxExponent = 24                              // exponent of the highest bound: 16.8 s
	bounds      = 2*(maxExponent-minExponent) + 1 // two per power of two
	buckets     = bounds + 1                      // the last one counts everything above the highest bound
	padding     = 128 - (buckets+2)*8%128         // fills cache lines, so that stripes share none
	nanos       = 1000                            // in a microsecond
)

// Bounds returns the upper bounds of all buckets in seconds: alternately 2^n and 1.5
// * 2^n microseconds.
func Bounds() []float64 {
	out := make([]float64, 0, bounds)
	for b := minExponent; b < maxExponent; b++ {
		out = append(out, float64(uint64(1)<<b)/1e6, float64(uint64(3)<<(b-1))/1e6)
	}
	return append(out, float64(uint64(1)<<maxExponent)/1e6)
}

// bucketOf returns the index of the first bucket whose bound is at least a duration.
func bucketOf(nanoseconds int64) int {
	us := uint64(max(nanoseconds, 0)+nanos-1) / nanos
	if us <= 1<<minExponent {
		return 0
	}
	octave := bits.Len64(us - 1) // us is in (2^(octave-1), 2^octave]
	if octave > maxExponent {
		return bounds
	}
	i := 2 * (octave - minExponent)
	if us <= 3<<(octave-2) {
		i--
	}
	return i
}

// A stripe is one of several copies of a method's counters. Processors use different
// stripes, so that they rarely write to the same cache line.
type stripe struct {
	started atomic.Uint64
	sum     atomic.Int64 // total duration of completed requests, nanoseconds
	ended   [buckets]atomic.Uint64
	_       [padding]byte
}

type Histogram struct {
	Counts [buckets]uint64 // per bucket, not cumulative; the last one is above all Bounds
	Sum    float64         // seconds
}

// Count returns the number of durations in h.
func (h *Histogram) Count() uint64 {
	var n uint64
	for _, c := range h.Counts {
		n += c
	}
	return n
}
