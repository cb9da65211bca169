package schema

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// NotAllowedError says why a schema does not allow a tuple.
type NotAllowedError struct {
	Field   string // "object.type", "relation", "subject", "caveat.context", ...
	Value   string
	Message string
	Hint    string // "" = none
}

func (e *NotAllowedError) Error() string {
	return e.Problem() + inParentheses(e.Hint)
}

// Problem returns the error without the hint.
func (e *NotAllowedError) Problem() string {
	switch {
	case e.Value == "" && e.Field == "caveat":
		return e.Message // a value is missing
	case strings.HasPrefix(e.Message, "is "):
		return fmt.Sprintf("%s %s %s", e.Field, QuoteWord(e.Value), e.Message)
	}
	return fmt.Sprintf("%s %s: %s", e.Field, QuoteWord(e.Value), e.Message)
}

// ExplainNotAllowed says why the schema does not allow t. It does not decide that: the caller knows that
// no relation accepts t.
func (s *Schema) ExplainNotAllowed(t tuple.Tuple) *NotAllowedError {
	object := s.Definition(t.Object.Type)
	if object == nil {
		return &NotAllowedError{"object.type", t.Object.Type, "is not a type of the schema", s.SuggestType(t.Object.Type)}
	}
	r := object.Relation(t.Relation)
	if r == nil {
		return &NotAllowedError{"relation", t.Relation, "is not a relation of " + object.Name, object.SuggestRelation(t.Relation)}
	}
	if r.IsPermission() {
		return &NotAllowedError{"relation", t.Relation, "is a permission and cannot have tuples", "write to one of its relations"}
	}
	subject := s.Definition(t.Subject.Type)
	if subject == nil {
		return &NotAllowedError{"subject.type", t.Subject.Type, "is not a type of the schema", s.SuggestType(t.Subject.Type)}
	}
	if name := t.Subject.Relation; name != "" && subject.Relation(name) == nil {
		return &NotAllowedError{"subject.relation", name, "is not a relation of " + subject.Name, subject.SuggestRelation(name)}
	}
	return s.subjectNotAllowed(object.Name+"#"+r.Name, r.Types, t)
}

// subjectNotAllowed says why relation does not accept the subject of t with its caveat and expiry.
func (s *Schema) subjectNotAllowed(relation string, types []TypeRestriction, t tuple.Tuple) *NotAllowedError {
	var accepted []string
	var same []TypeRestriction // those for the subject of t, which differ in caveat and expiry
	for _, r := range types {
		accepted = append(accepted, r.String())
		if r.Type == t.Subject.Type && r.Relation == t.Subject.Relation && r.Wildcard == t.Subject.IsWildcard() {
			same = append(same, r)
		}
	}
	accepts := "accepts " + strings.Join(accepted, " | ")
	if len(same) == 0 {
		return &NotAllowedError{"subject", t.Subject.String(), "is not a subject that " + relation + " accepts", "it " + accepts}
	}
	if t.Caveat != "" && !slices.ContainsFunc(s.Caveats, func(c *Caveat) bool { return c.Name == t.Caveat }) {
		names := make([]string, len(s.Caveats))
		for i, c := range s.Caveats {
			names[i] = c.Name
		}
		slices.Sort(names)
		hint := DidYouMean(t.Caveat, names)
		if hint == "" {
			hint = relation + " " + accepts
		}
		return &NotAllowedError{"caveat", t.Caveat, "is not a caveat of the schema", hint}
	}
	err := &NotAllowedError{"caveat", t.Caveat, relation + " " + traitsNotAllowed(same, t), "it " + accepts}
	if t.Caveat == "" && t.Expires != 0 {
		err.Field, err.Value = "expiration", tuple.FormatTime(t.Expires)
	}
	return err
}

// traitsNotAllowed completes "the relation ..." for a tuple whose caveat and expiry types do not
// accept.
func traitsNotAllowed(types []TypeRestriction, t tuple.Tuple) string {
	has := func(caveat, expiration bool) bool {
		return slices.ContainsFunc(types, func(r TypeRestriction) bool {
			return (r.Caveat != "") == caveat && r.Expiration == expiration
		})
	}
	named := func(r TypeRestriction) bool { return r.Caveat == t.Caveat }
	switch {
	case t.Caveat != "" && !slices.ContainsFunc(types, named):
		return fmt.Sprintf("does not accept %s with this caveat", t.Subject)
	case t.Caveat != "" && t.Expires != 0:
		return fmt.Sprintf("accepts %s with this caveat only without an expiry", t.Subject)
	case t.Caveat != "":
		return fmt.Sprintf("accepts %s with this caveat only with an expiry as well", t.Subject)
	case t.Expires != 0 && has(true, true):
		return fmt.Sprintf("accepts %s with an expiry only with a caveat as well", t.Subject)
	case t.Expires != 0:
		return fmt.Sprintf("does not accept %s with an expiry", t.Subject)
	case has(true, false) && has(false, true):
		return fmt.Sprintf("accepts %s only with a caveat or an expiry", t.Subject)
	case has(true, false):
		return fmt.Sprintf("accepts %s only with a caveat", t.Subject)
	case has(false, true):
		return fmt.Sprintf("accepts %s only with an expiry", t.Subject)
	}
	return fmt.Sprintf("accepts %s only with a caveat and an expiry", t.Subject)
}
