package audit

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/tuple"
)

// Written finds the most recent write of each tuple, as of the given revision and tenant incarnation.
// found[i] is the record for tuples[i]. It shows who made the change, when and why, but not the change's
// content.
//
// The search runs from newer to older changes, and calls yield regularly. It stops early if it reaches a gap
// or the start of the trail, or if yield fails. The partial result is still valid, so an error from yield is
// not returned.
//
// The returned time says how far back the search went. If found[i] is nil, tuples[i] was written before that
// time. If the time is zero, nothing is known about such tuples.
func (t *Trail) Written(ctx context.Context, tenant string, incarnation, revision uint64, tuples []tuple.Tuple,
	yield func() error) (found []*Record, since time.Time, err error) {
	if err := t.changes.await(ctx, revision); err != nil {
		return nil, since, err
	}
	search := NewWriteSearch(tenant, incarnation, tuples, yield)
	for until := revision; !search.IsOver(); {
		p, err := t.changes.part(Request{At: until, IsNewest: true}, partBlocks)
		if err != nil {
			return nil, since, err
		}
		if p.After == p.Until || p.Until < until {
			// The trail begins here, or has a gap.
			break
		}
		if err := search.Add(p.Lines); err != nil {
			return nil, since, err
		}
		until = p.After
	}
	return search.Found, search.Since, nil
}

// tuplesPerYield is the number of tuples that NewWriteSearch processes between two calls of yield.
const tuplesPerYield = 1024

// writtenStart marks the start of the written tuples in a line. It cannot occur inside a JSON string, where
// quotes are escaped.
const writtenStart = `,"written":[`

// A WriteSearch finds the changes that last wrote a set of tuples. See Trail.Written for its arguments and
// results.
type WriteSearch struct {
	Found []*Record
	Since time.Time

	tenant      string
	incarnation uint64
	yield       func() error
	// wanted holds the tuples that have not been found yet. It maps each one, as a JSON string, to its
	// indexes in Found.
	wanted map[string][]int
}

// NewWriteSearch returns a search that has not read anything yet.
func NewWriteSearch(tenant string, incarnation uint64, tuples []tuple.Tuple, yield func() error) *WriteSearch {
	s := &WriteSearch{Found: make([]*Record, len(tuples)), tenant: tenant, incarnation: incarnation, yield: yield, wanted: map[string][]int{}}
	for i, tp := range tuples {
		if i%tuplesPerYield == tuplesPerYield-1 && yield() != nil {
			clear(s.wanted)
			break
		}
		quoted := string(appendText(nil, tp.String()))
		s.wanted[quoted] = append(s.wanted[quoted], i)
	}
	return s
}

// IsOver reports whether the search has ended, because all tuples have been found or yield has failed.
func (s *WriteSearch) IsOver() bool { return len(s.wanted) == 0 }

// Add searches the next batch of lines. Batches must be added from newest to oldest, without gaps. Within a
// batch, lines are ordered oldest first.
func (s *WriteSearch) Add(lines []byte) error {
	for rest := lines; len(rest) > 0 && !s.IsOver(); {
		start := bytes.LastIndexByte(rest[:len(rest)-1], '\n') + 1
		_, written, hasWritten := bytes.Cut(rest[start:], []byte(writtenStart))
		if hasWritten && s.yield() != nil {
			clear(s.wanted)
			return nil
		}
		if err := s.addLine(rest[start:], written); err != nil {
			return err
		}
		rest = rest[:start]
	}
	if first := firstTime(lines); !first.IsZero() {
		s.Since = first
	}
	return nil
}

// addLine searches one line for the wanted tuples. The second argument is the part of the line after
// writtenStart. To save time, addLine decodes the line only if it contains a wanted tuple.
func (s *WriteSearch) addLine(line, written []byte) error {
	var matches []string
	for len(written) > 0 && written[0] == '"' {
		quoted := written[:stringLen(written)]
		if s.wanted[string(quoted)] != nil {
			matches = append(matches, string(quoted))
		}
		written = bytes.TrimPrefix(written[len(quoted):], []byte{','})
	}
	if len(matches) == 0 {
		return nil
	}

	r := &Record{}
	if err := json.Unmarshal(line, r); err != nil {
		return fmt.Errorf("read the audit trail: %w", err)
	}

	// A tenant's incarnation is the revision that created it, so older records with its name belong to a
	// previous tenant. But a restored tenant received its data before it was created, under a temporary name.
	// Match older records against that name.
	name := s.tenant
	if r.Revision < s.incarnation {
		name = tenantname.Name(s.tenant).Restoring()
	}
	if r.Tenant != name {
		return nil
	}

	brief := &Record{ID: r.ID, Kind: r.Kind, Time: r.Time, Revision: r.Revision, Tenant: r.Tenant, Caller: r.Caller, Reason: r.Reason, Checks: r.Checks}
	for _, quoted := range matches {
		for _, i := range s.wanted[quoted] {
			s.Found[i] = brief
		}
		delete(s.wanted, quoted)
	}
	return nil
}

// stringLen returns the length of the JSON string with which text begins, including its quotes.
func stringLen(text []byte) int {
	for i := 1; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case '"':
			return i + 1
		}
	}
	return len(text)
}
