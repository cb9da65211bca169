package bench

import (
	"math"
	"sync/atomic"
	"time"
)

// Progress describes a run that has not ended yet.
type Progress struct {
	// PerSecond and P99 cover the responses since the previous Progress. P99 is in microseconds, and may be
	// up to 3 % too high. Both are zero if there was no response.
	PerSecond float64
	P99       int64
	// Errors counts the rejected requests, failed attempts and invalid checks since the run began.
	Errors int64
}

// bucketShift turns the bits of a float32 into a bucket number. It keeps the exponent and five bits of the
// mantissa, which gives 32 buckets for each power of two.
const bucketShift = 23 - 5

// A progressMeter counts the recent responses of all callers by latency. Unlike the callers' own histograms,
// it can be read during the run.
type progressMeter struct {
	buckets [1 << (31 - bucketShift)]atomic.Int64
	errors  atomic.Int64
}

func (m *progressMeter) record(latency time.Duration) {
	m.buckets[math.Float32bits(float32(max(latency, 0)))>>bucketShift].Add(1)
}

// take returns the progress and empties the buckets. elapsed is the time since the previous call.
func (m *progressMeter) take(elapsed time.Duration) Progress {
	var counts [len(m.buckets)]int64
	var total, slower int64
	for i := range counts {
		counts[i] = m.buckets[i].Swap(0)
		total += counts[i]
	}
	p := Progress{PerSecond: float64(total) / elapsed.Seconds(), Errors: m.errors.Load()}
	for i := len(counts) - 1; i >= 0; i-- {
		slower += counts[i]
		if slower*100 > total {
			upperBound := math.Float32frombits(uint32(i+1) << bucketShift)
			p.P99 = time.Duration(upperBound).Microseconds()
			break
		}
	}
	return p
}
