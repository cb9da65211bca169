package schema

import (
	"slices"
	"strings"
)

// maxIncluded limits how much a schema can grow when its partials are expanded. It counts relations, subject
// types and expression nodes.
const maxIncluded = 200_000

// maxPartialDepth limits how deeply partials can include each other.
const maxPartialDepth = 1000

// partialsTooDeep returns the error for a member that includes a partial beyond maxPartialDepth.
func partialsTooDeep(m Member) *Error {
	return ErrorAt(m.Spread.Pos, m.Spread.Partial, "partials have more than %d levels of nesting; include the inner ones directly", maxPartialDepth)
}

// expand fills in the Relations of all partials and definitions. It skips unknown partials and cycles,
// which Validate reports later.
func expand(s *Schema) *Error {
	x := &partialExpander{partials: map[string]*Partial{}, state: map[*Partial]int{}}
	for _, p := range s.Partials {
		if x.partials[p.Name] == nil {
			x.partials[p.Name] = p
		}
	}
	for _, p := range s.Partials {
		x.expandPartial(p)
	}
	for _, d := range s.Definitions {
		d.Relations = x.relations(d.Members)
		if !slices.ContainsFunc(d.Members, func(m Member) bool { return m.Spread != nil }) {
			d.Members = nil
		}
	}
	return x.err
}

// A partialExpander holds the state of one call of expand.
type partialExpander struct {
	partials map[string]*Partial
	state    map[*Partial]int // inExpansion, expanded, or zero if not visited yet
	// included is how much the schema has grown so far. The limit is maxIncluded.
	included int
	// depth is the number of partials that are currently being expanded.
	depth int
	err   *Error
}

// These are the states of a partial during a depth-first search.
const (
	inExpansion = 1
	expanded    = 2
)

// expandPartial fills in the Relations of p, unless that is done or in progress.
func (x *partialExpander) expandPartial(p *Partial) {
	if x.state[p] != 0 {
		return
	}
	x.state[p] = inExpansion
	x.depth++
	p.Relations = x.relations(p.Members)
	x.depth--
	if !slices.ContainsFunc(p.Members, func(m Member) bool { return m.Spread != nil }) {
		p.Members = nil
	}
	x.state[p] = expanded
}

// relations expands the partials in a list of members, and returns the resulting relations.
func (x *partialExpander) relations(members []Member) []*Relation {
	var relations []*Relation
	for _, m := range members {
		if m.Relation != nil {
			relations = append(relations, m.Relation)
			continue
		}

		p := x.partials[m.Spread.Partial]
		if p == nil {
			continue
		}
		if x.depth == maxPartialDepth {
			x.err = partialsTooDeep(m)
			return nil
		}
		x.expandPartial(p)
		if x.state[p] == inExpansion || x.err != nil {
			continue
		}

		for _, r := range p.Relations {
			x.included += r.size()
		}
		if x.included > maxIncluded {
			x.err = ErrorAt(m.Spread.Pos, m.Spread.Partial,
				"the partials up to this one are too large (more than %d relations, types and parts of expressions in total)", maxIncluded)
			return nil
		}
		relations = append(relations, p.Relations...)
	}
	return relations
}

// size returns how much r counts toward maxIncluded.
func (r *Relation) size() int {
	return 1 + len(r.Types) + len(r.TypeAnnotation) + exprSize(r.Rewrite)
}

func exprSize(e Expr) int {
	if e == nil {
		return 0
	}
	n := 1
	for _, c := range Children(e) {
		n += exprSize(c)
	}
	return n
}

// declarePartials collects the partials, and checks their names and every place that includes one.
func (v *validator) declarePartials() {
	for _, p := range v.schema.Partials {
		v.checkName(p.Name, p.Pos, "partial")
		if first := v.partials[p.Name]; first != nil {
			v.report(ErrorAt(p.Pos, p.Name, "there is already a partial with this name on line %d", first.Pos.Line), nil)
			continue
		}
		v.partials[p.Name] = p
	}
	for _, p := range v.schema.Partials {
		v.checkSpreads((*Definition)(p))
		v.checkDuplicates((*Definition)(p))
	}
	for _, d := range v.schema.Definitions {
		v.checkSpreads(d)
	}
	v.checkPartialCycles()
}

// checkSpreads checks that every "...name" in d names a partial.
func (v *validator) checkSpreads(d *Definition) {
	for _, m := range d.Members {
		if m.Spread == nil || len(v.errs) >= maxErrors {
			continue
		}
		name := m.Spread.Partial
		if p := v.partials[name]; p != nil {
			v.spread[p] = true
			continue
		}
		err := ErrorAt(m.Spread.Pos, name, "no such partial")
		switch {
		case slices.ContainsFunc(v.schema.Definitions, func(d *Definition) bool { return d.Name == name }):
			err.Hint = "this is a definition; only partials can be included"
		case slices.ContainsFunc(v.schema.Caveats, func(c *Caveat) bool { return c.Name == name }):
			err.Hint = "this is a caveat; only partials can be included"
		}
		v.report(err, keysOf(v.partials))
	}
}

// checkDuplicates reports names that are declared twice in d. A duplicate within a partial is reported once
// for the partial, and not again for each definition that includes it.
func (v *validator) checkDuplicates(d *Definition) {
	first := map[string]*Relation{}
	for _, m := range d.sourceMembers() {
		reported := false
		for _, r := range v.included(m) {
			v.pacer.Step(1)
			switch prev := first[r.Name]; {
			case prev == nil:
				first[r.Name] = r
			case v.duplicated[r] || reported:
				// This duplicate, or another one from the same partial, has been reported.
			case m.Spread == nil:
				v.report(ErrorAt(r.Pos, r.Name, "%s already has a relation or permission with this name on line %d", d.Name, prev.Pos.Line), nil)
				v.duplicated[r] = true
			default:
				v.report(ErrorAt(m.Spread.Pos, m.Spread.Partial, "includes %q from line %d, but %s already has a relation or permission with this name on line %d",
					r.Name, r.Pos.Line, d.Name, prev.Pos.Line), nil)
				v.duplicated[r] = true
				reported = true
			}
		}
	}
}

// included returns the relations that m expands to.
func (v *validator) included(m Member) []*Relation {
	if m.Relation != nil {
		return []*Relation{m.Relation}
	}
	if p := v.partials[m.Spread.Partial]; p != nil {
		return p.Relations
	}
	return nil
}

// checkPartialCycles reports each cycle of partials once.
func (v *validator) checkPartialCycles() {
	state := map[*Partial]int{}
	var path []string
	var visit func(p *Partial)
	visit = func(p *Partial) {
		state[p] = inExpansion
		path = append(path, p.Name)
		for _, m := range p.Members {
			if m.Spread == nil || len(v.errs) >= maxErrors {
				continue
			}
			next := v.partials[m.Spread.Partial]
			switch {
			case next == nil || state[next] == expanded:
				// The partial is unknown, or its cycles have been reported.
			case state[next] == inExpansion:
				cycle := append(slices.Clone(path[slices.Index(path, next.Name):]), next.Name)
				v.report(ErrorAt(m.Spread.Pos, next.Name, "cycle of partials: %s", shortCycle(cycle)), nil)
			case len(path) == maxPartialDepth:
				v.report(partialsTooDeep(m), nil)
			default:
				visit(next)
			}
		}
		path = path[:len(path)-1]
		state[p] = expanded
	}

	for _, p := range v.schema.Partials {
		if state[p] == 0 && v.partials[p.Name] == p {
			visit(p)
		}
	}
}

// shortCycle formats a cycle of names, and leaves out the middle of a long one.
func shortCycle(names []string) string {
	const maxLen = 8
	if n := len(names); n > maxLen {
		names = append(append(slices.Clone(names[:maxLen-2]), "..."), names[n-1])
	}
	return strings.Join(names, " -> ")
}
