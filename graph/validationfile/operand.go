package validationfile

import (
	"cmp"
	"slices"

	"github.com/pemba-authz/pemba/schema"
)

// An operand is a name, an arrow, "self" or "_this" in the expression of a permission.
type operand struct {
	// typ is the type that defines the permission. If the permission belongs to a partial that several types
	// include, it is the first of them.
	typ      string
	relation *schema.Relation
	expr     schema.Expr
	// operator is the preceding operator plus a space, such as "- ". It is empty for a first operand.
	operator string
}

// String returns the operand as it was written, such as "- banned".
func (o operand) String() string { return o.operator + schema.PrintExpr(o.expr) }

// operandsOf returns the operands of all permissions of s, in the order of the text.
func operandsOf(s *schema.Schema) (operands []operand) {
	isListed := map[*schema.Relation]bool{}
	for _, d := range s.Definitions {
		for _, r := range d.Relations {
			if r.Rewrite != nil && !isListed[r] {
				isListed[r] = true
				operands = appendOperands(operands, operand{typ: d.Name, relation: r, expr: r.Rewrite})
			}
		}
	}
	slices.SortStableFunc(operands, func(a, b operand) int { return cmp.Compare(a.expr.Position().Line, b.expr.Position().Line) })
	return operands
}

// appendOperands appends the operands within part.expr.
func appendOperands(operands []operand, part operand) []operand {
	operator := ""
	switch part.expr.(type) {
	case *schema.Nil:
		return operands
	case *schema.Union:
		operator = "+ "
	case *schema.Intersection:
		operator = "& "
	case *schema.Exclusion:
		operator = "- "
	default:
		return append(operands, part)
	}

	part.operator = ""
	for _, child := range schema.Children(part.expr) {
		part.expr = child
		operands = appendOperands(operands, part)
		part.operator = operator
	}
	return operands
}

// removeFrom returns a copy of s without the operand. The copy shares all unchanged parts with s.
func (o operand) removeFrom(s *schema.Schema) *schema.Schema {
	changed := *o.relation
	changed.Rewrite = o.removeFromExpr(o.relation.Rewrite)
	if _, isThis := o.expr.(*schema.This); isThis {
		// The expression of a relation must contain "_this", so keep it as "_this & nil", which grants
		// nobody.
		unused := &schema.Intersection{Children: []schema.Expr{o.expr, &schema.Nil{}}}
		changed.Rewrite = &schema.Union{Children: []schema.Expr{changed.Rewrite, unused}}
	}
	variant := &schema.Schema{Uses: s.Uses, Caveats: s.Caveats, Definitions: slices.Clone(s.Definitions)}
	for i, d := range s.Definitions {
		if at := slices.Index(d.Relations, o.relation); at >= 0 {
			relations := slices.Clone(d.Relations)
			relations[at] = &changed
			variant.Definitions[i] = &schema.Definition{Name: d.Name, Relations: relations}
		}
	}
	return variant
}

// removeFromExpr returns e without the operand. In an intersection, the operand is dropped. Elsewhere it is
// replaced by nil, which has no effect in a union or on the right side of an exclusion.
func (o operand) removeFromExpr(e schema.Expr) schema.Expr {
	if e == o.expr {
		return &schema.Nil{}
	}

	var children []schema.Expr
	_, isIntersection := e.(*schema.Intersection)
	for _, child := range schema.Children(e) {
		if child != o.expr || !isIntersection {
			children = append(children, o.removeFromExpr(child))
		}
	}

	switch e.(type) {
	case *schema.Union:
		return &schema.Union{Children: children}
	case *schema.Exclusion:
		return &schema.Exclusion{Base: children[0], Subtract: children[1]}
	case *schema.Intersection:
		if len(children) == 1 {
			return children[0]
		}
		return &schema.Intersection{Children: children}
	}
	return e
}
