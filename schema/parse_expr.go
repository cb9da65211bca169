package schema

import (
	"fmt"
	"slices"
	"strings"
)

// The operators, from the loosest to the tightest binding, are exclusion, intersection, union and arrow.
// Equal operators associate to the left:
//
//	a + b & c   means   (a + b) & c
//	a - b + c   means   a - (b + c)
//	a - b - c   means   (a - b) - c
//
// This follows SpiceDB. See "Union Precedence" in authzed.com/docs/spicedb/concepts/schema, and pull
// request 2786 and pkg/schemadsl/parser/tests/associativity in github.com/authzed/spicedb.

// exclusion parses a whole expression: intersections that are separated by "-".
func (p *parser) exclusion() Expr {
	e := p.intersection()
	for n := exclusionsInRow(e); p.is("-"); n++ {
		pos := p.tok.pos
		if n >= maxDepth {
			p.fail(ErrorAt(pos, "-", "more than %d exclusions in a row", maxDepth))
			break
		}
		p.advance()
		minus := p.intersection()
		// Grouped applies only to parentheses around a different operator, so clear it for nested exclusions.
		if x, same := e.(*Exclusion); same {
			x.Grouped = false
		}
		if x, same := minus.(*Exclusion); same {
			x.Grouped = false
		}
		e = &Exclusion{Base: e, Subtract: minus, Pos: pos}
	}
	if hint := foreignOperators[p.tok.text]; hint != "" && p.is(p.tok.text) {
		p.failWithHint(hint)
	}
	return e
}

// foreignOperators maps operators from other languages, such as "or", to a hint that shows pemba's syntax.
var foreignOperators = map[string]string{
	"or":   `write "a + b" for a union`,
	"|":    `write "a + b" for a union`,
	"and":  `write "a & b" for an intersection`,
	"but":  `write "a - b" for "a but not b"`,
	"from": `write "parent->view" for "view from parent"`,
}

// failWithHint fails at the current token, which is an operator of another language.
func (p *parser) failWithHint(hint string) {
	err := ErrorAt(p.tok.pos, p.tok.text, "the schema language has no such operator")
	err.Hint = hint
	p.fail(err)
}

// arrowHint suggests an arrow for an unknown name such as "parent.view". It returns "" unless the part before
// the dot is a relation of d.
func arrowHint(name string, d *Definition) string {
	tupleset, target, hasDot := strings.Cut(name, ".")
	if !hasDot || d.Relation(tupleset) == nil {
		return ""
	}
	return fmt.Sprintf("write %s to follow a relation", QuoteWord(tupleset+"->"+target))
}

// exclusionsInRow returns the length of the chain of exclusions in e, such as 2 for "a - b - c".
func exclusionsInRow(e Expr) int {
	n := 0
	for x, ok := e.(*Exclusion); ok; x, ok = x.Base.(*Exclusion) {
		n++
	}
	return n
}

// intersection parses unions that are separated by "&".
func (p *parser) intersection() Expr {
	first := p.union()
	pos := p.tok.pos
	if !p.is("&") {
		return first
	}
	children := slices.Clone(conjuncts(first))
	for p.accept("&") {
		if p.is("&") {
			p.failWithHint(foreignOperators["and"])
		}
		children = append(children, conjuncts(p.union())...)
	}
	return &Intersection{Children: children, Pos: pos}
}

// union parses operands that are separated by "+".
func (p *parser) union() Expr {
	first := p.operand()
	pos := p.tok.pos
	if !p.is("+") {
		return first
	}
	// Union is associative, so an operand that is itself a union contributes its own operands.
	children := slices.Clone(alternatives(first))
	for p.accept("+") {
		children = append(children, alternatives(p.operand())...)
	}
	return &Union{Children: children, Pos: pos}
}

// setGrouped records whether e was written in parentheses as an operand of another
// operator.
func setGrouped(e Expr, grouped bool) {
	switch e := e.(type) {
	case *Union:
		e.Grouped = grouped
	case *Intersection:
		e.Grouped = grouped
	case *Exclusion:
		e.Grouped = grouped
	}
}

// operand parses an expression in parentheses, a keyword such as nil, a name or an arrow.
func (p *parser) operand() Expr {
	pos := p.tok.pos
	switch {
	case p.is("("):
		p.depth++
		if p.depth > maxDepth {
			p.fail(ErrorAt(pos, "(", "parentheses have more than %d levels of nesting", maxDepth))
			return &Nil{}
		}
		p.advance()
		e := p.exclusion()
		p.expect(")")
		p.depth--
		p.rejectArrow()
		setGrouped(e, true)
		return e
	case p.accept("nil"):
		return &Nil{Pos: pos}
	case p.is("_this") && p.usesOpenFGA("this keyword"):
		p.advance()
		return &This{Pos: pos}
	case p.flags["self"] && p.accept("self"):
		return &Self{Pos: pos}
	}
	name, pos := p.name("a relation or permission")
	return p.arrow(name, pos)
}

// arrow parses what may follow a name: "->target", ".any(target)", ".all(target)", or a chain of arrows. If
// no arrow follows, it returns a reference to the name.
func (p *parser) arrow(name string, pos Pos) Expr {
	if !p.isArrow() {
		p.refersToSelf = p.refersToSelf || name == "self"
		return &Ref{Name: name, Pos: pos}
	}
	a := p.arrowStep()
	a.Tupleset = name
	a.Pos = pos
	for p.isArrow() {
		operator := p.tok
		next := p.arrowStep()
		switch {
		case a.All || next.All:
			p.fail(ErrorAt(operator.pos, operator.text, chainThroughAll))
		case !p.flags[flagChains] && !p.isInvariant:
			p.failWithoutFlag(operator, flagChains, "an arrow after an arrow needs")
		case len(a.ChainPos)+1 == maxChain:
			p.fail(ErrorAt(operator.pos, operator.text, "more than %d arrows in a row", maxChain))
		}
		a.Any = false
		a.Target += "->" + next.Target
		a.ChainPos = append(a.ChainPos, next.TargetPos)
	}
	return a
}

const chainThroughAll = "a chain of arrows cannot contain .all(); move the rest of the chain to a separate permission"

func (p *parser) isArrow() bool { return p.is("->") || p.is(".") }

// arrowStep parses an arrow without its left side.
func (p *parser) arrowStep() *Arrow {
	a := &Arrow{}
	if p.accept("->") {
		a.Target, a.TargetPos = p.name("a relation or permission")
		return a
	}
	p.expect(".")
	a.Any, a.All = p.is("any"), p.is("all")
	if !a.Any && !a.All {
		p.unexpected(`"any" or "all"`)
	}
	p.advance()
	p.expect("(")
	a.Target, a.TargetPos = p.name("a relation or permission")
	switch {
	case p.isArrow() && a.All:
		p.fail(ErrorAt(p.tok.pos, p.tok.text, chainThroughAll))
	case p.isArrow():
		p.fail(ErrorAt(p.tok.pos, p.tok.text, `write a chain of arrows as "a->b->c", without .any()`))
	}
	p.expect(")")
	return a
}

// rejectArrow fails if an arrow comes next. It is called after an expression in parentheses.
func (p *parser) rejectArrow() {
	if p.isArrow() {
		p.fail(ErrorAt(p.tok.pos, p.tok.text, "the left side of an arrow must be a relation; move this part to a separate permission"))
	}
}
