package audit

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"
)

// A Shortfall says that a log covers less time than Options.Keep, because it has reached its size.
type Shortfall struct {
	// Missing is how much less time the log covers. If it is 0, the other fields are empty.
	Missing time.Duration
	// Tenant is the tenant whose records fill most of the log, and Caller is the caller that has caused
	// most of that tenant's records. Both are estimated from a sample, and may be empty.
	Tenant, Caller string
}

// Shortfalls returns the Shortfall of the logs "changes" and "refused". It is renewed every minute, and
// knows only of records that were deleted since the trail was opened. A nil Trail has no logs.
func (t *Trail) Shortfalls() map[string]Shortfall {
	if t == nil {
		return nil
	}
	return map[string]Shortfall{"changes": t.changes.currentShortfall(), "refused": t.refused.currentShortfall()}
}

// shortfallState is what a log knows about the records that it has deleted too early.
type shortfallState struct {
	// deletedUntil is the time of the newest deleted record, or zero if none has been deleted.
	deletedUntil time.Time
	// sampledFor is the value that deletedUntil had when the writers were last sampled.
	sampledFor time.Time
	current    Shortfall
}

func (l *log) currentShortfall() Shortfall {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.shortfall.current
}

// measureShortfall renews the log's Shortfall. now is the time that expire was called with. Calls must
// not be concurrent.
func (l *log) measureShortfall(now time.Time) {
	l.mu.Lock()
	state := l.shortfall
	l.mu.Unlock()

	s := state.current
	s.Missing = l.Keep - now.Sub(state.deletedUntil)
	switch {
	case state.deletedUntil.IsZero() || s.Missing <= 0:
		s = Shortfall{}
	case !state.sampledFor.Equal(state.deletedUntil):
		s.Tenant, s.Caller = l.mainWriter()
	}
	if s.Missing > 0 && state.current.Missing == 0 {
		l.Log.Warn("the audit trail has reached its size, so records are deleted early; limit the tenant's key, or raise --audit-size",
			"dir", l.dir, "keep", l.Keep, "missing", s.Missing.Round(time.Minute), "tenant", s.Tenant, "caller", s.Caller)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.shortfall.current = s
	l.shortfall.sampledFor = state.deletedUntil
}

// mainWriter estimates which tenant fills most of the log, and which caller writes most for that tenant.
// It reads a few segments, so that appending a record need not count anything.
func (l *log) mainWriter() (tenant, caller string) {
	var shares Shares
	for after, weight := range l.sampleSegments() {
		p, err := l.part(after, false)
		if err != nil {
			l.Log.Error("find the tenant that fills the audit trail", "err", err)
			continue
		}
		shares.Add(p.Lines, float64(weight))
	}
	return shares.Largest()
}

// Shares estimates how much of a log each tenant and caller fills. The zero value is ready for use.
type Shares struct {
	tenants         map[string]float64
	callersByTenant map[string]map[string]float64
}

// Add divides weight among the writers of some lines.
func (s *Shares) Add(lines []byte, weight float64) {
	if s.tenants == nil {
		s.tenants, s.callersByTenant = map[string]float64{}, map[string]map[string]float64{}
	}
	for line := range bytes.Lines(lines) {
		name := fieldOf(line, `,"tenant":"`)
		if s.callersByTenant[name] == nil {
			s.callersByTenant[name] = map[string]float64{}
		}
		share := weight * float64(len(line)) / float64(len(lines))
		s.tenants[name] += share
		s.callersByTenant[name][fieldOf(line, `,"caller":"`)] += share
	}
}

// Largest returns the tenant with the largest share, and the caller that has written most for it.
func (s *Shares) Largest() (tenant, caller string) {
	tenant = keyOfLargest(s.tenants)
	return tenant, keyOfLargest(s.callersByTenant[tenant])
}

// segmentSamples is the number of points at which sampleSegments probes the log.
const segmentSamples = 8

// sampleSegments probes the sealed segments at evenly spaced bytes. It returns the number of hits of each
// segment, by the revision after which the segment begins. If no segment is sealed, it returns the first one.
func (l *log) sampleSegments() map[uint64]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	var total int64
	for _, s := range l.segments {
		total += s.size
	}
	if total == 0 {
		return map[uint64]int{l.segments[0].after: 1}
	}
	hits := map[uint64]int{}
	spacing := max(total/segmentSamples, 1)
	probe := spacing / 2
	var end int64
	for _, s := range l.segments {
		end += s.size
		for ; probe < end; probe += spacing {
			hits[s.after]++
		}
	}
	return hits
}

// fieldOf returns the text between key and the next quote in the line of a record, or "" if the line lacks key.
// Quotes inside of JSON strings are escaped, so the content of another field cannot look like key.
func fieldOf(line []byte, key string) string {
	_, rest, _ := bytes.Cut(line, []byte(key))
	value, _, _ := bytes.Cut(rest, []byte{'"'})
	return string(bytes.ToValidUTF8(value, []byte{'?'}))
}

// keyOfLargest returns the key with the largest value, or "" if there is none.
func keyOfLargest(values map[string]float64) string {
	if len(values) == 0 {
		return ""
	}
	return slices.MaxFunc(slices.Sorted(maps.Keys(values)), func(a, b string) int { return cmp.Compare(values[a], values[b]) })
}
