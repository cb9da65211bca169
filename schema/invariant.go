package schema

import (
	"cmp"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/internal/system/pace"
)

// An Invariant is a claim that an expression never grants access to anyone, no matter which tuples are
// stored. For example, "edit - view" claims that everybody who can edit can also view. Package prove decides
// whether the claim is true.
type Invariant struct {
	Type string
	// Expr is the expression that must grant nobody. It is evaluated like a permission of Type.
	Expr Expr
	// For restricts the claim to certain subjects, such as guests. If it is empty, the claim covers all
	// subjects.
	//
	// Otherwise a subject is covered if all its tuples are in the listed relations. It may also belong to
	// groups that those relations accept as usersets, directly or indirectly.
	For []RelationName
	// Single lists the relations that are assumed to hold at most one tuple per object. That tuple has a
	// plain subject and no expiry. ParseInvariant leaves Single empty.
	Single []RelationName
}

// Warning returns a warning if the invariant is probably not what its author meant, and otherwise "". It
// warns if the invariant holds in every schema, or if its meaning depends on operator precedence. For
// example, "a - b + b - a" means "(a - (b + b)) - a". The text ends with the warning's name in parentheses.
func (i *Invariant) Warning() string {
	message, _ := describeMixed(i.Expr)
	switch {
	case message != "":
		return message + " (" + warnMixedOperators + ")"
	case isAlwaysEmpty(i.Expr):
		return "it holds for every schema, so it says nothing about this one (" + warnEmptyInvariant + ")"
	}
	return ""
}

// isAlwaysEmpty reports whether e is false for all values of its operands. It enumerates the truth table, so
// it gives up and returns false if e has more than 12 operands.
func isAlwaysEmpty(e Expr) bool {
	const maxOperands = 12
	all := operands(e)
	if len(all) > maxOperands {
		return false
	}
	// Equal operands share a bit.
	bits := map[Expr]int{}
	byText := map[string]int{}
	for _, o := range all {
		text := PrintExpr(o)
		if byText[text] == 0 {
			byText[text] = 1 << len(byText)
		}
		bits[o] = byText[text]
	}
	for values := range 1 << len(byText) {
		if grants(e, func(o Expr) bool { return values&bits[o] != 0 }) {
			return false
		}
	}
	return true
}

// grants returns the value of e for the given values of its operands.
func grants(e Expr, valueOf func(operand Expr) bool) bool {
	isTrue := func(child Expr) bool { return grants(child, valueOf) }
	switch e := e.(type) {
	case *Nil:
		return false
	case *Union:
		return slices.ContainsFunc(e.Children, isTrue)
	case *Intersection:
		return !slices.ContainsFunc(e.Children, func(child Expr) bool { return !isTrue(child) })
	case *Exclusion:
		return isTrue(e.Base) && !isTrue(e.Subtract)
	}
	return valueOf(e)
}

// A RelationName identifies a relation or a permission of a type.
type RelationName struct {
	Type, Name string
}

// String returns "type#name".
func (r RelationName) String() string { return r.Type + "#" + r.Name }

// ParseInvariant parses an invariant about a type of the valid schema s, and checks its names. The
// text is an expression, optionally followed by "for" and relations that are separated by commas:
//
//	edit - view for project#guest, document#guest
//
// If the invariant is wrong, the error has the type Errors and one element, whose position refers to text.
func (pause Pauser) ParseInvariant(s *Schema, typ, text string) (*Invariant, error) {
	invariant := &Invariant{Type: typ}
	err := pace.Run(pause, func(pacer *pace.Pacer) error {
		p := &invariantParser{parser{pacer: pacer, lex: newLexer(text), schema: s, flags: map[string]bool{}, isInvariant: true}}
		for _, u := range s.Uses {
			p.flags[u.Flag] = true
		}
		p.err = checkSource(text, MaxSourceLen)
		p.advance()
		p.invariant(invariant)
		if p.err != nil {
			return Errors{p.err}
		}
		return nil
	})
	return invariant, err
}

// ParseSingle parses "type#relation", and checks that the relation can be limited to one tuple per object.
// The schema must be valid. An error has the type [Errors] and one element.
func (pause Pauser) ParseSingle(s *Schema, text string) (name RelationName, err error) {
	name.Type, name.Name, _ = strings.Cut(text, "#")
	err = pace.Run(pause, func(pacer *pace.Pacer) error {
		p := &invariantParser{parser{pacer: pacer, schema: s}}
		if name.Name == "" {
			return Errors{ErrorAt(Pos{}, "", "write a single relation as TYPE#RELATION")}
		}
		if d := p.findType(name.Type, Pos{}); d != nil {
			r := p.findRelation(d, name.Name, Pos{})
			if r != nil && !slices.ContainsFunc(r.Types, TypeRestriction.FitsSingle) {
				p.fail(ErrorAt(Pos{}, name.Name, "only a relation that accepts a plain object without an expiry can be single"))
			}
		}
		if p.err != nil {
			return Errors{p.err}
		}
		return nil
	})
	return name, err
}

// FitsSingle reports whether t is allowed in a single relation, which is a relation limited to one tuple per
// object. That tuple must have a plain subject and no expiry.
func (t TypeRestriction) FitsSingle() bool { return t.Relation == "" && !t.Wildcard && !t.Expiration }

// An invariantParser parses an invariant and resolves its names. Unlike a plain parser, it never modifies the
// schema.
type invariantParser struct{ parser }

func (p *invariantParser) invariant(invariant *Invariant) {
	d := p.findType(invariant.Type, Pos{})
	invariant.Expr = p.exclusion()
	for more := p.accept("for"); more; more = p.accept(",") {
		invariant.For = append(invariant.For, p.relationName())
	}
	if p.tok.kind != tokenEOF {
		p.unexpected(`an operator, "for" or the end of the invariant`)
	}
	if p.err != nil && p.err.Word == "" && p.err.Line > 0 {
		// Replace the parser's message, which would refer to "the end of the schema".
		p.err.Message = "the invariant is incomplete"
	}
	for _, e := range operands(invariant.Expr) {
		if p.err == nil {
			p.checkOperand(d, e)
		}
	}
	if p.err == nil {
		p.err = limitedLowering(p.schema.WithPermission(d.Name, &Relation{Rewrite: invariant.Expr})).err
	}
}

// relationName parses "type#relation".
func (p *invariantParser) relationName() RelationName {
	typ, typePos := p.name("a type")
	p.expect("#")
	name, pos := p.name("a relation")
	d := p.findType(typ, typePos)
	if d == nil {
		return RelationName{}
	}
	r := p.findRelation(d, name, pos)
	if r != nil && r.IsPermission() {
		p.fail(ErrorAt(pos, name, `this is a permission, but "for" takes the relations whose tuples may name the subject`))
	}
	return RelationName{typ, name}
}

// findType returns the definition of a type. If there is none, it fails and returns nil.
func (p *invariantParser) findType(typ string, pos Pos) *Definition {
	p.pacer.Step(len(p.schema.Definitions))
	d := p.schema.Definition(typ)
	if d == nil {
		err := ErrorAt(pos, typ, "unknown type")
		err.Hint = p.schema.SuggestType(typ)
		p.fail(err)
	}
	return d
}

// findRelation returns a relation or permission of d. If there is none, it fails and returns nil.
func (p *invariantParser) findRelation(d *Definition, name string, pos Pos) *Relation {
	p.pacer.Step(len(d.Relations))
	r := d.Relation(name)
	if r == nil {
		err := ErrorAt(pos, name, "%s has no such relation or permission", d.Name)
		err.Hint = cmp.Or(arrowHint(name, d), d.SuggestRelation(name))
		p.fail(err)
	}
	return r
}

func (p *invariantParser) checkOperand(d *Definition, e Expr) {
	switch e := e.(type) {
	case *Ref:
		p.findRelation(d, e.Name, e.Pos)
	case *Arrow:
		p.checkArrow(d, e)
	case *This:
		p.fail(ErrorAt(e.Pos, "_this", "an invariant has no direct subjects; name a relation instead"))
	}
}

// checkArrow validates an arrow in an invariant. Unlike in a permission, an unknown target is an error and
// not a warning, because a misspelled name could make the invariant trivially true.
func (p *invariantParser) checkArrow(d *Definition, a *Arrow) {
	if p.findRelation(d, a.Tupleset, a.Pos) == nil {
		return
	}
	for from := []*Definition{d}; a != nil && p.err == nil; a = a.Rest() {
		from = p.followArrow(from, a)
	}
}

// followArrow follows one step of an arrow or chain, starting from the given types. Each of them must have
// the relation a.Tupleset. It returns the types reached that declare the arrow's next name. If there are
// none, it fails the parse.
func (p *invariantParser) followArrow(from []*Definition, a *Arrow) (to []*Definition) {
	hint := ""
	isSeen := map[string]bool{}
	for _, d := range from {
		tupleset := p.findRelation(d, a.Tupleset, a.Pos)
		if tupleset.Rewrite != nil || slices.ContainsFunc(tupleset.Types, func(t TypeRestriction) bool { return t.Wildcard }) {
			p.fail(ErrorAt(a.Pos, a.Tupleset, "the left side of an arrow must be a relation that has no expression and accepts no wildcard"))
			return nil
		}

		for _, t := range tupleset.Types {
			p.pacer.Step(1)
			if isSeen[t.Type] {
				continue
			}
			isSeen[t.Type] = true

			target := p.findType(t.Type, Pos{})
			p.pacer.Step(len(target.Relations))
			if target.Relation(a.next()) != nil {
				to = append(to, target)
			} else if hint == "" && to == nil {
				p.pacer.Pause()
				hint = target.SuggestRelation(a.next())
			}
		}
	}

	if to == nil {
		err := ErrorAt(a.TargetPos, a.next(), "no type of %s has such a relation or permission", a.Tupleset)
		err.Hint = hint
		p.fail(err)
	}
	return to
}
