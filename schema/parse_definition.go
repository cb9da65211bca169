package schema

// definition parses a declaration of the form "definition name { members }".
func (p *parser) definition() {
	p.advance()
	d := &Definition{}
	d.Name, d.Pos = p.name("a definition")
	d.Doc, d.Members, d.Trailing = p.members()
	p.schema.Definitions = append(p.schema.Definitions, d)
	p.schema.Order = append(p.schema.Order, d)
}

// partial parses a declaration of the form "partial name { members }".
func (p *parser) partial() {
	if !p.usesPartials() {
		return
	}
	p.advance()
	d := &Partial{}
	d.Name, d.Pos = p.name("a partial")
	d.Doc, d.Members, d.Trailing = p.members()
	p.schema.Partials = append(p.schema.Partials, d)
	p.schema.Order = append(p.schema.Order, d)
}

// usesPartials reports whether the schema has "use partial", and fails the parse if it does not.
func (p *parser) usesPartials() bool {
	if !p.flags["partial"] {
		p.failWithoutFlag(p.tok, "partial", "partials need")
	}
	return p.flags["partial"]
}

// members parses the braces of a definition or partial. It returns the comments before the declaration,
// the members, and the comments before the closing brace.
func (p *parser) members() (doc []string, members []Member, trailing []string) {
	p.expect("{")
	doc = p.takeDoc()
	for p.tok.kind != tokenEOF && !p.is("}") && !p.lacksClosingBrace() {
		if p.accept(";") {
			continue
		}
		start := p.tok.pos
		m := p.member()
		members = append(members, m)
		p.endDraftMember(start, m)
	}
	p.expect("}")
	return doc, members, p.takeDoc()
}

// member parses a relation, a permission or the inclusion of a partial.
func (p *parser) member() Member {
	if p.is("...") {
		return Member{Spread: p.spread()}
	}
	r := &Relation{}
	switch {
	case p.accept("relation"):
		r.Name, r.Pos = p.name("a relation")
		p.relationTypes(r)
	case p.accept("permission"):
		r.Name, r.Pos = p.name("a permission")
		p.permission(r)
	default:
		hint := DidYouMean(p.tok.text, []string{"relation", "permission"})
		p.unexpected(`"relation", "permission" or "}"`)
		p.err.Hint = hint
		return Member{}
	}
	p.endStatement()
	r.Doc = p.takeDoc()
	return Member{Relation: r}
}

// spread parses "...name", which includes a partial.
func (p *parser) spread() *Spread {
	if !p.usesPartials() {
		return nil
	}
	p.advance()
	s := &Spread{}
	s.Partial, s.Pos = p.name("a partial")
	p.endStatement()
	s.Doc = p.takeDoc()
	return s
}

// permission parses what follows a permission's name, which is an optional type annotation and the
// expression.
func (p *parser) permission(r *Relation) {
	if p.accept(":") {
		r.TypeAnnotation = append(r.TypeAnnotation, p.expectedType())
		for p.accept("|") {
			r.TypeAnnotation = append(r.TypeAnnotation, p.expectedType())
		}
	}
	if !p.is("=") && r.TypeAnnotation != nil && p.tok.kind != tokenEOF {
		p.unexpected(`"|" and another type, or "=" and the expression of permission %s`, r.Name)
		return
	}
	p.expect("=")
	r.Rewrite = p.exclusion()
	setGrouped(r.Rewrite, false)
}

// expectedType parses one type of a permission's annotation.
func (p *parser) expectedType() TypeName {
	t := TypeName{}
	t.Name, t.Pos = p.name("a type")
	if p.is("#") || p.is(":") || p.is("with") {
		p.fail(ErrorAt(p.tok.pos, p.tok.text, `the annotation of a permission can contain only types, for example "permission view: user | group"`))
	}
	return t
}

// relationTypes parses what follows a relation's name: its subject types and, under "use openfga", an
// optional expression.
func (p *parser) relationTypes(r *Relation) {
	if p.is("=") {
		p.fail(ErrorAt(p.tok.pos, "=", `a relation needs subject types, for example "relation %s: user"; use a permission for an expression`, r.Name))
		return
	}
	p.expect(":")
	for {
		r.Types = append(r.Types, p.typeRestriction())
		if !p.accept("|") {
			break
		}
	}
	if p.is("=") && p.usesOpenFGA("a relation with an expression") {
		p.advance()
		r.Rewrite = p.exclusion()
		setGrouped(r.Rewrite, false)
	}
}

// typeRestriction parses "type", "type:*" or "type#relation", optionally followed by "with" and traits.
func (p *parser) typeRestriction() TypeRestriction {
	t := TypeRestriction{}
	t.Type, t.Pos = p.name("a type")
	switch {
	case p.accept(":"):
		p.expect("*")
		t.Wildcard = true
		if p.is("#") {
			p.fail(ErrorAt(p.tok.pos, "#", "a wildcard cannot have a relation"))
		}
	case p.accept("#"):
		if !p.accept("...") { // "user#..." is an old form of "user"
			t.Relation, t.RelationPos = p.name("a relation")
		}
	}
	if p.accept("with") {
		p.traits(&t)
	}
	return t
}

// traits parses what follows "with": a caveat, an expiration, or both in this order.
// Without "use expiration", the word "expiration" can be the name of a caveat.
func (p *parser) traits(t *TypeRestriction) {
	if p.flags["expiration"] && p.accept("expiration") {
		t.Expiration = true
		if p.is("and") {
			p.fail(ErrorAt(p.tok.pos, "and", `the caveat must come first, for example "with a_caveat and expiration"`))
		}
		return
	}
	t.Caveat, t.CaveatPos = p.name("a caveat")
	if t.Caveat == "expiration" && p.flags["expiration"] {
		// The parser gets here only if the word was written in backquotes.
		p.fail(ErrorAt(t.CaveatPos, t.Caveat, `a keyword under "use expiration"`))
	}
	if p.accept("and") {
		p.expect("expiration")
		t.Expiration = true
	}
}
