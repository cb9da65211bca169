package schema

// caveat parses a declaration of the form "caveat name(param type, ...) { expression }".
func (p *parser) caveat() {
	p.advance()
	c := &Caveat{OpenFGA: p.flags["openfga"]}
	c.Name, c.Pos = p.name("a caveat")
	p.expect("(")
	for !p.is(")") && p.tok.kind != tokenEOF {
		c.Params = append(c.Params, p.param())
		if !p.is(")") {
			p.expect(",")
			if p.is(")") {
				p.unexpected("a parameter")
			}
		}
	}
	p.expect(")")
	p.caveatBody(c)
	c.Doc = p.takeDoc()
	p.schema.Caveats = append(p.schema.Caveats, c)
	p.schema.Order = append(p.schema.Order, c)
}

// param parses the name and the type of a caveat's parameter.
func (p *parser) param() Param {
	if !p.isName() {
		p.unexpected("a parameter, for example \"limit int\"")
		return Param{}
	}
	param := Param{Name: p.tok.text, Pos: p.tok.pos}
	p.advance()
	param.Type = p.paramType(1)
	return param
}

// paramType parses a type such as "int" or "list<string>". depth is its nesting level, starting at 1.
func (p *parser) paramType(depth int) ParamType {
	t := ParamType{Name: p.tok.text, Pos: p.tok.pos}
	if p.tok.kind != tokenWord {
		p.unexpected("the parameter's type")
		return t
	}
	if depth > maxDepth {
		p.fail(ErrorAt(t.Pos, t.Name, "types have more than %d levels of nesting", maxDepth))
		return t
	}
	p.advance()
	if p.accept("<") {
		elem := p.paramType(depth + 1)
		t.Elem = &elem
		p.expect(">")
	}
	return t
}

// caveatBody reads the text between the braces. The current token is the "{", and
// the lexer has read no further.
func (p *parser) caveatBody(c *Caveat) {
	if !p.is("{") {
		p.unexpected(`"{"`)
		return
	}
	body, pos, err := p.lex.caveatBody(p.tok.pos)
	if err != nil {
		p.fail(err)
		return
	}
	if body == "" {
		p.fail(ErrorAt(c.Pos, c.Name, "the caveat has no expression"))
		return
	}
	c.Body = body
	c.BodyPos = pos
	p.advance()
	p.expect("}")
}
