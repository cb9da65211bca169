package schema

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// UnknownNameError means that a query or a filter contains a name that the schema does not declare.
type UnknownNameError struct {
	// Field says where the name occurs, such as "object.type", "permission" or "filter.type".
	Field string
	// Value is the unknown name.
	Value string
	// Type is the type that lacks the relation or permission. It is empty if the name is missing from
	// the whole schema.
	Type string
	// Hint suggests a correction. It may be empty.
	Hint string
}

func (e *UnknownNameError) Error() string { return e.Problem() + inParentheses(e.Hint) }

// Problem returns the message without the hint.
func (e *UnknownNameError) Problem() string {
	where := "in the schema"
	if e.Type != "" {
		where = "defined for type " + QuoteWord(e.Type)
	}
	return fmt.Sprintf("%s %s is not %s", e.Field, QuoteWord(e.Value), where)
}

func inParentheses(hint string) string {
	if hint == "" {
		return ""
	}
	return " (" + hint + ")"
}

// Definition returns the definition of a type, or nil if there is none. It takes time proportional to
// the number of types.
func (s *Schema) Definition(typ string) *Definition {
	i := slices.IndexFunc(s.Definitions, func(d *Definition) bool { return d.Name == typ })
	if i < 0 {
		return nil
	}
	return s.Definitions[i]
}

// Relation returns the relation or permission with this name, or nil if there is none.
func (d *Definition) Relation(name string) *Relation {
	i := slices.IndexFunc(d.Relations, func(r *Relation) bool { return r.Name == name })
	if i < 0 {
		return nil
	}
	return d.Relations[i]
}

// IsPrivate reports whether r is a private permission in s. A private permission has a name that begins with
// "_". It is meant as a building block, so tools omit it from lists of permissions, but it can still be
// checked. Schemas with "use openfga" have no private permissions.
func (s *Schema) IsPrivate(r *Relation) bool { return r.IsPermission() && s.isPrivateName(r.Name) }

func (s *Schema) isPrivateName(name string) bool {
	return strings.HasPrefix(name, "_") && !s.IsOpenFGA()
}

// Permissions returns the names of the public permissions in the definition d. If d has no permissions at
// all, it returns the names of its relations instead.
func (s *Schema) Permissions(d *Definition) []string {
	if !slices.ContainsFunc(d.Relations, (*Relation).IsPermission) {
		return relationNames(d)
	}
	var names []string
	for _, r := range d.Relations {
		if r.IsPermission() && !s.IsPrivate(r) {
			names = append(names, r.Name)
		}
	}
	return names
}

// SuggestType returns a "did you mean" hint for an unknown type name, or "" if no type is similar.
func (s *Schema) SuggestType(typ string) string {
	names := make([]string, len(s.Definitions))
	for i, d := range s.Definitions {
		names[i] = d.Name
	}
	return DidYouMean(typ, names)
}

// SuggestRelation returns a "did you mean" hint for an unknown relation or permission of d, or "" if nothing
// is similar. The hint may reveal a private permission, so use [Schema.SuggestPublic] in errors about
// requests.
func (d *Definition) SuggestRelation(name string) string { return DidYouMean(name, relationNames(d)) }

// SuggestPublic is like [Definition.SuggestRelation], but never suggests a private permission. It searches
// the given definitions, which must belong to s.
func (s *Schema) SuggestPublic(name string, definitions ...*Definition) string {
	var names []string
	for _, d := range definitions {
		for _, r := range d.Relations {
			if !s.IsPrivate(r) && !r.IsHelper() {
				names = append(names, r.Name)
			}
		}
	}
	return DidYouMean(name, names)
}

func relationNames(definitions ...*Definition) []string {
	var names []string
	for _, d := range definitions {
		for _, r := range d.Relations {
			names = append(names, r.Name)
		}
	}
	return names
}

// CheckFilter returns an *UnknownNameError if f names a type or relation that the schema lacks. The error's
// Field begins with "filter".
func (s *Schema) CheckFilter(f tuple.Filter) error {
	if err := s.checkNames("filter", f.Type, f.Relation); err != nil {
		return err
	}
	relation := f.SubjectRelation
	if relation == tuple.NonUserset {
		relation = ""
	}
	return s.checkNames("filter.subject", f.SubjectType, relation)
}

// CheckFilterRelation returns a *NotAllowedError if f.Relation names a permission. Permissions have no
// tuples, so such a filter can never match.
//
// If f.Type is empty, the name is accepted as long as it is a relation in some type. The field
// f.SubjectRelation is not checked, because it may name a permission.
func (s *Schema) CheckFilterRelation(f tuple.Filter) error {
	var err error
	for _, d := range s.Definitions {
		if f.Relation == "" || (f.Type != "" && d.Name != f.Type) {
			continue
		}
		r := d.Relation(f.Relation)
		if r == nil {
			continue
		}
		if !r.IsPermission() {
			return nil
		}
		err = &NotAllowedError{
			Kind:    TupleOnPermission,
			Field:   "filter.relation",
			Value:   f.Relation,
			Message: "is a permission of " + d.Name + ", so no tuple can match",
			Hint:    "name one of the relations that it is computed from",
		}
	}
	return err
}

// checkNames checks that a type and a relation exist. Empty names are skipped. If the type is empty, the
// relation may belong to any type.
func (s *Schema) checkNames(field, typ, relation string) error {
	definitions := s.Definitions
	if typ != "" {
		d := s.Definition(typ)
		if d == nil {
			return &UnknownNameError{Field: field + ".type", Value: typ, Hint: s.SuggestType(typ)}
		}
		definitions = []*Definition{d}
	}
	if relation != "" && !slices.Contains(relationNames(definitions...), relation) {
		return &UnknownNameError{Field: field + ".relation", Value: relation, Type: typ, Hint: s.SuggestPublic(relation, definitions...)}
	}
	return nil
}
