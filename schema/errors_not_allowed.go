package schema

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// NotAllowedError explains why a schema does not allow a tuple.
type NotAllowedError struct {
	// Kind classifies the error for programs.
	Kind NotAllowedKind
	// Field names the part of the tuple that is wrong, such as "object.type" or "caveat.context".
	Field string
	// Value is the text of that part.
	Value string
	// Type is the type that lacks the relation, if Kind is UnknownRelation.
	Type string
	// Message says what is wrong. Problem combines it with Field and Value.
	Message string
	// Hint suggests a correction. It may be empty.
	Hint string
}

// A NotAllowedKind identifies the cause of a NotAllowedError.
type NotAllowedKind int

const (
	// UnknownType means that the schema lacks the type of the object or of the subject.
	UnknownType NotAllowedKind = iota + 1
	// UnknownRelation means that a type lacks the relation of the tuple or of its subject.
	UnknownRelation
	// UnknownCaveat means that the schema lacks the caveat of the tuple.
	UnknownCaveat
	// TupleOnPermission means that the tuple names a permission, which cannot have tuples.
	TupleOnPermission
	// SubjectNotAccepted means that the relation does not accept this kind of subject.
	SubjectNotAccepted
	// TraitsNotAccepted means that the relation accepts the subject, but not with the tuple's
	// combination of caveat and expiry.
	TraitsNotAccepted
	// InvalidContext means that the caveat cannot use the context that the tuple stores.
	InvalidContext
	// DuplicateTuple means that a query has the same contextual tuple twice.
	DuplicateTuple
	// NotSingle means that the tuple violates a constraint of one tuple per object. Either the object already
	// has a tuple in that relation, or the new tuple has a userset, a wildcard or an expiry.
	NotSingle
	// NotAcyclic means that the tuple would form a cycle in relations that must be acyclic, or would make the
	// hierarchy too deep.
	NotAcyclic
)

func (e *NotAllowedError) Error() string {
	return e.Problem() + inParentheses(e.Hint)
}

// Problem returns the error without the hint.
func (e *NotAllowedError) Problem() string {
	switch {
	case e.Value == "" && e.Field == "caveat":
		return e.Message // the tuple has no caveat to quote
	case e.Kind == TraitsNotAccepted || e.Kind == InvalidContext:
		// These messages are complete sentences. The other messages continue a sentence that begins with the
		// field and its value.
		return fmt.Sprintf("%s %s: %s", e.Field, QuoteWord(e.Value), e.Message)
	}
	return fmt.Sprintf("%s %s %s", e.Field, QuoteWord(e.Value), e.Message)
}

// ExplainNotAllowed returns an error that explains why the schema does not allow a tuple. It never returns nil, so
// call it only for a tuple that is known to be invalid.
func (s *Schema) ExplainNotAllowed(rejected tuple.Tuple) *NotAllowedError {
	object := s.Definition(rejected.Object.Type)
	if object == nil {
		return &NotAllowedError{
			Kind:    UnknownType,
			Field:   "object.type",
			Value:   rejected.Object.Type,
			Message: "is not a type of the schema",
			Hint:    s.SuggestType(rejected.Object.Type),
		}
	}

	relation := object.Relation(rejected.Relation)
	if relation == nil {
		return &NotAllowedError{
			Kind:    UnknownRelation,
			Field:   "relation",
			Value:   rejected.Relation,
			Type:    object.Name,
			Message: "is not a relation of " + object.Name,
			Hint:    s.SuggestPublic(rejected.Relation, object),
		}
	}
	if relation.IsPermission() {
		return &NotAllowedError{
			Kind:    TupleOnPermission,
			Field:   "relation",
			Value:   rejected.Relation,
			Message: "is a permission and cannot have tuples",
			Hint:    "write to one of its relations",
		}
	}

	subject := s.Definition(rejected.Subject.Type)
	if subject == nil {
		return &NotAllowedError{
			Kind:    UnknownType,
			Field:   "subject.type",
			Value:   rejected.Subject.Type,
			Message: "is not a type of the schema",
			Hint:    s.SuggestType(rejected.Subject.Type),
		}
	}
	if name := rejected.Subject.Relation; name != "" && subject.Relation(name) == nil {
		return &NotAllowedError{
			Kind:    UnknownRelation,
			Field:   "subject.relation",
			Value:   name,
			Type:    subject.Name,
			Message: "is not a relation of " + subject.Name,
			Hint:    s.SuggestPublic(name, subject),
		}
	}

	return s.subjectNotAllowed(object.Name+"#"+relation.Name, relation.Types, rejected)
}

// subjectNotAllowed explains why a relation rejects the subject, caveat or expiry of a tuple. The slice lists the
// subject types that the relation accepts.
func (s *Schema) subjectNotAllowed(relation string, types []TypeRestriction, rejected tuple.Tuple) *NotAllowedError {
	var accepted []string
	// matching collects the restrictions that match the subject of the tuple, whatever their caveat and expiry.
	var matching []TypeRestriction
	for _, r := range types {
		accepted = append(accepted, r.String())
		if r.Type == rejected.Subject.Type && r.Relation == rejected.Subject.Relation && r.Wildcard == rejected.Subject.IsWildcard() {
			matching = append(matching, r)
		}
	}

	accepts := "accepts " + strings.Join(accepted, " | ")
	if len(matching) == 0 {
		return &NotAllowedError{
			Kind:    SubjectNotAccepted,
			Field:   "subject",
			Value:   rejected.Subject.String(),
			Message: "is not a subject that " + relation + " accepts",
			Hint:    "it " + accepts,
		}
	}

	if rejected.Caveat != "" && !slices.ContainsFunc(s.Caveats, func(c *Caveat) bool { return c.Name == rejected.Caveat }) {
		names := make([]string, len(s.Caveats))
		for i, c := range s.Caveats {
			names[i] = c.Name
		}
		slices.Sort(names)
		hint := DidYouMean(rejected.Caveat, names)
		if hint == "" {
			hint = relation + " " + accepts
		}
		return &NotAllowedError{
			Kind:    UnknownCaveat,
			Field:   "caveat",
			Value:   rejected.Caveat,
			Message: "is not a caveat of the schema",
			Hint:    hint,
		}
	}

	err := &NotAllowedError{
		Kind:    TraitsNotAccepted,
		Field:   "caveat",
		Value:   rejected.Caveat,
		Message: relation + " " + traitsNotAllowed(matching, rejected),
		Hint:    "it " + accepts,
	}
	if rejected.Caveat == "" && !rejected.ExpireTime.IsZero() {
		err.Field = "expiration"
		err.Value = rejected.ExpireTime.String()
	}
	return err
}

// traitsNotAllowed explains why the caveat and expiry of t match none of the given type restrictions. The
// result completes a sentence that begins with the relation's name.
func traitsNotAllowed(types []TypeRestriction, t tuple.Tuple) string {
	accepts := func(caveat, expiration bool) bool {
		return slices.ContainsFunc(types, func(r TypeRestriction) bool {
			return (r.Caveat != "") == caveat && r.Expiration == expiration
		})
	}
	withCaveat := accepts(true, false)
	withExpiry := accepts(false, true)
	withBoth := accepts(true, true)
	named := func(r TypeRestriction) bool { return r.Caveat == t.Caveat }

	switch {
	case t.Caveat != "" && !slices.ContainsFunc(types, named):
		return fmt.Sprintf("does not accept %s with this caveat", t.Subject)
	case t.Caveat != "" && !t.ExpireTime.IsZero():
		return fmt.Sprintf("accepts %s with this caveat only without an expiry", t.Subject)
	case t.Caveat != "":
		return fmt.Sprintf("accepts %s with this caveat only with an expiry as well", t.Subject)
	case !t.ExpireTime.IsZero() && withBoth:
		return fmt.Sprintf("accepts %s with an expiry only with a caveat as well", t.Subject)
	case !t.ExpireTime.IsZero():
		return fmt.Sprintf("does not accept %s with an expiry", t.Subject)
	case withCaveat && withExpiry:
		return fmt.Sprintf("accepts %s only with a caveat or an expiry", t.Subject)
	case withCaveat:
		return fmt.Sprintf("accepts %s only with a caveat", t.Subject)
	case withExpiry:
		return fmt.Sprintf("accepts %s only with an expiry", t.Subject)
	}
	return fmt.Sprintf("accepts %s only with a caveat and an expiry", t.Subject)
}
