package lsp

import (
	"strings"

	"github.com/pemba-authz/pemba/schema"
)

// A kind is the keyword that declares a symbol.
type kind string

const (
	definitionKind kind = "definition"
	partialKind    kind = "partial"
	caveatKind     kind = "caveat"
	relationKind   kind = "relation"
	permissionKind kind = "permission"
)

// A symbol is something that a schema declares.
type symbol struct {
	kind kind
	name string
	file *file
	// span covers the symbol's name, and extent covers its whole declaration.
	span, extent span
	// code is the source text of the declaration. The doc field holds its doc comments, including the comment
	// markers.
	code string
	doc  []string

	// For a definition or partial, members lists its relations and permissions, and spreads names the
	// partials that it includes. Other symbols leave these fields empty.
	members []*symbol
	spreads []string
	// For a relation or permission, owner is the enclosing definition or partial. For a relation, types lists
	// the allowed subject types. Other symbols leave these fields empty.
	owner *symbol
	types []schema.TypeRestriction
}

// A role is the syntactic position of a name. It determines which kinds of symbols the name can refer to.
type role int

const (
	declarationRole role = iota
	typeRole
	partialRole
	caveatRole
	// usersetRole marks the name after "#", such as "member" in "group#member".
	usersetRole
	// Names in a permission expression have operandRole, except that the left side of an arrow, such as
	// "parent" in "parent->view", has tuplesetRole.
	operandRole
	tuplesetRole
)

// A reference is one occurrence of a name in a schema. The name in a declaration also counts as a reference.
type reference struct {
	span
	name string
	role role
	// symbol is the innermost declaration that contains the name.
	symbol *symbol
	// The before field lists the names that qualify this reference: "group" in "group#member", or "parent" in
	// "parent->view".
	before []string
}

// An index lists the declarations and references of one file, in source order. It does not depend on other
// files.
type index struct {
	file       *file
	source     *source
	statements []schema.Statement
	symbols    []*symbol
	references []reference
}

func newIndex(f *file) *index {
	x := &index{file: f, source: f.parts().source}
	if x.source == nil {
		return x
	}
	x.statements = schema.ParseDraft(x.source.content)
	for _, s := range x.statements {
		switch d := s.Decl.(type) {
		case *schema.Definition:
			x.addBody(x.declare(nil, s, definitionKind, d.Name, d.Pos, d.Doc), s.Body)
		case *schema.Partial:
			x.addBody(x.declare(nil, s, partialKind, d.Name, d.Pos, d.Doc), s.Body)
		case *schema.Caveat:
			x.declare(nil, s, caveatKind, d.Name, d.Pos, d.Doc)
		}
	}
	return x
}

// declare creates and returns a symbol for the statement s. It adds the symbol to its owner, or to the top
// level if the owner is nil. A symbol without a name is not added anywhere.
func (x *index) declare(owner *symbol, s schema.Statement, k kind, name string, pos schema.Pos, doc []string) *symbol {
	extent := span{x.source.at(s.Start), x.source.at(s.End)}
	declared := &symbol{
		kind:   k,
		name:   name,
		file:   x.file,
		owner:  owner,
		doc:    doc,
		span:   x.source.nameSpan(pos, name),
		extent: x.source.inFile(extent),
		code:   strings.TrimSuffix(x.source.slice(extent), ";"),
	}
	switch {
	case name == "":
		// The user has typed only the keyword.
	case owner == nil:
		x.symbols = append(x.symbols, declared)
	default:
		owner.members = append(owner.members, declared)
	}
	x.add(declared, declarationRole, name, pos)
	return declared
}

func (x *index) add(in *symbol, r role, name string, pos schema.Pos, before ...string) {
	if name != "" {
		x.references = append(x.references, reference{span: x.source.nameSpan(pos, name), name: name, role: r, symbol: in, before: before})
	}
}

func (x *index) addBody(owner *symbol, body []schema.Statement) {
	for _, s := range body {
		if spread := s.Member.Spread; spread != nil {
			owner.spreads = append(owner.spreads, spread.Partial)
			x.add(owner, partialRole, spread.Partial, spread.Pos)
		}
		r := s.Member.Relation
		if r == nil {
			continue
		}
		k := permissionKind
		if len(r.Types) > 0 {
			k = relationKind
		}
		member := x.declare(owner, s, k, r.Name, r.Pos, r.Doc)
		member.types = r.Types
		for _, t := range r.Types {
			x.add(member, typeRole, t.Type, t.Pos)
			x.add(member, usersetRole, t.Relation, t.RelationPos, t.Type)
			x.add(member, caveatRole, t.Caveat, t.CaveatPos)
		}
		for _, t := range r.TypeAnnotation {
			x.add(member, typeRole, t.Name, t.Pos)
		}
		x.addExpr(member, r.Rewrite)
	}
}

func (x *index) addExpr(in *symbol, e schema.Expr) {
	switch e := e.(type) {
	case *schema.Ref:
		x.add(in, operandRole, e.Name, e.Pos)
	case *schema.Arrow:
		names := e.Names()
		for i, pos := range append([]schema.Pos{e.Pos, e.TargetPos}, e.ChainPos...) {
			r := tuplesetRole
			if i == len(names)-1 {
				r = operandRole
			}
			x.add(in, r, names[i], pos, names[:i]...)
		}
	}
	for _, child := range schema.Children(e) {
		x.addExpr(in, child)
	}
}

// referenceAt returns the reference at the given cursor offset, and reports whether there is one.
func (x *index) referenceAt(offset int) (reference, bool) {
	for _, m := range x.references {
		if m.touches(offset) {
			return m, true
		}
	}
	return reference{}, false
}
