package authz

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// CompleteRequest asks for objects by the beginning of their ID.
type CompleteRequest struct {
	Tenant      string
	Type        string // "" = all of the schema
	Prefix      string
	Limit       int // at least 1
	Consistency Consistency

	maxVersions int // 0 = maxCompleteVersions
}

// Completion has objects that a stored tuple names on either side.
type Completion struct {
	Objects     []tuple.Object // sorted by ID and type
	HasMore     bool           // than the limit allows
	IsTruncated bool           // the search was cut short
	Token       string
}

// maxCompleteVersions is the number of tuple versions that a completion reads. The store has no
// index of prefixes: it would cost every tenant memory for what only people ask.
const maxCompleteVersions = 1 << 22

// CompleteID returns objects whose ID begins with a prefix. It always finds those whose ID is the
// prefix itself.
func (s *Service) CompleteID(ctx context.Context, r CompleteRequest) (*Completion, error) {
	v, err := s.view(ctx, r.Tenant, r.Consistency)
	if err != nil {
		return nil, err
	}
	g, _, err := s.graphOf(ctx, v)
	if err != nil {
		return nil, err
	}
	if r.Type != "" {
		if err := checkFilter(g, tuple.Filter{Type: r.Type}); err != nil {
			err.Field = "type"
			return nil, err
		}
	}
	t := &task{scheduler: s.scheduler}
	defer t.release()
	out, versions := &Completion{Token: s.token(v)}, 0
	defer func() { spendReads(ctx, versions/16) }()
	add := func(o tuple.Object) {
		if out.HasMore = len(out.Objects) == r.Limit; !out.HasMore {
			out.Objects = append(out.Objects, o)
		}
	}
	keepGoing := func() bool {
		versions += store.ScanStep
		if err = t.Pause(ctx); !out.HasMore && versions >= cmp.Or(r.maxVersions, maxCompleteVersions) {
			out.IsTruncated = true
		}
		return err == nil && !out.HasMore && !out.IsTruncated
	}
	var names []string
	var types []store.Sym
	for _, d := range g.Schema().Definitions {
		if r.Type != "" && r.Type != d.Name {
			continue
		}
		names, types = append(names, d.Name), append(types, v.Symbols().Lookup(d.Name))
		if o := (tuple.Object{Type: d.Name, ID: r.Prefix}); tuple.ValidID(o.ID) && o.ID != tuple.Wildcard && isNamed(v, o, keepGoing) {
			add(o)
		}
	}
	v.Objects(types, keepGoing, func(typ int, n store.ObjectID) {
		if _, id := v.ObjectName(n); len(id) > len(r.Prefix) && strings.HasPrefix(id, r.Prefix) {
			add(tuple.Object{Type: names[typ], ID: id})
		}
	})
	if err != nil {
		return nil, contextError(err)
	}
	slices.SortFunc(out.Objects, func(a, b tuple.Object) int { return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Type, b.Type)) })
	return out, nil
}

// isNamed reports whether a stored tuple has o on either side.
func isNamed(v store.View, o tuple.Object, keepGoing func() bool) (found bool) {
	for _, f := range []tuple.Filter{{Type: o.Type, ID: o.ID}, {SubjectType: o.Type, SubjectID: o.ID}} {
		v.Scan(f, nil, keepGoing, func(tuple.Tuple) bool {
			found = true
			return false
		})
	}
	return found
}
