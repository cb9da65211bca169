package schema

import (
	"fmt"
	"slices"
	"strings"
)

// An operandDiff describes in words how the operands of an expression's outermost operator have changed.
//
// People approve schema changes based on this text, so it must not overstate. It says who gains or loses
// access only if the changed operand shares no relation with the other operands. Otherwise it only names the
// edit. For example, removing owner from "view = owner + edit" revokes nothing if edit includes owner.
// Likewise, changing the ban "a & b" to "(a + c) & b" lets nobody in.
type operandDiff struct {
	*differ
	typ              string
	oldExpr, newExpr Expr
}

// An operandRole holds the wording that describes the operands of one operator. The %s in each format is
// replaced by the result of describeSubjects.
type operandRole struct {
	noun, separator, addedFormat, removedFormat string
}

var (
	asAlternative = operandRole{"alternative", " + ", "a subject that %s gains it", "it is no longer enough that a subject %s"}
	asRequirement = operandRole{"requirement", " & ", "a subject keeps it only if it also %s", "it is no longer required that a subject %s"}
	asExclusion   = operandRole{"exclusion", " + ", "a subject that %s loses it", "a subject that %s is no longer excluded"}
)

// describe returns the sentences for the two expressions, or nil if their structures are too different.
func (d *operandDiff) describe() []string {
	oldBase, oldMinus := splitExclusions(d.oldExpr)
	newBase, newMinus := splitExclusions(d.newExpr)
	if _, isNil := newBase.(*Nil); isNil {
		return []string{"no subject has it any more"}
	}
	if _, isNil := oldBase.(*Nil); isNil {
		return formatExprs(d.new.defs[d.typ], []Expr{d.newExpr}, "a subject that %s gains it; before, no subject had it")
	}
	if PrintExpr(oldBase) == PrintExpr(newBase) {
		return d.describeOperands(oldMinus, newMinus, asExclusion)
	}
	if removed, added, _ := diffExprs(oldMinus, newMinus); len(removed)+len(added) > 0 {
		return nil
	}
	if _, _, kept := diffExprs(conjuncts(oldBase), conjuncts(newBase)); kept > 0 {
		return d.describeOperands(conjuncts(oldBase), conjuncts(newBase), asRequirement)
	}
	if _, _, kept := diffExprs(alternatives(oldBase), alternatives(newBase)); kept > 0 {
		role := asAlternative
		if len(newMinus) > 0 {
			role.addedFormat += " unless it is excluded"
		}
		return d.describeOperands(alternatives(oldBase), alternatives(newBase), role)
	}
	return nil
}

// describeOperands describes the difference between the old and the new operands of one operator.
func (d *operandDiff) describeOperands(old, new []Expr, role operandRole) []string {
	removed, added, _ := diffExprs(old, new)
	if d.areIndependent(removed, d.newExpr) && d.areIndependent(added, d.oldExpr) {
		return slices.Concat(formatExprs(d.new.defs[d.typ], added, role.addedFormat), formatExprs(d.old.defs[d.typ], removed, role.removedFormat))
	}
	switch {
	case len(added) == 0:
		return []string{fmt.Sprintf("the %s %s is removed", role.noun, role.quote(removed))}
	case len(removed) == 0:
		return []string{fmt.Sprintf("the %s %s is added", role.noun, role.quote(added))}
	}
	return []string{fmt.Sprintf("the %s %s becomes %s", role.noun, role.quote(removed), role.quote(added))}
}

// quote returns the operands as one expression in quotation marks.
func (r operandRole) quote(operands []Expr) string {
	texts := make([]string, len(operands))
	for i, e := range operands {
		texts[i] = PrintExpr(e)
		if len(operands) > 1 && operator(e) != "" {
			texts[i] = "(" + texts[i] + ")"
		}
	}
	return `"` + truncated(strings.Join(texts, r.separator)) + `"`
}

// areIndependent reports whether the expressions in the list provably have no relation or permission in
// common with b. It considers only names on the same object.
func (d *operandDiff) areIndependent(a []Expr, b Expr) bool {
	if len(a) == 0 {
		return true
	}
	inA, inB := d.namesIn(a), d.namesIn([]Expr{b})
	for name := range inA {
		if inB[name] {
			return false
		}
	}
	return inA != nil && inB != nil
}

// maxNamedParts limits how many expression nodes one call to namesIn visits.
const maxNamedParts = 2000

// namesIn returns the relations and permissions that the expressions use on the same object. It follows
// references to permissions in both schemas.
//
// It returns nil if there are too many names. It also returns nil if it finds the operand "nil", which may
// cancel the effect of other operands.
func (d *operandDiff) namesIn(exprs []Expr) map[string]bool {
	names := map[string]bool{}
	queue := slices.Clone(exprs)
	for i := 0; i < len(queue); i++ {
		if len(queue) > maxNamedParts {
			return nil
		}
		switch e := queue[i].(type) {
		case *Ref:
			for _, s := range []*side{d.old, d.new} {
				if r := s.relation(member{d.typ, e.Name}); r != nil && !names[e.Name] {
					queue = append(queue, r.Rewrite)
				}
			}
			names[e.Name] = true
		case *Arrow:
			names[e.Tupleset] = true
		case *Nil:
			return nil
		case *Self, *This:
			names[PrintExpr(e)] = true
		default:
			queue = append(queue, Children(e)...)
		}
	}
	return names
}

// splitExclusions splits an exclusion into its base and the subtracted operands. For example, "w - x - (y +
// z)" has the base w and subtracts x, y and z. If e is not an exclusion, it returns e and nil.
func splitExclusions(e Expr) (base Expr, minus []Expr) {
	for {
		x, isExclusion := e.(*Exclusion)
		if !isExclusion {
			return e, minus
		}
		e, minus = x.Base, append(minus, alternatives(x.Subtract)...)
	}
}
