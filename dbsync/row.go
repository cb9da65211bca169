package dbsync

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// A pair holds the object ID and the subject ID that identify a tuple within its shape.
type pair struct{ object, subject string }

func pairOf(t *tuple.Tuple) pair { return pair{t.Object.ID, t.Subject.ID} }

// A joinedPair stores two valid IDs in one string. As a map key, it takes a third less memory than the pair
// struct.
type joinedPair string

// join returns the joined form of p. No valid ID contains the separator.
func (p pair) join() joinedPair { return joinedPair(p.object + "#" + p.subject) }

func (j joinedPair) split() pair {
	object, subject, _ := strings.Cut(string(j), "#")
	return pair{object, subject}
}

func (p pair) compare(q pair) int {
	return cmp.Or(cmp.Compare(p.object, q.object), cmp.Compare(p.subject, q.subject))
}

// A condition holds the fields Caveat, Context and ExpireTime of a tuple.
type condition struct {
	caveat, context string
	expires         int64
}

func conditionOf(t *tuple.Tuple) condition {
	return condition{t.Caveat, t.Context, t.ExpireTime.UnixNano()}
}

// implies reports whether c is at least as restrictive as the other condition.
func (c condition) implies(other condition) bool {
	keepsCaveat := other.caveat == "" || (c.caveat == other.caveat && c.context == other.context)
	endsNoLater := other.expires == 0 || (c.expires != 0 && c.expires <= other.expires)
	return keepsCaveat && endsNoLater
}

// tupleOf builds a tuple from its parts. For a wildcard shape, it ignores p.subject.
func tupleOf(shape tuple.Shape, p pair, c condition) tuple.Tuple {
	if shape.IsWildcard {
		p.subject = tuple.Wildcard
	}
	return tuple.Tuple{
		Object:     tuple.Object{Type: shape.Type, ID: p.object},
		Relation:   shape.Relation,
		Subject:    tuple.Subject{Type: shape.SubjectType, ID: p.subject, Relation: shape.SubjectRelation},
		Caveat:     c.caveat,
		Context:    c.context,
		ExpireTime: unixnano.Expiry(c.expires),
	}
}

// A BadRow is a row of the source that cannot be converted to a valid tuple.
type BadRow struct {
	Shape tuple.Shape
	// Object and Subject are the row's IDs, which may be invalid. NULL is represented as "".
	Object, Subject string
	// Problem describes what is wrong with the row.
	Problem string
	// HoldsBackGrants is true if the row may revoke access. In that case, its existing tuple is kept, and no
	// grants are written until the row is fixed. Other bad rows are treated as absent.
	HoldsBackGrants bool

	// isSecond is true if the row's only problem is that it would be the object's second tuple in a
	// single-valued relation.
	isSecond bool
	// mayHeal is true if the row can become valid without being modified, in which case no trigger fires for
	// it. For example, a conflicting row may expire, another sync may delete a conflicting tuple, or a change
	// to another row may break a cycle.
	mayHeal bool
}

// String describes the row and its effect in one line.
func (b BadRow) String() string {
	effect := "the row is skipped"
	if b.HoldsBackGrants {
		effect = "the row may revoke access, so grants are held back until it is fixed"
	}
	return fmt.Sprintf("%s, object %s, subject %s: %s; %s", b.Shape, schema.QuoteWord(b.Object), schema.QuoteWord(b.Subject), b.Problem, effect)
}

// idProblem explains why id is not a valid ID. column is "object" or "subject".
func idProblem(column, id string) string {
	switch id {
	case "":
		return "the " + column + " is NULL or empty"
	case tuple.Wildcard:
		return `"*" is not an ID, and wildcards need a key of their own, such as doc#viewer@user:*`
	}
	return fmt.Sprintf(`the %s is not a valid ID, which has at most %d bytes, and no blank, "#" or control character`, column, tuple.MaxIDLen)
}
