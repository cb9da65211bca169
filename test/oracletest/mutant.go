package oracletest

import (
	"math/rand/v2"
	"slices"

	"github.com/pemba-authz/pemba/schema"
)

// Mutant returns a valid schema that is derived from s by up to three random changes. It does not modify s.
func Mutant(r *rand.Rand, s *schema.Schema) *schema.Schema {
	for range 1 + r.IntN(3) {
		for {
			next := mutate(r, s)
			if _, err := schema.Validate(next); err == nil {
				s = next
				break
			}
		}
	}
	return s
}

// mutate returns s with one random change, which may make the schema invalid.
func mutate(r *rand.Rand, s *schema.Schema) *schema.Schema {
	i := r.IntN(len(s.Definitions))
	d := s.Definitions[i]
	if len(d.Relations) == 0 {
		return s
	}

	j := r.IntN(len(d.Relations))
	changed := *d.Relations[j]
	switch n := r.IntN(100); {
	case n < 14:
		// Remove the relation, although arrows may still lead to it.
		return WithRelation(s, i, j, nil)
	case n < 16:
		return WithDefinition(s, i, nil)
	case n < 22:
		return addPermission(r, s, i)
	case n < 30 && len(s.Caveats) > 0:
		return mutateCaveat(r, s)
	case n < 34 && s.IsPrivate(&changed):
		// Leave private permissions alone. Their names are not valid for relations.
		return s
	case n < 34: // convert between relation and permission
		if changed.Rewrite == nil {
			changed.Types = nil
			changed.Rewrite = operand(r, d)
		} else {
			changed.Types = restrictions(r, s)
			changed.Rewrite = nil
		}
	case changed.Rewrite == nil:
		changed.Types = mutateTypes(r, s, changed.Types)
	default:
		changed.Rewrite = mutateExpr(r, d, changed.Rewrite)
	}
	return WithRelation(s, i, j, &changed)
}

// addPermission returns a copy of s with a new permission named "part" in definition i. An existing
// permission may be changed to refer to it. In that case, "part" either takes over that permission's whole
// expression or becomes an extra operand.
func addPermission(r *rand.Rand, s *schema.Schema, i int) *schema.Schema {
	d := *s.Definitions[i]
	d.Relations = slices.Clone(d.Relations)
	part := &schema.Relation{Name: "part", Rewrite: operand(r, &d)}
	j := r.IntN(len(d.Relations))
	if referrer := *d.Relations[j]; referrer.Rewrite != nil {
		if r.IntN(2) == 0 {
			part.Rewrite, referrer.Rewrite = referrer.Rewrite, &schema.Ref{Name: "part"}
		} else {
			referrer.Rewrite = combined(r, referrer.Rewrite, &schema.Ref{Name: "part"})
		}
		d.Relations[j] = &referrer
	}
	d.Relations = append(d.Relations, part)
	return WithDefinition(s, i, &d)
}

// mutateCaveat returns a copy of s with one random caveat changed. The caveat's expression is either negated
// or just parenthesized.
func mutateCaveat(r *rand.Rand, s *schema.Schema) *schema.Schema {
	n := *s
	n.Caveats = slices.Clone(s.Caveats)
	k := r.IntN(len(n.Caveats))
	c := *n.Caveats[k]
	c.Body = "!(" + c.Body + ")"
	if r.IntN(2) == 0 {
		c.Body = c.Body[1:]
	}
	n.Caveats[k] = &c
	n.Order = nil
	return &n
}

// restrictions returns one or two random subject types.
func restrictions(r *rand.Rand, s *schema.Schema) []schema.TypeRestriction {
	var out []schema.TypeRestriction
	for range 1 + r.IntN(2) {
		d := s.Definitions[r.IntN(len(s.Definitions))]
		t := schema.TypeRestriction{Type: d.Name}
		switch n := r.IntN(10); {
		case n < 4 && len(d.Relations) > 0:
			t.Relation = d.Relations[r.IntN(len(d.Relations))].Name
		case n < 5:
			t.Wildcard = true
		}
		if len(s.Caveats) > 0 && r.IntN(5) == 0 {
			t.Caveat = s.Caveats[r.IntN(len(s.Caveats))].Name
		}
		out = append(out, t)
	}
	return out
}

// mutateTypes returns a copy of types with random subject types added or removed.
func mutateTypes(r *rand.Rand, s *schema.Schema, types []schema.TypeRestriction) []schema.TypeRestriction {
	out := slices.Clone(types)
	if len(out) > 1 && r.IntN(2) == 0 {
		k := r.IntN(len(out))
		out = slices.Delete(out, k, k+1)
	}
	if len(out) == len(types) || r.IntN(3) == 0 {
		out = append(out, restrictions(r, s)...)
	}
	return out
}

// operand returns a random reference, arrow, nil or self.
func operand(r *rand.Rand, d *schema.Definition) schema.Expr {
	relation := d.Relations[r.IntN(len(d.Relations))]
	switch n := r.IntN(20); {
	case n == 0:
		return &schema.Nil{}
	case n == 1:
		return &schema.Self{}
	case n < 8 && relation.Rewrite == nil:
		targets := []string{"view", "edit", "admin", "member", "viewer", "part"}
		if r.IntN(4) == 0 {
			return schema.NewArrow(relation.Name, "parent", targets[r.IntN(len(targets))])
		}
		return &schema.Arrow{Tupleset: relation.Name, Target: targets[r.IntN(len(targets))], All: r.IntN(3) == 0}
	}
	return &schema.Ref{Name: relation.Name}
}

// combined joins a and b with a random operator.
func combined(r *rand.Rand, a, b schema.Expr) schema.Expr {
	switch r.IntN(4) {
	case 0:
		return &schema.Intersection{Children: []schema.Expr{a, b}}
	case 1:
		return &schema.Exclusion{Base: a, Subtract: b}
	case 2:
		return &schema.Union{Children: []schema.Expr{b, a, b}}
	}
	return &schema.Union{Children: []schema.Expr{a, b}}
}

// mutateExpr changes one part of e.
func mutateExpr(r *rand.Rand, d *schema.Definition, e schema.Expr) schema.Expr {
	if r.IntN(3) > 0 {
		switch e := e.(type) {
		case *schema.Union:
			return &schema.Union{Children: mutateChild(r, d, e.Children)}
		case *schema.Intersection:
			return &schema.Intersection{Children: mutateChild(r, d, e.Children)}
		case *schema.Exclusion:
			if r.IntN(2) == 0 {
				return &schema.Exclusion{Base: e.Base, Subtract: mutateExpr(r, d, e.Subtract)}
			}
			return &schema.Exclusion{Base: mutateExpr(r, d, e.Base), Subtract: e.Subtract}
		}
	}
	smaller := SmallerExprs(e)
	switch n := r.IntN(10); {
	case n < 3 && len(smaller) > 0:
		return smaller[r.IntN(len(smaller))]
	case n < 4:
		return operand(r, d)
	case n < 5:
		if x, ok := e.(*schema.Exclusion); ok {
			if y, ok := x.Base.(*schema.Exclusion); ok { // rewrite a - b - c as a - (b + c)
				return &schema.Exclusion{Base: y.Base, Subtract: &schema.Union{Children: []schema.Expr{y.Subtract, x.Subtract}}}
			}
		}
	}
	return combined(r, e, operand(r, d))
}

// mutateChild returns the children in random order, with one of them changed.
func mutateChild(r *rand.Rand, d *schema.Definition, children []schema.Expr) []schema.Expr {
	out := slices.Clone(children)
	k := r.IntN(len(out))
	out[k] = mutateExpr(r, d, out[k])
	r.Shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
	return out
}

// WithDefinition returns a copy of s in which d replaces definition i. If d is nil, the definition
// is removed.
func WithDefinition(s *schema.Schema, i int, d *schema.Definition) *schema.Schema {
	n := *s
	n.Order = nil
	n.Definitions = slices.Clone(s.Definitions)
	if d == nil {
		n.Definitions = slices.Delete(n.Definitions, i, i+1)
	} else {
		n.Definitions[i] = d
	}
	return &n
}

// WithRelation returns a copy of s in which r replaces relation j of definition i. If r is nil, the
// relation is removed.
func WithRelation(s *schema.Schema, i, j int, r *schema.Relation) *schema.Schema {
	d := *s.Definitions[i]
	d.Relations = slices.Clone(d.Relations)
	if r == nil {
		d.Relations = slices.Delete(d.Relations, j, j+1)
	} else {
		d.Relations[j] = r
	}
	return WithDefinition(s, i, &d)
}

// SmallerExprs returns all expressions that are one step simpler than e.
func SmallerExprs(e schema.Expr) []schema.Expr {
	switch e := e.(type) {
	case *schema.Union:
		return append(slices.Clone(e.Children), smallerChildren(e.Children, func(c []schema.Expr) schema.Expr { return &schema.Union{Children: c} })...)
	case *schema.Intersection:
		return append(slices.Clone(e.Children), smallerChildren(e.Children, func(c []schema.Expr) schema.Expr { return &schema.Intersection{Children: c} })...)
	case *schema.Exclusion:
		out := []schema.Expr{e.Base, e.Subtract}
		for _, b := range SmallerExprs(e.Base) {
			out = append(out, &schema.Exclusion{Base: b, Subtract: e.Subtract})
		}
		for _, m := range SmallerExprs(e.Subtract) {
			out = append(out, &schema.Exclusion{Base: e.Base, Subtract: m})
		}
		return out
	case *schema.Arrow:
		if e.All {
			return []schema.Expr{&schema.Arrow{Tupleset: e.Tupleset, Target: e.Target}, &schema.Nil{}}
		}
		return []schema.Expr{&schema.Nil{}}
	case *schema.Ref, *schema.Self:
		return []schema.Expr{&schema.Nil{}}
	}
	return nil
}

// smallerChildren returns simpler variants of an operator expression with the given children. Each variant
// drops or simplifies one child, and is built by calling combine. Every variant keeps at least two children.
func smallerChildren(children []schema.Expr, combine func([]schema.Expr) schema.Expr) []schema.Expr {
	var out []schema.Expr
	for i, c := range children {
		if len(children) > 2 {
			out = append(out, combine(slices.Delete(slices.Clone(children), i, i+1)))
		}
		for _, s := range SmallerExprs(c) {
			n := slices.Clone(children)
			n[i] = s
			out = append(out, combine(n))
		}
	}
	return out
}
