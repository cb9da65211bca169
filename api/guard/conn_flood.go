package guard

import (
	"maps"
	"time"
)

// floodWindow is how long a connection that has ended unauthenticated counts against its network.
const floodWindow = 10 * time.Second

// isFloodingLocked reports whether at least half of a network's share has ended unauthenticated within floodWindow.
// That network's connections do not wait, because those ahead of them are unlikely to authenticate and make room.
//
// A flood cannot stay below this threshold and keep others waiting. It would have to fill the share with young
// connections, and so replace the whole share within every maxConnWait.
func (t *connTable) isFloodingLocked(network string) bool {
	ended := t.ended[network]
	return ended != nil && 2*ended.total(time.Now()) >= t.shareLocked(network)
}

// countEndedLocked records that one of a network's anonymous connections is ending, no matter which side closes it.
// The connection must still be in t.anonymous.
func (t *connTable) countEndedLocked(network string) {
	// Health checks never authenticate either. But only a few of them are open at a time, so they delay nobody.
	open := len(t.anonymous[network]) + len(t.waiting[network])
	if int64(open) <= max(t.shareLocked(network)/4, 1) {
		return
	}

	// When the table is full, keep only the networks that still have anonymous connections. That frees most of
	// the table, and other addresses cannot displace the count of an ongoing flood.
	if len(t.ended) >= t.limit {
		maps.DeleteFunc(t.ended, func(other string, _ *recentCount) bool { return len(t.anonymous[other]) == 0 })
	}

	if t.ended[network] == nil {
		t.ended[network] = &recentCount{}
	}
	t.ended[network].add(time.Now())
}

// A recentCount counts the events of the last floodWindow, in buckets of one second. The zero value is ready to use.
type recentCount struct {
	// buckets holds the counts, newest first. start is when the newest bucket began.
	buckets [floodWindow / time.Second]int32
	start   time.Time
}

func (r *recentCount) add(now time.Time) {
	r.advance(now)
	r.buckets[0]++
}

func (r *recentCount) total(now time.Time) int64 {
	r.advance(now)

	var total int64
	for _, count := range r.buckets {
		total += int64(count)
	}
	return total
}

// advance shifts the buckets until the newest one contains now.
func (r *recentCount) advance(now time.Time) {
	if now.Sub(r.start) >= floodWindow {
		*r = recentCount{start: now}
	}

	for now.Sub(r.start) >= time.Second {
		copy(r.buckets[1:], r.buckets[:])
		r.buckets[0] = 0
		r.start = r.start.Add(time.Second)
	}
}
