package audit

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/internal/work"
)

// ErrGap says that the trail lacks the records of some revisions.
var ErrGap = errors.New("the audit trail does not have them")

// Writes returns the next batch of a tenant's writes after the revision after, oldest first. The batch
// covers the revisions in (after, next], where after < next <= until. The store must already have
// applied the revision until.
//
// If the revisions that directly follow after are missing, Writes returns ErrGap, or ErrFilling while
// other members may still supply them.
func (t *Trail) Writes(ctx context.Context, tenant string, after, until uint64) (records []Record, next uint64, err error) {
	if err := t.changes.await(ctx, until); err != nil {
		return nil, 0, err
	}
	task := work.Of(ctx)
	if err := task.Acquire(ctx); err != nil {
		return nil, 0, err
	}
	p, err := t.changes.part(after, false)
	switch isMissing := p.After != after || p.Until <= after; {
	case err != nil:
		return nil, 0, err
	case isMissing && t.isFilling.Load():
		return nil, 0, ErrFilling
	case isMissing:
		return nil, 0, ErrGap
	}
	// Fill covers the revisions before the beginning of the trail with an empty segment. Such a segment
	// does not prove that nothing was written.
	if !hasRecord(p.Lines) {
		if hasStarted, err := t.changes.hasRecordUpTo(after); err != nil || !hasStarted {
			return nil, 0, cmp.Or(err, ErrGap)
		}
	}
	next = min(p.Until, until)
	field := appendText([]byte(`,"tenant":`), tenant)
	for line := range bytes.Lines(p.Lines[:offsetAfter(p.Lines, next)]) {
		if !bytes.Contains(line, field) { // faster than decoding
			continue
		}
		if err := task.Pause(ctx); err != nil {
			return nil, 0, err
		}
		var r Record
		if err := json.Unmarshal(line, &r); err != nil {
			return nil, 0, fmt.Errorf("read the audit trail: %w", err)
		}
		if r.Kind == Write && r.Tenant == tenant {
			records = append(records, r)
		}
	}
	return records, next, nil
}

// hasRecord reports whether lines holds any record, and not only markers.
func hasRecord(lines []byte) bool { return bytes.Contains(lines, []byte(lineStart)) }

// hasRecordUpTo reports whether the oldest record is at or before a revision.
func (l *log) hasRecordUpTo(revision uint64) (bool, error) {
	for after := uint64(0); after < revision; {
		p, err := l.part(after, false)
		if err != nil || p.After == p.Until {
			return false, err
		}
		if hasRecord(p.Lines[:offsetAfter(p.Lines, revision)]) {
			return true, nil
		}
		after = p.Until
	}
	return false, nil
}
