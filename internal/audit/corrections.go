package audit

import (
	"sync"
	"time"

	"github.com/pemba-authz/pemba/store"
)

// corrections holds the corrections of the cluster's time, at which the times of records decrease.
type corrections struct {
	mu sync.Mutex
	// list is shared with the store, and is never changed. Guarded by mu.
	list []store.Correction
}

// SetCorrections tells the trail all corrections of the cluster's time so far, oldest first.
func (t *Trail) SetCorrections(list []store.Correction) {
	if t == nil {
		return
	}
	t.corrections.mu.Lock()
	defer t.corrections.mu.Unlock()
	t.corrections.list = list
}

// searchEnd returns a time at which a search for the records before until can end: no such record follows
// a record of that time or later. The result is zero if the search must read all records.
func (t *Trail) searchEnd(until time.Time) time.Time {
	// The trail of a stopped node does not know the corrections.
	if until.IsZero() || t.changes.ReadOnly {
		return time.Time{}
	}
	t.corrections.mu.Lock()
	defer t.corrections.mu.Unlock()
	end := until
	for _, c := range t.corrections.list {
		// Calls may have been recorded until the node applied the correction.
		latest := time.Unix(0, c.From).Add(maxClockSkew)
		if time.Unix(0, c.To).Before(until) && latest.After(end) {
			end = latest
		}
	}
	return end
}
