package graph

import (
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// permissionField is the schema.UnknownNameError.Field for the permission of a query.
const permissionField = "permission"

// unknownRelation returns the error for an unknown relation or permission. typ is the index of the type that
// lacks it.
func (g *Graph) unknownRelation(field string, typ int32, name string) error {
	d := g.schema.Definitions[typ]
	return &schema.UnknownNameError{Field: field, Value: name, Type: d.Name, Hint: g.schema.SuggestPublic(name, d)}
}

// withSwapHint adds a hint to err if the caller seems to have swapped the object and the subject. It assumes
// a swap if the object's type lacks the permission but the subject's type has it. A list query passes an
// empty ID for the object or subject being listed.
func (g *Graph) withSwapHint(err error, objectID string, subjects ...tuple.Subject) error {
	unknown, ok := errors.AsType[*schema.UnknownNameError](err)
	if !ok || unknown.Field != permissionField || len(subjects) != 1 || objectID == tuple.Wildcard {
		return err
	}

	s := subjects[0]
	typ, isKnown := g.typeIndex[s.Type]
	if !isKnown || s.IsWildcard() || (s.Relation != "" && s.Relation != tuple.NonUserset) {
		return err
	}
	if _, hasPermission := g.types[typ].relations[unknown.Value]; !hasPermission {
		return err
	}

	hint := fmt.Sprintf("type %q has it, so the object and the subject may be swapped", g.types[typ].name)
	if unknown.Hint != "" {
		hint += "; or " + unknown.Hint
	}
	unknown.Hint = hint
	return err
}
