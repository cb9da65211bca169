package constraint

import (
	"fmt"
	"path"
	"slices"
	"strconv"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/schema/prove"
	"github.com/pemba-authz/pemba/tuple"
)

// A Counterexample disproves an invariant. Given its tuples, the invariant's expression allows Subject on
// Object.
type Counterexample struct {
	Subject, Object tuple.Object
	// Permission is the first relation or permission that the invariant names, or "" if it has only arrows.
	Permission string
	// Lines holds the tuples as text that can be pasted into the "relationships" section of a validation
	// file. If a tuple has a caveat or an expiry, a comment line before it states what is assumed. Comment
	// lines at the end suggest "single" constraints that would rule out the counterexample.
	Lines []string
}

func newCounterexample(found *prove.Counterexample, s *schema.Schema, invariant *schema.Invariant, names *namer) *Counterexample {
	renamed := map[tuple.Object]tuple.Object{}
	rename := func(o tuple.Object) tuple.Object {
		if o.ID == tuple.Wildcard {
			return o
		}
		if _, isKnown := renamed[o]; !isKnown {
			renamed[o] = names.next(o.Type)
		}
		return renamed[o]
	}

	c := &Counterexample{Subject: rename(found.Subject), Object: rename(found.Object), Permission: firstName(invariant.Expr), Lines: []string{}}
	for _, t := range found.Tuples {
		t.Object = rename(t.Object)
		t.Subject.ID = rename(t.Subject.Object()).ID
		if t.Caveat != "" {
			c.Lines = append(c.Lines, fmt.Sprintf("// The caveat %s of the next tuple is %t.", t.Caveat, !t.IsCaveatFalse))
		}
		if !t.ExpireTime.IsZero() {
			c.Lines = append(c.Lines, "// The next tuple has not expired.")
		}
		c.Lines = append(c.Lines, t.String())
	}

	for _, r := range found.Doubled() {
		if slices.ContainsFunc(s.Definition(r.Type).Relation(r.Name).Types, schema.TypeRestriction.FitsSingle) {
			c.Lines = append(c.Lines, fmt.Sprintf(`// If no %s has two tuples in %s, add %s to the list "single".`, r.Type, r.Name, r))
		}
	}
	return c
}

// firstName returns the name of the first reference in e, or "" if there is none.
func firstName(e schema.Expr) string {
	if ref, isRef := e.(*schema.Ref); isRef {
		return ref.Name
	}
	for _, child := range schema.Children(e) {
		if name := firstName(child); name != "" {
			return name
		}
	}
	return ""
}

// A namer generates unique object names, such as folder:folder1, for counterexamples. It also avoids the
// names that a validation file already uses. Counterexamples can thus be pasted into the file without
// affecting each other or the file's tests.
type namer struct {
	isTaken map[tuple.Object]bool
	// last holds the highest number that was tried for each type.
	last map[string]int
}

func newNamer(taken []tuple.Object) *namer {
	n := &namer{isTaken: map[tuple.Object]bool{}, last: map[string]int{}}
	for _, o := range taken {
		n.isTaken[o] = true
	}
	return n
}

func (n *namer) next(typ string) tuple.Object {
	for {
		n.last[typ]++
		o := tuple.Object{Type: typ, ID: path.Base(typ) + strconv.Itoa(n.last[typ])}
		if !n.isTaken[o] {
			return o
		}
	}
}
