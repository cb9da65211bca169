package graph

import (
	"errors"
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// LimitError means that a query exceeds one of its limits.
type LimitError struct {
	Limit     LimitKind
	Max, Used int
}

// A LimitKind names one of the limits of a query.
type LimitKind string

const (
	// LimitDepth counts the steps from object to object along one path.
	LimitDepth LimitKind = "depth"
	// LimitNesting counts the nested operators along one evaluation path.
	LimitNesting LimitKind = "nesting"
	// LimitReads counts lookups and the tuples that they return.
	LimitReads LimitKind = "reads"
	// LimitNodes counts the nodes in the tree of an expansion.
	LimitNodes LimitKind = "nodes"
	// LimitTime counts the milliseconds spent evaluating caveats.
	LimitTime LimitKind = "time"
	// LimitContextual counts contextual tuples.
	LimitContextual LimitKind = "contextual"
)

func (e *LimitError) Error() string {
	return fmt.Sprintf("the %s limit of %d is exceeded (%d)", e.Limit, e.Max, e.Used)
}

// NegativeCycleError means that a decision depends on its own negation: a cycle of tuples passes through the
// right side of an exclusion or an .all().
type NegativeCycleError struct {
	// Path lists the cycle as "type:id#relation". The last element leads back to the first.
	Path []string
}

func (e *NegativeCycleError) Error() string {
	return "a cycle passes through an exclusion or .all(): " + strings.Join(e.Path, " -> ")
}

// CaveatError means that the evaluation of a caveat failed for a tuple.
type CaveatError struct {
	Caveat string
	Tuple  string
	// HasContext is true if the tuple has a stored context. Err may then quote values from that context.
	HasContext bool
	Err        error
}

func (e *CaveatError) Error() string {
	return fmt.Sprintf("caveat %s of %s: %v", e.Caveat, e.Tuple, e.Err)
}

func (e *CaveatError) Unwrap() error { return e.Err }

// ContextualError reports an invalid contextual tuple in a query.
type ContextualError struct {
	// Index is the position of the tuple in the query. Contextual tuples are numbered first, followed by
	// overrides.
	Index int
	// Tuple is the invalid tuple.
	Tuple tuple.Tuple
	// Err is a *schema.NotAllowedError or a *tuple.FieldError.
	Err error
}

func (e *ContextualError) Error() string {
	return fmt.Sprintf("contextual tuple %d: %v", e.Index+1, e.Err)
}

func (e *ContextualError) Unwrap() error { return e.Err }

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
