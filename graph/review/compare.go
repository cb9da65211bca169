package review

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
)

// A ChangeKind describes how an access differs between two reviews.
type ChangeKind string

const (
	// Gained and Lost mean that the decision has risen or fallen, in the order denied, conditional, allowed.
	Gained ChangeKind = "gained"
	Lost   ChangeKind = "lost"
	// Changed means that the decision is the same, but its paths, caveats or expiries are not.
	Changed ChangeKind = "changed"
	// Unknown means that one of the reviews has no decision.
	Unknown ChangeKind = "unknown"
)

// A Change is an access that differs between two reviews.
//
// If one of the reviews has no row for the access, the Record for that review is inferred. It is a copy of
// the wildcard's row if there is one, and is denied otherwise. If the review is incomplete, nothing can be
// inferred, and the Decision is "unknown".
type Change struct {
	Kind ChangeKind `json:"kind"`
	Old  Record     `json:"before"`
	New  Record     `json:"after"`
}

// A rowKey identifies a row.
type rowKey struct{ subject, permission, object string }

func (r *Record) key() rowKey { return rowKey{r.Subject, r.Permission, r.Object} }

// Compare returns the changes from one review to a later one, sorted by kind. It fails if the reviews have
// different scopes. If the later review is incomplete, rows that it lacks are not reported, because the
// access may still exist.
func Compare(earlier, later *File) ([]Change, error) {
	if before, after := earlier.scope(), later.scope(); before != after {
		return nil, fmt.Errorf("the file reviews %s, but the new review is of %s", before, after)
	}

	oldRows, newRows := earlier.index(), later.index()
	var changes []Change
	add := func(key rowKey) {
		c := Change{Old: earlier.find(oldRows, key), New: later.find(newRows, key)}
		c.Kind = c.kind()
		if c.Kind != "" {
			changes = append(changes, c)
		}
	}

	for _, r := range later.Records {
		add(r.key())
	}
	for _, r := range earlier.Records {
		if newRows[r.key()] == nil && later.Status == Complete {
			add(r.key())
		}
	}

	order := []ChangeKind{Gained, Unknown, Lost, Changed}
	slices.SortStableFunc(changes, func(a, b Change) int { return cmp.Compare(slices.Index(order, a.Kind), slices.Index(order, b.Kind)) })
	return changes, nil
}

// scope describes what the review covers: its target, permission and tenant.
func (h *Header) scope() string {
	return fmt.Sprintf("%s (permission: %s, tenant: %s)", h.Review, h.Permission, h.Tenant)
}

func (f *File) index() map[rowKey]*Record {
	rows := map[rowKey]*Record{}
	for i := range f.Records {
		rows[f.Records[i].key()] = &f.Records[i]
	}
	return rows
}

// find returns the row with the given key. If f has no such row, it infers one; see Change. The map must be
// the result of f.index.
func (f *File) find(rows map[rowKey]*Record, key rowKey) Record {
	if r := rows[key]; r != nil {
		return *r
	}
	out := Record{Subject: key.subject, Permission: key.permission, Object: key.object, Decision: graph.OutcomeDenied.String()}
	typ, _, _ := strings.Cut(key.subject, ":")
	switch wildcard := rows[rowKey{typ + ":*", key.permission, key.object}]; {
	case f.Status != Complete:
		out.Decision = string(Unknown)
	case wildcard != nil:
		out = *wildcard
		out.Subject = key.subject
	}
	return out
}

// kind returns the kind of c, or "" if nothing has changed.
func (c *Change) kind() ChangeKind {
	ranks := []string{graph.OutcomeDenied.String(), graph.OutcomeConditional.String(), graph.OutcomeAllowed.String()}
	paths := func(r *Record) []string { return slices.Sorted(strings.SplitSeq(r.Paths, PathSeparator)) }
	switch before, after := slices.Index(ranks, c.Old.Decision), slices.Index(ranks, c.New.Decision); {
	case before < 0 || after < 0:
		return Unknown
	case after > before:
		return Gained
	case after < before:
		return Lost
	case !slices.Equal(paths(&c.Old), paths(&c.New)):
		return Changed
	}
	return ""
}
