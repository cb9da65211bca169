package schema

import (
	"maps"
	"slices"
	"strings"
)

// maxTypeSteps is the maximum number of steps for computing the types that
// permissions reach.
const maxTypeSteps = 1 << 22

// expectedNames checks the types in a permission's annotation. Without "use
// typechecking" they are ignored, as in SpiceDB.
func (v *validator) expectedNames(rel *relationInfo) {
	if !v.flags["typechecking"] {
		return
	}
	seen := map[string]bool{}
	for _, t := range rel.Expected {
		if v.defs[t.Name] == nil {
			v.report(ErrorAt(t.Pos, t.Name, "unknown type"), keysOf(v.defs))
		} else if seen[t.Name] {
			v.report(ErrorAt(t.Pos, t.Name, "duplicate type"), nil)
		}
		seen[t.Name] = true
	}
}

// expectedTypes reports permissions that reach types which their annotation omits.
// As in SpiceDB ("Typechecking" in its schema reference), every operand counts,
// including those of intersections and on the right side of "-", and only final
// subjects count: for group#member the types of the members. SpiceDB does not
// specify "self"; here it counts as the type of the definition.
func (v *validator) expectedTypes() {
	annotated := func(rel *relationInfo) bool { return rel.Expected != nil }
	if !v.flags["typechecking"] || !slices.ContainsFunc(v.rels, annotated) {
		return
	}
	if v.reached = v.reachedTypes(); v.reached == nil {
		v.report(ErrorAt(v.schema.Uses[0].Pos, "typechecking", "this schema has too many types to check annotations"), nil)
		return
	}
	for _, rel := range v.rels {
		if !annotated(rel) {
			continue
		}
		var missing []string
		for _, t := range v.reached[rel.component] {
			if !rel.expects(t) {
				missing = append(missing, t)
			}
		}
		if len(missing) > 0 {
			v.report(v.missingTypesError(rel, missing), nil)
		}
	}
}

func (rel *relationInfo) expects(typ string) bool {
	return slices.ContainsFunc(rel.Expected, func(t TypeName) bool { return t.Name == typ })
}

// missingTypesError returns the error for types that an annotation omits, with the path to
// the first of them.
func (v *validator) missingTypesError(rel *relationInfo, missing []string) *Error {
	var names []string
	for _, t := range rel.Expected {
		names = append(names, t.Name)
	}
	way := ""
	for _, e := range operands(rel.Rewrite) {
		if slices.Contains(v.typesOf(rel, e), missing[0]) {
			way = " through " + PrintExpr(e)
			break
		}
	}
	err := ErrorAt(rel.Pos, rel.Name, "in %s: the expression leads to %s%s, but the annotation says %s",
		rel.of.def.Name, nameList(missing), way, nameList(names))
	err.Hint = "add " + nameList(missing) + " to the annotation, or narrow the expression"
	return err
}

// operands returns the leaves of e in source order.
func operands(e Expr) []Expr {
	children := Children(e)
	if e != nil && children == nil {
		return []Expr{e}
	}
	var out []Expr
	for _, c := range children {
		out = append(out, operands(c)...)
	}
	return out
}

// typesOf returns the types that an operand of rel reaches.
func (v *validator) typesOf(rel *relationInfo, e Expr) []string {
	switch e := e.(type) {
	case *Ref:
		return v.reached[rel.of.rels[e.Name].component]
	case *Arrow:
		return v.reached[v.arrowTargets(rel.of.rels[e.Tupleset], e.Target).component]
	case *Self:
		return []string{rel.of.def.Name}
	}
	return nil
}

// reachedTypes returns the sorted types that each strongly connected component
// reaches, or nil if the limit is exceeded. All nodes of a component reach the same
// types.
func (v *validator) reachedTypes() [][]string {
	loops := 0
	for _, rel := range v.rels {
		loops = max(loops, rel.component)
	}
	own, edges := make([][]string, loops+1), make([][]edge, loops+1)
	for _, rel := range v.rels {
		own[rel.component] = append(own[rel.component], rel.endTypes()...)
		edges[rel.component] = append(edges[rel.component], rel.edges...)
	}
	for _, a := range v.arrows {
		if a.component > 0 {
			edges[a.component] = append(edges[a.component], a.edges...)
		}
	}
	// A component has a higher number than the ones that it depends on.
	reached := make([][]string, loops+1)
	for loop, steps := 1, 0; loop <= loops; loop++ {
		set, seen := map[string]bool{}, map[int]bool{loop: true}
		for _, t := range own[loop] {
			set[t] = true
		}
		for _, e := range edges[loop] {
			if seen[e.to.component] {
				continue
			}
			seen[e.to.component] = true
			for _, t := range reached[e.to.component] {
				set[t] = true
			}
			if steps += len(reached[e.to.component]); steps > maxTypeSteps {
				return nil
			}
		}
		reached[loop] = slices.Sorted(maps.Keys(set))
	}
	return reached
}

// endTypes returns the types of the direct plain subjects of rel.
func (rel *relationInfo) endTypes() []string {
	var types []string
	for _, t := range rel.Types {
		if t.Relation == "" {
			types = append(types, t.Type)
		}
	}
	for _, e := range operands(rel.Rewrite) {
		if _, ok := e.(*Self); ok {
			types = append(types, rel.of.def.Name)
		}
	}
	return types
}

// nameList formats up to ten names as "a", "a and b" or "a, b and c".
func nameList(names []string) string {
	const maxLen = 10
	if len(names) > maxLen {
		names = append(slices.Clone(names[:maxLen]), "others")
	}
	if n := len(names); n > 1 {
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	}
	return strings.Join(names, "")
}
