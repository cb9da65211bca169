package authz

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A CompleteRequest asks for the objects whose ID begins with Prefix.
type CompleteRequest struct {
	Tenant string
	// Type limits the search to one object type. By default it covers all types of the schema.
	Type   string
	Prefix string
	// Limit is the maximum number of objects. It must be at least 1.
	Limit       int
	Consistency Consistency

	// maxVersions replaces maxCompleteVersions in tests.
	maxVersions int
}

// A Completion lists objects that occur in a stored tuple, as its object or as its subject.
type Completion struct {
	// Objects is sorted by ID and then by type.
	Objects []tuple.Object
	// HasMore reports that more objects match than the limit allows.
	HasMore bool
	// IsTruncated reports that the search stopped before it had read all tuples.
	IsTruncated bool
	Token       string
}

// maxCompleteVersions limits the tuple versions that one completion reads. The store has no index
// of prefixes, which would cost every tenant memory for a feature that only interactive users need.
const maxCompleteVersions = 1 << 22

// versionsPerRead is the number of scanned tuple versions that are charged as one tuple read.
const versionsPerRead = 16

// CompleteID returns objects whose ID begins with r.Prefix. It looks for exact matches first, so
// they are found even if the search for longer IDs is cut short.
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
	out := &Completion{Token: s.token(v)}
	versions := 0
	defer func() { spendReads(ctx, versions/versionsPerRead) }()
	add := func(o tuple.Object) {
		out.HasMore = len(out.Objects) == r.Limit
		if !out.HasMore {
			out.Objects = append(out.Objects, o)
		}
	}
	keepGoing := func() bool {
		versions += store.ScanStep
		err = t.Pause(ctx)
		if !out.HasMore && versions >= cmp.Or(r.maxVersions, maxCompleteVersions) {
			out.IsTruncated = true
		}
		return err == nil && !out.HasMore && !out.IsTruncated
	}

	// Collect the types to search, and the objects whose ID equals the prefix.
	var names []string
	var types []store.Sym
	for _, d := range g.Schema().Definitions {
		if r.Type != "" && r.Type != d.Name {
			continue
		}
		names = append(names, d.Name)
		types = append(types, v.Symbols().Lookup(d.Name))
		if o := (tuple.Object{Type: d.Name, ID: r.Prefix}); tuple.ValidID(o.ID) && o.ID != tuple.Wildcard && isNamed(v, o, keepGoing) {
			add(o)
		}
	}

	// Scan for longer IDs.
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

// isNamed reports whether o is the object or the subject of a stored tuple.
func isNamed(v store.View, o tuple.Object, keepGoing func() bool) (found bool) {
	for _, f := range []tuple.Filter{{Type: o.Type, ID: o.ID}, {SubjectType: o.Type, SubjectID: o.ID}} {
		v.Scan(f, nil, keepGoing, func(tuple.Tuple) bool {
			found = true
			return false
		})
	}
	return found
}
