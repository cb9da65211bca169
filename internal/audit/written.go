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

// Written finds the change that last wrote each of tuples, at or before revision, in the given
// incarnation of tenant. found is parallel to tuples.
//
// The search goes from newer to older changes. It stops when it has found all tuples, reaches a gap or
// the beginning of the trail, or shouldContinue returns false. since is the time back to which it has
// searched. If found[i] is nil, tuples[i] was written before since, or at an unknown time if since is zero.
func (t *Trail) Written(ctx context.Context, tenant string, incarnation, revision uint64, tuples []tuple.Tuple,
	shouldContinue func() bool) (found []*Record, since time.Time, err error) {
	if err := t.changes.await(ctx, revision); err != nil {
		return nil, since, err
	}
	found = make([]*Record, len(tuples))
	for until := revision; slices.Contains(found, nil); {
		p, err := t.changes.part(until, true)
		if err != nil {
			return nil, since, err
		}
		if p.After == p.Until || p.Until < until {
			// The trail begins here, or has a gap.
			break
		}
		for i, tp := range tuples {
			if found[i] != nil {
				continue
			}
			if !shouldContinue() {
				return found, since, nil
			}
			found[i], err = lastWrite(p.Lines, tenant, incarnation, tp.String())
			if err != nil {
				return nil, since, err
			}
		}
		if first := firstTime(p.Lines); !first.IsZero() {
			since = first
		}
		until = p.After
	}
	return found, since, nil
}

// lastWrite returns the last record in lines that wrote the tuple with the given text, or nil if there
// is none. To save time, it decodes only the lines that contain the text.
func lastWrite(lines []byte, tenant string, incarnation uint64, text string) (*Record, error) {
	quoted := appendText(nil, text)
	if !bytes.Contains(lines, quoted) { // faster than LastIndex
		return nil, nil
	}
	for {
		offset := bytes.LastIndex(lines, quoted)
		if offset < 0 {
			return nil, nil
		}
		start := bytes.LastIndexByte(lines[:offset], '\n') + 1
		end := offset + bytes.IndexByte(lines[offset:], '\n')
		r := &Record{}
		if err := json.Unmarshal(lines[start:end], r); err != nil {
			return nil, fmt.Errorf("read the audit trail: %w", err)
		}
		// A tenant's incarnation is the revision that created it. Earlier records belong to the tenant only
		// if they come from its restore, under a temporary name. The plain name was then another tenant's.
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
