package audit

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sort"
	"time"

	"github.com/pemba-authz/pemba/internal/work"
)

// ErrGap means that the trail lacks the records of some revisions.
var ErrGap = errors.New("the audit trail does not have them")

// writesBytes is the target size of a batch of writes. Once a batch reaches it, the batch ends after the
// current revision.
const writesBytes = 32 << 10

// A WritesQuery selects the writes of a tenant in the revisions (After, Until].
type WritesQuery struct {
	Tenant       string
	After, Until uint64
	// ClusterIncarnation is the cluster's current incarnation. Records from a different incarnation count as
	// a gap, because a recovery or a restore may have reused their revisions for other changes. Package pglog
	// ignores this field.
	ClusterIncarnation uint64
}

// Writes returns the next batch of the writes that query selects, oldest first. The batch covers the whole
// revisions in (query.After, next], where query.After < next <= query.Until. It comes from one segment, and may be
// empty. The store must already have applied the revision query.Until.
//
// If the revisions that directly follow query.After are missing, Writes returns ErrGap, or ErrFilling while
// other members may still supply them.
func (t *Trail) Writes(ctx context.Context, query WritesQuery) (records []Record, next uint64, err error) {
	if err := t.changes.await(ctx, query.Until); err != nil {
		return nil, 0, err
	}

	// The flag is read first, because Fill may close the gap and clear the flag at any time.
	wasFilling := t.isFilling.Load()
	p, err := t.readChanges(ctx, Request{At: query.After})
	switch isMissing := p.After != query.After || p.Until <= query.After; {
	case err != nil:
		return nil, 0, err
	case isMissing && (wasFilling || t.isFilling.Load()):
		return nil, 0, ErrFilling
	case isMissing:
		return nil, 0, ErrGap
	}

	next = min(p.Until, query.Until)
	start := fmt.Appendf(nil, "%s%d-", lineStart, query.ClusterIncarnation)
	field := appendText([]byte(`,"tenant":`), query.Tenant)
	size := 0
	for line := range bytes.Lines(p.Lines[offsetAfter(p.Lines, query.After):offsetAfter(p.Lines, next)]) {
		if !bytes.HasPrefix(line, start) && bytes.HasPrefix(line, []byte(lineStart)) {
			return nil, 0, ErrGap
		}
		if !bytes.Contains(line, field) { // faster than decoding
			continue
		}

		if size >= writesBytes {
			// The line's checksum is valid, so positionOf cannot fail.
			at, _, _ := positionOf(line)
			if at.at > records[len(records)-1].Revision {
				return records, at.at - 1, nil
			}
		}

		if err := work.Of(ctx).Pause(ctx); err != nil {
			return nil, 0, err
		}
		var r Record
		if err := json.Unmarshal(line, &r); err != nil {
			return nil, 0, fmt.Errorf("read the audit trail: %w", err)
		}
		if r.Kind == Write && r.Tenant == query.Tenant {
			records = append(records, r)
			size += len(line)
		}
	}
	return records, next, nil
}

// RevisionBefore returns the newest revision such that it and all earlier revisions are known to predate the
// given time. It returns 0 if there is none. If the time may fall within a gap in the trail, the result is a
// revision before the gap. A revision without a record counts as being as old as the record before it.
func (t *Trail) RevisionBefore(ctx context.Context, at time.Time) (uint64, error) {
	known := t.changes.endBefore(at)
	for after := known; ; {
		p, err := t.readChanges(ctx, Request{At: after})
		if err != nil || p.After == p.Until {
			return known, err
		}
		timeAt := func(revision uint64) time.Time { return lastTime(p.Lines[:offsetAfter(p.Lines, revision)]) }
		earlier := sort.Search(int(p.Until-p.After), func(i int) bool { return !timeAt(p.After + uint64(i) + 1).Before(at) })
		after = p.After + uint64(earlier)
		// Advance only if there is a record to take the time from. Revisions without records have no known
		// time.
		if !timeAt(after).IsZero() {
			known = after
		}
		if after < p.Until {
			return known, nil
		}
	}
}

// LastRecorded returns the newest revision at or before until that has a record, or 0 if there is none.
func (t *Trail) LastRecorded(ctx context.Context, until uint64) (uint64, error) {
	for until > 0 {
		p, err := t.readChanges(ctx, Request{At: until, IsNewest: true})
		if err != nil {
			return 0, err
		}

		if line := lastRecord(p.Lines); line != nil {
			last, _, err := positionOf(line)
			return last.at, err
		}
		until = p.After
	}
	return 0, nil
}

// endBefore finds the newest segment that ended before the given time, and returns its last revision, or 0 if
// there is none. It must check every segment, because their times are not sorted: an empty segment carries
// the time at which it was saved.
func (l *log) endBefore(at time.Time) (revision uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segments {
		if !s.last.IsZero() && s.last.Before(at) {
			revision = s.until
		}
	}
	return revision
}
