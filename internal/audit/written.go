package audit

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Written finds the changes that wrote tuples as an incarnation of a tenant has them at a revision. It
// searches the changes back to since, until it has found all, or shouldContinue returns false, or records are
// missing. A tuple whose record is nil was written before that time, or at an unknown one if since is zero.
func (t *Trail) Written(ctx context.Context, tenant string, incarnation, revision uint64, tuples []tuple.Tuple, shouldContinue func() bool) (found []*Record, since time.Time, err error) {
	if err := t.changes.await(ctx, revision); err != nil {
		return nil, since, err
	}
	found = make([]*Record, len(tuples))
	for at := revision; slices.Contains(found, nil); {
		p, err := t.changes.part(at, true)
		if err != nil {
			return nil, since, err
		}
		if p.After == p.Until || p.Until < at {
			break
		}
		for i, tp := range tuples {
			if found[i] != nil {
				continue
			}
			if !shouldContinue() {
				return found, since, nil
			}
			if found[i], err = lastWrite(p.Lines, tenant, incarnation, tp.String()); err != nil {
				return nil, since, err
			}
		}
		if first := firstTime(p.Lines); !first.IsZero() {
			since = first
		}
		at = p.After
	}
	return found, since, nil
}

// lastWrite returns the last record that has written a tuple, nil if there is none. It decodes only
// lines that contain the tuple's text. Before its incarnation, a restored tenant had another name, and
// its name may have been that of a deleted tenant.
func lastWrite(lines []byte, tenant string, incarnation uint64, text string) (*Record, error) {
	quoted := appendText(nil, text)
	if !bytes.Contains(lines, quoted) { // faster than LastIndex
		return nil, nil
	}
	for {
		at := bytes.LastIndex(lines, quoted)
		if at < 0 {
			return nil, nil
		}
		start, end := bytes.LastIndexByte(lines[:at], '\n')+1, at+bytes.IndexByte(lines[at:], '\n')
		r := &Record{}
		if err := json.Unmarshal(lines[start:end], r); err != nil {
			return nil, fmt.Errorf("read the audit trail: %w", err)
		}
		name := tenant
		if r.Revision < incarnation {
			name = store.RestoringPrefix + tenant
		}
		if r.Tenant == name && slices.Contains(r.Written, text) {
			return r, nil
		}
		lines = lines[:start]
	}
}
