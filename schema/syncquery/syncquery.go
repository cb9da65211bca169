// Package syncquery checks whether the SQL query of a sync is compatible with a schema. The sync runs this
// check before it writes tuples, and the server runs it before it accepts a schema, so the two cannot
// disagree.
// This package is not part of the supported API and may change in any version.
package syncquery

import (
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// Columns records which of the optional columns the SQL query of a sync returns.
type Columns struct {
	HasRelation   bool `json:"relation,omitempty"`
	HasCaveat     bool `json:"caveat,omitempty"`
	HasExpiration bool `json:"expires,omitempty"`
}

// Restrictions returns the type restrictions in s that match a tuple shape, one for each allowed combination
// of caveat and expiry.
func Restrictions(s *schema.Schema, shape tuple.Shape) []schema.TypeRestriction {
	definition := s.Definition(shape.Type)
	if definition == nil || definition.Relation(shape.Relation) == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(definition.Relation(shape.Relation).Types), func(t schema.TypeRestriction) bool {
		return t.Type != shape.SubjectType || t.Relation != shape.SubjectRelation || t.Wildcard != shape.IsWildcard
	})
}

// RequireShape returns an error unless s allows some tuples of a shape.
func RequireShape(s *schema.Schema, shape tuple.Shape) error {
	if len(Restrictions(s, shape)) > 0 {
		return nil
	}
	example := tuple.Tuple{
		Object:   tuple.Object{Type: shape.Type, ID: "ID"},
		Relation: shape.Relation,
		Subject:  tuple.Subject{Type: shape.SubjectType, ID: "ID", Relation: shape.SubjectRelation},
	}
	if shape.IsWildcard {
		example.Subject.ID = tuple.Wildcard
	}
	return fmt.Errorf("%s: %w", shape, s.ExplainNotAllowed(example))
}

// RequireColumns checks that the schema allows the tuples that a sync's SQL query would produce. The query is
// described by its tuple shape and its optional columns. The dependencies d must come from s.
func RequireColumns(s *schema.Schema, d *schema.Dependencies, shape tuple.Shape, c Columns) error {
	if err := RequireShape(s, shape); err != nil {
		return err
	}
	restrictions := Restrictions(s, shape)
	var allowsCaveat, allowsExpiry, isPossible bool
	for _, t := range restrictions {
		allowsCaveat = allowsCaveat || t.Caveat != ""
		allowsExpiry = allowsExpiry || t.Expiration
		isPossible = isPossible || ((t.Caveat == "" || c.HasCaveat) && (!t.Expiration || c.HasExpiration))
	}
	switch {
	case c.HasRelation && d.Polarity(shape.Type, shape.Relation) != schema.Grants:
		// A sync skips rows whose relation is misspelled. If the relation is a ban, a typo would then
		// silently grant access.
		return fmt.Errorf(`%s: the query has the column "relation", but this relation can revoke access; give it a query of its own`, shape)
	case c.HasCaveat && !allowsCaveat:
		return fmt.Errorf(`%s: the query has the column "caveat", but the schema allows no caveat here; change one of them`, shape)
	case c.HasExpiration && !allowsExpiry:
		return fmt.Errorf(`%s: the query has the column "expires", but the schema allows no expiry here; change one of them`, shape)
	case !isPossible:
		return fmt.Errorf(`%s: the schema accepts only "%s"; add the column "caveat" or "expires" to the query`, shape, restrictions[0])
	}
	return nil
}
