package graph

import (
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/schema"
)

// definition appends the terms of the union that p is. Within a union (inUnion), it skips
// programs that the union already contains: a duplicate changes nothing, and neither does a
// program that contains itself only through unions.
func (c *compiler) definition(terms []int32, p int32, inUnion bool) ([]int32, error) {
	if r := c.g.programs[p].source; r.Rewrite != nil {
		return c.flatten(terms, p, r.Rewrite, inUnion)
	}
	return c.direct(terms, p), nil
}

// storedTerms are the terms for the tuples of a program and for its own usersets: the number
// of the rewrite plus one, 0 = none.
type storedTerms struct {
	done                   bool
	probe, members, member int32
}

// direct appends the terms for the tuples of p.
func (c *compiler) direct(terms []int32, p int32) []int32 {
	t := c.storedOf(p)
	c.visits += len(c.g.shapesOf(p)) // later passes visit them for each use
	if t.probe > 0 {
		terms = append(terms, t.probe-1)
	}
	if t.members > 0 {
		terms = append(terms, t.members-1)
	}
	return terms
}

func (c *compiler) storedOf(p int32) *storedTerms {
	g, t := c.g, &c.stored[p]
	if t.done {
		return t
	}
	t.done = true
	all := g.programs[p].shapes
	middle := all.from
	for middle < all.to && g.shapes[middle].form != userset {
		middle++
	}
	if all.from < middle {
		t.probe = c.add(rewrite{opProbe, span{all.from, middle}}) + 1
	}
	if middle < all.to {
		t.members = c.add(rewrite{opMembers, span{middle, all.to}}) + 1
	}
	t.member = c.add(rewrite{opMember, span{p, 0}}) + 1
	return t
}

// flatten appends the terms of the union that expression e of p is. In an intersection or
// exclusion (inUnion is false), it inlines only stored relations, so that recursion always
// passes through a call.
func (c *compiler) flatten(terms []int32, p int32, e schema.Expr, inUnion bool) ([]int32, error) {
	var i int32
	var err error
	c.visits++
	switch e := e.(type) {
	case *schema.Ref:
		return c.inline(terms, p, e, inUnion)
	case *schema.This:
		return c.direct(terms, p), nil
	case *schema.Union:
		for _, child := range e.Children {
			if terms, err = c.flatten(terms, p, child, inUnion); err != nil {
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

// inline replaces a reference to a union by its terms. A reference to another program becomes
// a call, whose result is shared.
func (c *compiler) inline(terms []int32, p int32, e *schema.Ref, inUnion bool) ([]int32, error) {
	q, err := c.relation(p, e.Name)
	if err != nil || inUnion && c.inlined[q] == c.round {
		return terms, err
	}
	stored, isSpent := c.g.programs[q].source.Rewrite == nil, c.visits >= maxVisits
	full := isSpent || c.inlines >= maxInlined || len(c.g.children)+len(terms) >= maxTerms
	if !stored && (!inUnion || !c.isUnion(q) || full) || isSpent && len(c.g.shapesOf(q)) > maxInlined {
		return append(terms, c.share(rewrite{opCall, span{q, 0}}, 0)), nil
	}
	if inUnion {
		c.inlined[q] = c.round
		c.inlines++
	}
	if terms, err = c.definition(terms, q, inUnion); err != nil {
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

// included returns the programs that p includes only through unions, and p itself: p allows
// every subject that one of them allows. It may leave some out, and returns at most maxIncluded.
func (c *compiler) included(p int32) []int32 {
	if found := c.inclusion[p]; found != nil {
		return found
	}
	found := []int32{p}
	for i := 0; i < len(found) && c.visits < maxVisits; i++ {
		if q := found[i]; c.isUnion(q) {
			c.addRefs(q, c.g.programs[q].source.Rewrite, &found)
		}
	}
	c.inclusion[p] = found
	return found
}

func (c *compiler) addRefs(p int32, e schema.Expr, found *[]int32) {
	c.visits++
	switch e := e.(type) {
	case *schema.Ref:
		q, err := c.relation(p, e.Name)
		if err == nil && len(*found) < maxIncluded && !slices.Contains(*found, q) {
			*found = append(*found, q)
		}
	case *schema.Union:
		for _, child := range e.Children {
			c.addRefs(p, child, found)
		}
	}
}

// union makes one rewrite of the terms, without those that others cover. It modifies the
// slice.
func (c *compiler) union(terms []int32) int32 {
	c.unions++
	c.termOf = append(c.termOf, make([]int32, len(c.g.rewrites)-len(c.termOf))...)
	kept, arrows := terms[:0], 0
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

// withoutCovered removes arrows that another arrow over the same tupleset includes:
// parent->view includes parent->edit if view includes edit. The terms contain that many
// arrows.
func (c *compiler) withoutCovered(terms []int32, arrows int) []int32 {
	for i := 0; i < len(terms); {
		r := c.g.rewrites[terms[i]]
		if r.op == opArrow && int(r.to-r.from)*arrows*arrows <= maxCoverSteps && c.isCovered(terms[i], terms) {
			terms = slices.Delete(terms, i, i+1)
		} else {
			i++
		}
	}
	return terms
}

func (c *compiler) isCovered(i int32, terms []int32) bool {
	g := c.g
	return slices.ContainsFunc(terms, func(j int32) bool {
		return j != i && g.rewrites[j].op == opArrow && c.covers(g.rewrites[j].span, g.rewrites[i].span)
	})
}

func (c *compiler) covers(wide, narrow span) bool {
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
