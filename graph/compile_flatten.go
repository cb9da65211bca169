package graph

import (
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/schema"
)

// This file flattens nested unions. Every expression is treated as a union of terms, where a term is
// the index of a rewrite. References to other unions are replaced by their terms.

// definition appends the terms of program p. inUnion is true if the terms become part of the top-level union
// of the program being compiled. Programs that are already inlined into that union are then skipped, because
// repeating an operand does not change a union.
func (c *compiler) definition(terms []int32, p int32, inUnion bool) ([]int32, error) {
	if r := c.g.programs[p].source; r.Rewrite != nil {
		return c.flatten(terms, p, r.Rewrite, inUnion)
	}
	return c.direct(terms, p), nil
}

// storedTerms holds the rewrites that match the stored tuples of one relation, with the opcodes opProbe,
// opMembers and opMember. Each field is the index of the rewrite plus one, or 0 if the relation needs no such
// rewrite.
type storedTerms struct {
	done                   bool
	probe, members, member int32
}

// direct appends the terms that match the stored tuples of relation p.
func (c *compiler) direct(terms []int32, p int32) []int32 {
	t := c.storedOf(p)
	// Charge for the shapes at every use, because later passes visit them that often.
	c.visits += len(c.g.shapesOf(p))
	c.pacer.Step(1 + len(c.g.shapesOf(p)))
	if t.probe > 0 {
		terms = append(terms, t.probe-1)
	}
	if t.members > 0 {
		terms = append(terms, t.members-1)
	}
	return terms
}

// storedOf returns the storedTerms of p, and creates their rewrites on first use.
func (c *compiler) storedOf(p int32) *storedTerms {
	g := c.g
	t := &c.stored[p]
	if t.done {
		return t
	}
	t.done = true

	shapes := g.programs[p].shapes
	firstUserset := shapes.from
	for firstUserset < shapes.to && g.shapes[firstUserset].form != userset {
		firstUserset++
	}

	if shapes.from < firstUserset {
		t.probe = c.add(rewrite{opProbe, span{shapes.from, firstUserset}}) + 1
	}
	if firstUserset < shapes.to {
		t.members = c.add(rewrite{opMembers, span{firstUserset, shapes.to}}) + 1
	}
	t.member = c.add(rewrite{opMember, span{p, 0}}) + 1
	return t
}

// flatten appends the terms of expression e, which occurs in program p. inUnion is false if e is inside an
// intersection or exclusion. Only stored relations are inlined there. A permission might refer back to p, so
// it is compiled to an opCall instead.
func (c *compiler) flatten(terms []int32, p int32, e schema.Expr, inUnion bool) ([]int32, error) {
	var i int32
	var err error
	c.visits++
	c.pacer.Step(1)

	switch e := e.(type) {
	case *schema.Ref:
		return c.inline(terms, p, e, inUnion)
	case *schema.This:
		return c.direct(terms, p), nil
	case *schema.Union:
		for _, child := range e.Children {
			terms, err = c.flatten(terms, p, child, inUnion)
			if err != nil {
				return nil, err
			}
		}
		return terms, nil
	case *schema.Self:
		i = c.share(rewrite{opSelf, span{c.g.programs[p].typ, 0}}, 0)
	case *schema.Arrow:
		i, err = c.arrow(p, e)
	case *schema.Intersection:
		i, err = c.intersection(p, e)
	case *schema.Exclusion:
		i, err = c.exclusion(p, e)
	case *schema.Nil:
		return terms, nil
	default:
		return nil, fmt.Errorf("compile %s: unknown expression %T", c.name(p), e)
	}
	return append(terms, i), err
}

// inline appends the terms of the program that e refers to. It appends a call instead if that program is not
// a union, or if the compiler has reached an inlining limit.
func (c *compiler) inline(terms []int32, p int32, e *schema.Ref, inUnion bool) ([]int32, error) {
	q, err := c.relation(p, e.Name)
	if err != nil || (inUnion && c.inlined[q] == c.round) {
		return terms, err
	}

	isStored := c.g.programs[q].source.Rewrite == nil
	isSpent := c.visits >= c.g.thresholds.MaxVisits
	var canInline bool
	if isStored {
		canInline = !isSpent || len(c.g.shapesOf(q)) <= c.g.thresholds.MaxInlined
	} else {
		isFull := isSpent || c.inlines >= c.g.thresholds.MaxInlined || c.isAllowanceSpent()
		canInline = inUnion && c.isUnion(q) && !isFull
	}
	if !canInline {
		return append(terms, c.share(rewrite{opCall, span{q, 0}}, 0)), nil
	}

	if inUnion {
		c.inlined[q] = c.round
		c.inlines++
	}
	terms, err = c.definition(terms, q, inUnion)
	if err != nil {
		return nil, err
	}
	return append(terms, c.storedOf(q).member-1), nil
}

// isUnion reports whether the definition of q is a union, perhaps of one term.
func (c *compiler) isUnion(q int32) bool {
	switch c.g.programs[q].source.Rewrite.(type) {
	case *schema.Intersection, *schema.Exclusion:
		return false
	}
	return true
}

// included returns programs whose subjects are all allowed by p. These are p itself and the programs that it
// reaches through unions. The result has at most MaxIncluded elements, and may be incomplete.
func (c *compiler) included(p int32) []int32 {
	if found := c.inclusion[p]; found != nil {
		return found
	}
	found := []int32{p}
	for i := 0; i < len(found) && c.visits < c.g.thresholds.MaxVisits; i++ {
		if q := found[i]; c.isUnion(q) {
			c.addRefs(q, c.g.programs[q].source.Rewrite, &found)
		}
	}
	c.inclusion[p] = found
	return found
}

// addRefs appends to *found the programs that e references directly or within unions. e is an expression in
// program p.
func (c *compiler) addRefs(p int32, e schema.Expr, found *[]int32) {
	c.visits++
	c.pacer.Step(1)
	switch e := e.(type) {
	case *schema.Ref:
		q, err := c.relation(p, e.Name)
		if err == nil && len(*found) < c.g.thresholds.MaxIncluded && !slices.Contains(*found, q) {
			*found = append(*found, q)
		}
	case *schema.Union:
		for _, child := range e.Children {
			c.addRefs(p, child, found)
		}
	}
}

// union returns a rewrite for the union of the terms. It drops duplicates and redundant arrows, and
// overwrites the slice in doing so.
func (c *compiler) union(terms []int32) int32 {
	c.unions++
	c.termOf = append(c.termOf, make([]int32, len(c.g.rewrites)-len(c.termOf))...)

	kept := terms[:0]
	arrows := 0
	for _, i := range terms {
		if c.termOf[i] == c.unions {
			continue
		}
		c.termOf[i] = c.unions
		kept = append(kept, i)
		if c.g.rewrites[i].op == opArrow {
			arrows++
		}
	}

	if arrows > 1 {
		kept = c.withoutCovered(kept, arrows)
	}

	switch len(kept) {
	case 0:
		return c.share(rewrite{op: opNil}, 0)
	case 1:
		return kept[0]
	}
	return c.group(opUnion, kept)
}

// withoutCovered removes redundant arrows from the terms of a union. For example, parent->view makes
// parent->edit redundant if view includes edit. The last argument is the number of terms that are arrows.
func (c *compiler) withoutCovered(terms []int32, arrows int) []int32 {
	for i := 0; i < len(terms); {
		r := c.g.rewrites[terms[i]]
		if r.op == opArrow && int(r.to-r.from)*arrows*arrows <= c.g.thresholds.MaxCoverSteps && c.isCovered(terms[i], terms) {
			terms = slices.Delete(terms, i, i+1)
		} else {
			i++
		}
	}
	return terms
}

// isCovered reports whether another arrow among the terms allows everything that the arrow i allows.
func (c *compiler) isCovered(i int32, terms []int32) bool {
	g := c.g
	return slices.ContainsFunc(terms, func(j int32) bool {
		return j != i && g.rewrites[j].op == opArrow && c.covers(g.rewrites[j].span, g.rewrites[i].span)
	})
}

// covers reports whether the wide arrow allows every subject that the narrow arrow allows. Each arrow is
// given as a range of Graph.hops.
func (c *compiler) covers(wide, narrow span) bool {
	c.pacer.Step(1 + int(wide.to-wide.from))
	w, n := c.g.hops[wide.from:wide.to], c.g.hops[narrow.from:narrow.to]
	if len(w) != len(n) {
		return false
	}
	for i := range w {
		if w[i].shape != n[i].shape {
			return false
		}
		if n[i].target >= 0 && (w[i].target < 0 || !slices.Contains(c.included(w[i].target), n[i].target)) {
			return false
		}
	}
	return true
}
