package schema

import (
	"maps"
	"slices"
	"strings"
)

// maxTypeSteps limits the work of inferring the subject types of all permissions.
const maxTypeSteps = 1 << 22

// checkExpectedNames checks the types in a permission's annotation. Without "use
// typechecking" they are ignored, as in SpiceDB.
func (v *validator) checkExpectedNames(rel *relationInfo) {
	if !v.flags["typechecking"] {
		return
	}
	seen := map[string]bool{}
	for _, t := range rel.TypeAnnotation {
		if v.defs[t.Name] == nil {
			v.report(ErrorAt(t.Pos, t.Name, "unknown type"), keysOf(v.defs))
		} else if seen[t.Name] {
			v.report(ErrorAt(t.Pos, t.Name, "duplicate type"), nil)
		}
		seen[t.Name] = true
	}
}

// checkExpectedTypes reports permissions whose type annotation is missing a subject type. It follows the
// rules under "Typechecking" in SpiceDB's schema reference:
//
//   - Every operand counts, even in an intersection or on the right side of "-".
//   - A userset such as group#member counts as the types of its members.
//
// SpiceDB does not specify "self". Here it counts as the enclosing type.
func (v *validator) checkExpectedTypes() {
	annotated := func(rel *relationInfo) bool { return rel.TypeAnnotation != nil }
	if !v.flags["typechecking"] || !slices.ContainsFunc(v.rels, annotated) {
		return
	}
	v.reached = v.reachedTypes()
	if v.reached == nil {
		v.report(ErrorAt(v.schema.Uses[0].Pos, "typechecking", "this schema has too many types to check annotations"), nil)
		return
	}
	for _, rel := range v.rels {
		if !annotated(rel) {
			continue
		}
		var missing []string
		for _, t := range v.reached[rel.component] {
			v.pacer.Step(1 + len(rel.TypeAnnotation)/16)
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
	return slices.ContainsFunc(rel.TypeAnnotation, func(t TypeName) bool { return t.Name == typ })
}

// missingTypesError returns the error for an annotation that is missing some types. The error names the
// operand that contributes the first missing type.
func (v *validator) missingTypesError(rel *relationInfo, missing []string) *Error {
	var names []string
	for _, t := range rel.TypeAnnotation {
		names = append(names, t.Name)
	}
	through := ""
	for _, e := range operands(rel.Rewrite) {
		if slices.Contains(v.typesOf(rel, e), missing[0]) {
			through = " through " + PrintExpr(e)
			break
		}
	}
	err := ErrorAt(rel.Pos, rel.Name, "in %s: the expression leads to %s%s, but the annotation says %s",
		rel.owner.def.Name, nameList(missing), through, nameList(names))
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
		return v.reached[rel.owner.rels[e.Name].component]
	case *Arrow:
		return v.reached[v.arrowTargets(rel.owner.rels[e.Tupleset], e.Target).component]
	case *Self:
		return []string{rel.owner.def.Name}
	}
	return nil
}

// reachedTypes returns the sorted subject types that each strongly connected component can grant. It returns
// nil if the computation takes more than maxTypeSteps.
func (v *validator) reachedTypes() [][]string {
	components := 0
	for _, rel := range v.rels {
		components = max(components, rel.component)
	}

	direct := make([][]string, components+1)
	edges := make([][]edge, components+1)
	for _, rel := range v.rels {
		direct[rel.component] = append(direct[rel.component], rel.endTypes()...)
		edges[rel.component] = append(edges[rel.component], rel.edges...)
	}
	for _, a := range v.arrows {
		if a.component > 0 {
			edges[a.component] = append(edges[a.component], a.edges...)
		}
	}

	// Components are numbered in dependency order, so one pass is enough.
	reached := make([][]string, components+1)
	steps := 0
	for c := 1; c <= components; c++ {
		v.pacer.Step(1 + len(direct[c]) + len(edges[c]))
		set := map[string]bool{}
		seen := map[int]bool{c: true}
		for _, t := range direct[c] {
			set[t] = true
		}

		for _, e := range edges[c] {
			if seen[e.to.component] {
				continue
			}
			seen[e.to.component] = true
			for _, t := range reached[e.to.component] {
				set[t] = true
			}
			v.pacer.Step(1 + len(reached[e.to.component]))
			steps += len(reached[e.to.component])
			if steps > maxTypeSteps {
				return nil
			}
		}
		reached[c] = slices.Sorted(maps.Keys(set))
	}
	return reached
}

// endTypes returns the subject types that rel grants directly. These are the types of its plain subjects, and
// its own type if it uses "self".
func (rel *relationInfo) endTypes() []string {
	var types []string
	for _, t := range rel.Types {
		if t.Relation == "" {
			types = append(types, t.Type)
		}
	}
	for _, e := range operands(rel.Rewrite) {
		if _, ok := e.(*Self); ok {
			types = append(types, rel.owner.def.Name)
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
