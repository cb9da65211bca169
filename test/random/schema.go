// Package random generates schemas, tuples and queries for tests. All random numbers come from one
// *rand.Rand, so a seed reproduces a run.
// This package is not part of the supported API and may change in any version.
package random

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/schema"
)

// Kinds selects optional features of random schemas.
type Kinds struct {
	Negation       bool // use exclusion ("-") and .all()
	NegativeCycles bool // allow recursion through negation, which can make a check undecidable
	Traits         bool // use caveats and expiry
	Dense          bool // use few types with many relations between them
}

// Everything selects all features of the schema language.
var Everything = Kinds{Negation: true, NegativeCycles: true, Traits: true}

var (
	typeNames       = []string{"user", "group", "folder", "doc", "site"}
	relationNames   = []string{"member", "parent", "viewer", "owner", "banned"}
	permissionNames = []string{"view", "edit", "admin", "_share"}
)

// caveats are the caveats that random schemas choose from. The last two can fail during evaluation,
// by a division by zero or a missing key.
const caveats = `
caveat old_enough(age int, limit int) { age >= limit }
caveat in_region(region string, regions list<string>) { region in regions }
caveat quota(used int, seats int) { used / seats < 2 }
caveat tagged(tags map<string>, key string) { tags[key] == "yes" }
`

// A generator builds one random schema.
type generator struct {
	*rand.Rand
	kinds  Kinds
	schema *schema.Schema
	// members indexes the relations and permissions by type name and then by their own name.
	members map[string]map[string]*schema.Relation
}

func (g *generator) chance(percent int) bool { return g.IntN(100) < percent }

func pick[T any](r *rand.Rand, choices []T) T { return choices[r.IntN(len(choices))] }

// pickSome returns between low and high random elements of all, in their original order.
func pickSome[T any](r *rand.Rand, all []T, low, high int) []T {
	n := low + r.IntN(high-low+1)
	indexes := r.Perm(len(all))[:min(n, len(all))]
	slices.Sort(indexes)
	var out []T
	for _, i := range indexes {
		out = append(out, all[i])
	}
	return out
}

// Schema returns a valid schema with two to five definitions.
func Schema(r *rand.Rand, kinds Kinds) *schema.Schema {
	for {
		m := &generator{Rand: r, kinds: kinds, members: map[string]map[string]*schema.Relation{}}
		s := m.build()
		warnings, err := schema.Validate(s)
		if err != nil {
			panic(fmt.Sprintf("random schema: %v\n%s", err, schema.Print(s)))
		}
		if len(warnings) == 0 || (kinds.NegativeCycles && m.chance(50)) {
			return s
		}
	}
}

// build builds the schema in three passes. It declares all names, then gives the relations their
// subject types, and finally generates the expressions, which may refer to any name.
func (g *generator) build() *schema.Schema {
	g.schema = &schema.Schema{Uses: []schema.Use{{Flag: "expiration"}, {Flag: "self"}, {Flag: "chained_arrows"}}}
	header := ""
	if g.chance(30) {
		g.schema.Uses = append(g.schema.Uses, schema.Use{Flag: "openfga"})
		header = "use openfga"
	}
	if g.kinds.Traits {
		parsed, err := schema.Parse(header + caveats)
		if err != nil {
			panic(err)
		}
		g.schema.Caveats = pickSome(g.Rand, parsed.Caveats, 1, 2)
	}

	limit := 4
	if g.kinds.Dense {
		limit = 1
	}
	for i, name := range append([]string{"user"}, pickSome(g.Rand, typeNames[1:], 1, limit)...) {
		g.declare(name, i == 0)
	}

	for _, d := range g.schema.Definitions {
		for _, rel := range d.Relations {
			if rel.Rewrite == nil {
				g.restrict(rel)
				if g.schema.IsOpenFGA() && rel.Name != "parent" && g.chance(50) {
					// The placeholder makes the last pass give this relation an expression.
					rel.Rewrite = &schema.Nil{}
				}
			}
		}
	}

	for _, d := range g.schema.Definitions {
		for _, rel := range d.Relations {
			if rel.Rewrite != nil {
				rel.Rewrite = g.expr(d, 0)
				if !rel.IsPermission() {
					rel.Rewrite = g.withThis(rel.Rewrite)
				}
			}
		}
	}
	return g.schema
}

// declare adds a definition with random relation and permission names. Later passes fill in their subject
// types and expressions. If the bare flag is set, the definition is usually left empty, like a typical user
// type.
func (g *generator) declare(name string, bare bool) {
	d := &schema.Definition{Name: name}
	g.members[name] = map[string]*schema.Relation{}
	if !bare || g.chance(25) {
		for _, n := range pickSome(g.Rand, relationNames, 2, 4) {
			d.Relations = append(d.Relations, &schema.Relation{Name: n})
		}
		for _, n := range pickSome(g.Rand, permissionNames, 1, 4) {
			d.Relations = append(d.Relations, &schema.Relation{Name: n, Rewrite: &schema.Nil{}})
		}
	}
	for _, rel := range d.Relations {
		g.members[name][rel.Name] = rel
	}
	g.schema.Definitions = append(g.schema.Definitions, d)
}

// restrict gives rel one to four random subject types. The "parent" relation never gets a wildcard, because
// arrows cannot follow relations with wildcards.
func (g *generator) restrict(rel *schema.Relation) {
	seen := map[string]bool{}
	for range 1 + g.IntN(4) {
		t := g.restriction(rel)
		if !seen[t.String()] {
			seen[t.String()] = true
			rel.Types = append(rel.Types, t)
		}
	}
}

// restriction returns one random subject type for rel.
func (g *generator) restriction(rel *schema.Relation) schema.TypeRestriction {
	d := pick(g.Rand, g.schema.Definitions)
	userPercent, usersetPercent := 50, 60
	if g.kinds.Dense {
		userPercent, usersetPercent = 20, 85
	}
	if rel.Name != "parent" && g.chance(userPercent) {
		d = g.schema.Definitions[0]
	}
	t := schema.TypeRestriction{Type: d.Name}
	switch {
	case rel.Name == "parent":
		if len(d.Relations) > 0 && g.chance(10) {
			t.Relation = pick(g.Rand, d.Relations).Name
		}
	case len(d.Relations) > 0 && g.chance(usersetPercent):
		t.Relation = pick(g.Rand, d.Relations).Name
	case g.chance(20):
		t.Wildcard = true
	}
	if g.kinds.Traits && g.chance(35) {
		t.Caveat = pick(g.Rand, g.schema.Caveats).Name
	}
	if g.kinds.Traits && g.chance(15) {
		t.Expiration = true
	}
	return t
}

// expr returns a random expression for d. The deeper it is nested, the more likely it is a leaf.
func (g *generator) expr(d *schema.Definition, depth int) schema.Expr {
	if depth >= 3 || g.chance(25+15*depth) {
		return g.leaf(d)
	}
	first, second := g.expr(d, depth+1), g.expr(d, depth+1)
	switch n := g.IntN(100); {
	case n < 25:
		return &schema.Intersection{Children: []schema.Expr{first, second}}
	case n < 45 && g.kinds.Negation:
		return &schema.Exclusion{Base: first, Subtract: second}
	case n < 60:
		return &schema.Union{Children: []schema.Expr{first, second, g.expr(d, depth+1)}}
	}
	return &schema.Union{Children: []schema.Expr{first, second}}
}

// withThis inserts "_this", which stands for the relation's own tuples, at a random leaf of e. The leaf is
// either replaced by "_this" or combined with it in a union.
func (g *generator) withThis(e schema.Expr) schema.Expr {
	switch e := e.(type) {
	case *schema.Union:
		i := g.IntN(len(e.Children))
		e.Children[i] = g.withThis(e.Children[i])
	case *schema.Intersection:
		e.Children[0] = g.withThis(e.Children[0])
	case *schema.Exclusion:
		if g.chance(25) {
			e.Subtract = g.withThis(e.Subtract)
		} else {
			e.Base = g.withThis(e.Base)
		}
	default:
		if g.chance(35) {
			return &schema.This{}
		}
		return &schema.Union{Children: []schema.Expr{&schema.This{}, e}}
	}
	return e
}

// leaf returns a random expression without operands.
func (g *generator) leaf(d *schema.Definition) schema.Expr {
	switch n := g.IntN(100); {
	case n < 3:
		return &schema.Nil{}
	case n < 8:
		return &schema.Self{}
	case n < 45:
		if a := g.arrow(d); a != nil {
			return a
		}
	}
	return &schema.Ref{Name: pick(g.Rand, d.Relations).Name}
}

// arrow returns a random arrow that is valid in d, or nil if there is none.
func (g *generator) arrow(d *schema.Definition) schema.Expr {
	a := g.step([]string{d.Name})
	if a == nil {
		return nil
	}
	if g.chance(30) {
		return g.chain([]string{d.Name}, a)
	}
	a.All = g.kinds.Negation && g.chance(25)
	a.Any = !a.All && g.chance(20)
	return a
}

// chain extends an arrow into a chained arrow, such as parent->owner->view. The arrow starts from one of the
// given types. If it cannot be extended, chain returns it unchanged.
func (g *generator) chain(types []string, a *schema.Arrow) *schema.Arrow {
	var next []string
	for _, typ := range types {
		if tupleset := g.members[typ][a.Tupleset]; tupleset != nil {
			for _, t := range tupleset.Types {
				next = append(next, t.Type)
			}
		}
	}
	rest := g.step(next)
	if rest == nil {
		return a
	}
	if g.chance(20) {
		rest = g.chain(next, rest)
	}
	return schema.NewArrow(append([]string{a.Tupleset}, rest.Names()...)...)
}

// step returns a random single-step arrow that starts from one of the given types, or nil if there is none.
// If several of the types have the arrow's relation, the arrow is valid for all of them.
func (g *generator) step(types []string) *schema.Arrow {
	isRejected := func(tupleset *schema.Relation) bool {
		return tupleset != nil && (tupleset.Rewrite != nil || slices.ContainsFunc(tupleset.Types, func(t schema.TypeRestriction) bool { return t.Wildcard }))
	}
	var relations []*schema.Relation
	for _, typ := range types {
		relations = append(relations, g.schema.Definition(typ).Relations...)
	}
	var all []*schema.Arrow
	for _, tupleset := range relations {
		if slices.ContainsFunc(types, func(typ string) bool { return isRejected(g.members[typ][tupleset.Name]) }) {
			continue
		}
		for _, t := range tupleset.Types {
			for name := range g.members[t.Type] {
				all = append(all, &schema.Arrow{Tupleset: tupleset.Name, Target: name})
			}
		}
	}
	if len(all) == 0 {
		return nil
	}
	slices.SortFunc(all, func(a, b *schema.Arrow) int { return strings.Compare(a.String(), b.String()) })
	return pick(g.Rand, all)
}
