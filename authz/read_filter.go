package authz

import (
	"cmp"
	"context"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// requireRelation returns an error if f names a permission instead of a relation. Such a filter matches no
// tuples, which is dangerous: a deletion would silently revoke nothing, and a "not banned" precondition would
// always hold.
func requireRelation(g *graph.Graph, f tuple.Filter) *Error {
	if err := g.Schema().CheckFilterRelation(f); err != nil {
		return tupleError(err)
	}
	return nil
}

// requireRelations returns an error if r's filter or selection names a permission instead of a relation. A
// permission that has stored tuples is accepted. Such tuples can remain from an older OpenFGA model, in which
// the name was a relation.
func (r *Reading) requireRelations(ctx context.Context) error {
	defer r.task.release()
	for _, relation := range append([]string{r.filter.Relation}, r.selection.Relations...) {
		f := tuple.Filter{Type: r.filter.Type, Relation: relation}
		rejection := requireRelation(r.page.graph, f)
		if rejection == nil {
			continue
		}
		hasOrphans := false
		err := r.page.view.Scan(f, nil, r.task.pauser(ctx), func(tuple.Tuple) bool {
			hasOrphans = true
			return false
		})
		if !hasOrphans {
			return cmp.Or(err, error(rejection))
		}
	}
	return nil
}

// checkPreconditionNames returns an error if p names a permission instead of a relation. For
// RelationUnchanged, it also checks that the schema defines the relation.
func checkPreconditionNames(g *graph.Graph, p *Precondition) *Error {
	switch p.Kind {
	case TuplesExist, TuplesAbsent:
		return requireRelation(g, p.Filter)
	case RelationUnchanged:
		f := tuple.Filter{Type: p.Object.Type, Relation: p.Relation}
		err := cmp.Or(checkFilter(g, f), requireRelation(g, f))
		if err != nil {
			err.Field = "relation_unchanged"
		}
		return err
	}
	return nil
}

// checkReadFilter validates the filter of a read. For an OpenFGA store, the filter may use names that the
// current schema lacks, because there may be tuples that only an older model allows.
func checkReadFilter(v store.View, g *graph.Graph, f tuple.Filter) *Error {
	if isOpenFGAStore(v) && f.Validate() == nil {
		return nil
	}
	return checkFilter(g, f)
}

// checkFilter returns an error if f is malformed or uses a name that the schema does not define.
func checkFilter(g *graph.Graph, f tuple.Filter) *Error {
	err := f.Validate()
	if err == nil {
		err = g.Schema().CheckFilter(f)
	}
	if err == nil {
		return nil
	}
	return queryError(err)
}
