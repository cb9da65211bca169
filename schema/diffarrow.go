package schema

import (
	"maps"
	"slices"
)

const (
	// maxInlinedTargets limits the permissions that are looked into for one arrow. It also ends recursion.
	maxInlinedTargets = 32
	// maxInlineSteps limits the subject types that are looked at for all arrows of one schema.
	maxInlineSteps = 1 << 20
)

// An arrowInliner replaces arrows to permissions that only its side has by arrows to their operands. If the
// project's "belong = organization->belong" is removed, project->belong becomes project->organization->belong.
// So a chain and its helpers have the same normal form.
type arrowInliner struct {
	side, other *side
	// inlined holds the results of inline, by the arrow's vertex.
	inlined map[member][]*Arrow
	// isInOther holds the vertices of the other side's arrows.
	isInOther map[member]bool
	// targetsLeft is reset for each arrow, and stepsLeft is not.
	targetsLeft, stepsLeft int
}

func newArrowInliner(own, other *side) *arrowInliner {
	x := &arrowInliner{side: own, other: other, inlined: map[member][]*Arrow{}, isInOther: map[member]bool{}, stepsLeft: maxInlineSteps}
	for _, d := range other.schema.Definitions {
		for _, r := range d.Relations {
			for _, e := range operands(r.Rewrite) {
				if a, isArrow := e.(*Arrow); isArrow {
					x.isInOther[arrowMember(d.Name, a)] = true
				}
			}
		}
	}
	return x
}

// inline returns arrows whose union means the same as a, which is an arrow of the type typ. An arrow that both
// schemas have stays as it is, because differ.arrow says more precisely how it changes.
func (x *arrowInliner) inline(typ string, a *Arrow) []*Arrow {
	key := arrowMember(typ, a)
	if a.All || x.isInOther[key] {
		return []*Arrow{a}
	}
	if x.inlined[key] == nil {
		x.targetsLeft = maxInlinedTargets
		x.inlined[key] = x.appendInlined(nil, typ, a.Names())
		if x.targetsLeft < 0 {
			x.inlined[key] = []*Arrow{a}
		}
	}
	return x.inlined[key]
}

// appendInlined appends the arrows that replace the arrow with these names.
func (x *arrowInliner) appendInlined(arrows []*Arrow, typ string, names []string) []*Arrow {
	x.targetsLeft--
	if x.targetsLeft < 0 {
		return arrows
	}
	path, target := names[:len(names)-1], names[len(names)-1]
	tails := x.operandsOf(x.typesAfter(typ, path), target)
	if tails == nil {
		return append(arrows, NewArrow(names...))
	}
	for _, tail := range tails {
		arrows = x.appendInlined(arrows, typ, slices.Concat(path, tail))
	}
	return arrows
}

// typesAfter returns the types to which the relations of path lead from typ. It returns none beyond maxInlineSteps.
func (x *arrowInliner) typesAfter(typ string, path []string) []string {
	types := []string{typ}
	for _, name := range path {
		next := map[string]bool{}
		for _, from := range types {
			tupleset := x.side.rels[from][name]
			if tupleset == nil {
				continue
			}
			x.stepsLeft -= 1 + len(tupleset.Types)
			if x.stepsLeft < 0 {
				return nil
			}
			for _, t := range tupleset.Types {
				next[t.Type] = true
			}
		}
		types = slices.Sorted(maps.Keys(next))
	}
	return types
}

// operandsOf returns the names in each operand of the permission target, if these operands can replace it in all the
// types. Otherwise it returns nil.
func (x *arrowInliner) operandsOf(types []string, target string) (tails [][]string) {
	var lacking []string
	for _, typ := range types {
		r := x.side.rels[typ][target]
		if r == nil {
			lacking = append(lacking, typ)
			continue
		}
		own := unionOfPaths(r)
		if own == nil || x.other.rels[typ][target] != nil || tails != nil && !slices.EqualFunc(own, tails, slices.Equal) {
			return nil
		}
		tails = own
	}
	for _, typ := range lacking {
		// The arrow ends at such a type, so its replacements must end there, too.
		if slices.ContainsFunc(tails, func(tail []string) bool { return x.side.rels[typ][tail[0]] != nil }) {
			return nil
		}
	}
	return tails
}

// unionOfPaths returns the names in each operand of r, if r is a permission that only joins a few references and
// arrows with "+". Otherwise it returns nil. An arrow distributes over no other operator.
func unionOfPaths(r *Relation) (paths [][]string) {
	if !r.IsPermission() || len(alternatives(r.Rewrite)) > maxInlinedTargets {
		return nil
	}
	for _, e := range alternatives(r.Rewrite) {
		ref, isRef := e.(*Ref)
		a, isArrow := e.(*Arrow)
		switch {
		case isRef:
			paths = append(paths, []string{ref.Name})
		case isArrow && !a.All:
			paths = append(paths, a.Names())
		default:
			return nil
		}
	}
	return paths
}
