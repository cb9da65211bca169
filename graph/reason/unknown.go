package reason

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Unknown is an object or subject that appears in no tuple. Often its ID is misspelled.
type Unknown struct {
	tuple.Object
	// Similar suggests a correction. It is the lowercase form of the ID, if that form appears in a tuple.
	Similar string
}

func (u Unknown) String() string {
	if u.Similar == "" {
		return fmt.Sprintf("%s appears in no tuple", u.Object)
	}
	return fmt.Sprintf("%s appears in no tuple, but %s:%s does", u.Object, u.Type, u.Similar)
}

// FindUnknown looks for q's object and subjects in the stored and contextual tuples, including expired ones.
// It returns those that do not appear anywhere. It returns nil if ctx ends.
func FindUnknown(ctx context.Context, v store.View, q *graph.Query) []Unknown {
	var objects []tuple.Object
	for _, s := range q.Subjects {
		objects = append(objects, s.Object())
	}

	var out []Unknown
	for _, o := range append(objects, q.Object) {
		isListed := slices.ContainsFunc(out, func(u Unknown) bool { return u.Object == o })
		if o.ID == "" || isListed || appears(ctx, v, q, o) {
			continue
		}

		u := Unknown{Object: o}
		if lower := strings.ToLower(o.ID); appears(ctx, v, q, tuple.Object{Type: o.Type, ID: lower}) {
			u.Similar = lower
		}
		out = append(out, u)
	}

	if ctx.Err() != nil {
		return nil
	}
	return out
}

// appears reports whether o is the object or the subject of a tuple in v or in q. If ctx is canceled during
// the scan, it returns true, so that an incomplete scan never reports an ID as unknown.
func appears(ctx context.Context, v store.View, q *graph.Query, o tuple.Object) bool {
	names := func(t tuple.Tuple) bool { return t.Object == o || t.Subject.Object() == o }
	found := slices.ContainsFunc(q.Contextual, names) ||
		slices.ContainsFunc(q.Overrides, func(override graph.Override) bool { return names(override.Tuple) })
	for _, f := range [...]tuple.Filter{{Type: o.Type, ID: o.ID}, {SubjectType: o.Type, SubjectID: o.ID}} {
		if found {
			break
		}
		err := v.Scan(f, nil, ctx.Err, func(tuple.Tuple) bool {
			found = true
			return false
		})
		found = found || err != nil
	}
	return found
}
