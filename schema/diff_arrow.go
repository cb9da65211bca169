package schema

import (
	"maps"
	"slices"
)

const (
	// maxInlinedTargets limits the permissions that are inlined for one arrow. It also stops the inlining of
	// recursive permissions.
	maxInlinedTargets = 32
	// maxInlineSteps limits the total number of subject types that are visited for all arrows of one schema.
	maxInlineSteps = 1 << 20
)

// An arrowInliner lets Diff recognize that a chain of arrows is equivalent to hand-written helper
// permissions. If an arrow's target exists in only one of the two schemas, the inliner replaces the target
// with its definition.
//
// For example, suppose that only the old schema has "view = org->view" in the type project. The old arrow
// project->view is then compared as project->org->view.
type arrowInliner struct {
	side, other *side
	// inlined caches the results of the inline method. The keys come from arrowMember.
	inlined map[member][]*Arrow
	// isInOther holds the arrows of the other schema. The keys come from arrowMember.
	isInOther map[member]bool
	// These are the remaining budgets. targetsLeft is reset to maxInlinedTargets for each arrow, and
	// stepsLeft starts at maxInlineSteps for the whole schema.
	targetsLeft, stepsLeft int
}

func newArrowInliner(own, other *side) *arrowInliner {
	in := &arrowInliner{side: own, other: other, inlined: map[member][]*Arrow{}, isInOther: map[member]bool{}, stepsLeft: maxInlineSteps}
	for _, d := range other.schema.Definitions {
		for _, r := range d.Relations {
			for _, e := range operands(r.Rewrite) {
				if a, isArrow := e.(*Arrow); isArrow {
					in.isInOther[arrowMember(d.Name, a)] = true
				}
			}
		}
	}
	return in
}

// inline expands an arrow into an equivalent union of arrows. If the arrow appears in both schemas, it is
// returned unchanged, because differ.arrow analyzes that case more precisely.
func (in *arrowInliner) inline(typ string, a *Arrow) []*Arrow {
	key := arrowMember(typ, a)
	if a.All || in.isInOther[key] {
		return []*Arrow{a}
	}
	if in.inlined[key] == nil {
		in.targetsLeft = maxInlinedTargets
		in.inlined[key] = in.appendInlined(nil, typ, a.Names())
		if in.targetsLeft < 0 {
			in.inlined[key] = []*Arrow{a}
		}
	}
	return in.inlined[key]
}

// appendInlined inlines the arrow names[0]->names[1]->..., starting from the given type. It appends the
// results to the slice and returns the extended slice.
func (in *arrowInliner) appendInlined(arrows []*Arrow, typ string, names []string) []*Arrow {
	in.targetsLeft--
	if in.targetsLeft < 0 {
		return arrows
	}
	path, target := names[:len(names)-1], names[len(names)-1]
	tails := in.operandsOf(in.typesAfter(typ, path), target)
	if tails == nil {
		return append(arrows, NewArrow(names...))
	}
	for _, tail := range tails {
		arrows = in.appendInlined(arrows, typ, slices.Concat(path, tail))
	}
	return arrows
}

// typesAfter returns the types that are reached by following the relations in path, starting from typ. It
// returns nil once maxInlineSteps is exceeded.
func (in *arrowInliner) typesAfter(typ string, path []string) []string {
	types := []string{typ}
	for _, name := range path {
		next := map[string]bool{}
		for _, from := range types {
			tupleset := in.side.rels[from][name]
			if tupleset == nil {
				continue
			}
			in.stepsLeft -= 1 + len(tupleset.Types)
			if in.stepsLeft < 0 {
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

// operandsOf returns the operands that can replace an arrow's target, each as a path of names. The
// replacement must be the same for all the given types. If there is no such replacement, it returns nil.
func (in *arrowInliner) operandsOf(types []string, target string) (tails [][]string) {
	var lacking []string
	for _, typ := range types {
		r := in.side.rels[typ][target]
		if r == nil {
			lacking = append(lacking, typ)
			continue
		}
		own := unionOfPaths(r)
		if own == nil || in.other.rels[typ][target] != nil || (tails != nil && !slices.EqualFunc(own, tails, slices.Equal)) {
			return nil
		}
		tails = own
	}
	for _, typ := range lacking {
		// This type lacks the target, so the arrow grants nothing through it. The replacement arrows must not
		// grant anything either.
		if slices.ContainsFunc(tails, func(tail []string) bool { return in.side.rels[typ][tail[0]] != nil }) {
			return nil
		}
	}
	return tails
}

// unionOfPaths returns the operands of r, each as a path of names. The permission r must be a small union of
// references and arrows; otherwise the result is nil. Only unions can be inlined, because x->(y + z) equals
// x->y + x->z, but other operators do not distribute that way.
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
