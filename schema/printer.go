package schema

import (
	"slices"
	"strings"
)

// Print returns the text of s in canonical form. The use directives come first, followed by the
// declarations in source order with blank lines between them. Members are indented by a tab, and a
// member with comments has a blank line before it. Parentheses appear where precedence requires them
// and where the source had them around an operand. Partials are not expanded. Caveat expressions are
// printed unchanged, except for the indentation of their first line.
//
// If s came from Parse, then Parse(Print(s)) equals s except for positions. Print does not check the
// names and caveats of a schema that a program has built, so its text may be invalid or mean something
// else.
func Print(s *Schema) string {
	p := &printer{}
	for _, u := range s.Uses {
		p.comments("", u.Doc)
		p.line("", "use ", u.Flag)
	}

	wasImport := false
	for _, d := range declarations(s) {
		_, isImport := d.(*Import)
		if !isImport || !wasImport {
			p.blank()
		}
		wasImport = isImport

		switch d := d.(type) {
		case *Definition:
			p.members("definition", d)
		case *Partial:
			p.members("partial", (*Definition)(d))
		case *Caveat:
			p.caveat(d)
		case *Import:
			p.comments("", d.Doc)
			p.line(`import "`, d.Path, `"`)
		}
	}

	if len(s.Trailing) > 0 {
		p.blank()
		p.comments("", s.Trailing)
	}
	return p.b.String()
}

// declarations returns the declarations of s in source order. If a program built s without setting
// Order, it returns the caveats, then the partials, and then the definitions.
func declarations(s *Schema) []Decl {
	if len(s.Order) > 0 {
		return s.Order
	}
	var out []Decl
	for _, c := range s.Caveats {
		out = append(out, c)
	}
	for _, d := range s.Partials {
		out = append(out, d)
	}
	for _, d := range s.Definitions {
		out = append(out, d)
	}
	return out
}

type printer struct{ b strings.Builder }

func (p *printer) line(parts ...string) {
	for _, part := range parts {
		p.b.WriteString(part)
	}
	p.b.WriteByte('\n')
}

// blank adds an empty line unless nothing has been printed.
func (p *printer) blank() {
	if p.b.Len() > 0 {
		p.b.WriteByte('\n')
	}
}

func (p *printer) comments(indent string, doc []string) {
	for _, c := range doc {
		if !isComment(c) {
			c = "// " + strings.ReplaceAll(c, "\n", "\n// ")
		}
		for _, line := range strings.Split(c, "\n") {
			if line == "" {
				p.line()
				continue
			}
			p.line(indent, line)
		}
	}
}

// isComment reports whether c is exactly one comment. The printer turns any other text into line comments, so
// that a doc string in a generated schema cannot inject declarations.
func isComment(c string) bool {
	if strings.HasPrefix(c, "//") {
		return !strings.Contains(c, "\n")
	}
	return strings.HasPrefix(c, "/*") && strings.Index(c[2:], "*/") == len(c)-4
}

// members prints a definition or a partial.
func (p *printer) members(keyword string, d *Definition) {
	p.comments("", d.Doc)
	members := d.sourceMembers()
	if len(members) == 0 && len(d.Trailing) == 0 {
		p.line(keyword, " ", quoteName(d.Name), " {}")
		return
	}
	p.line(keyword, " ", quoteName(d.Name), " {")
	for i, m := range members {
		if i > 0 && len(m.doc()) > 0 {
			p.line()
		}
		p.comments("\t", m.doc())
		if m.Spread != nil {
			p.line("\t...", quoteName(m.Spread.Partial))
		} else {
			p.relation(m.Relation)
		}
	}
	if len(d.Trailing) > 0 && len(members) > 0 {
		p.line()
	}
	p.comments("\t", d.Trailing)
	p.line("}")
}

// sourceMembers returns the members of d as they were written, without expanding partials.
func (d *Definition) sourceMembers() []Member {
	if d.Members != nil {
		return d.Members
	}
	members := make([]Member, len(d.Relations))
	for i, r := range d.Relations {
		members[i].Relation = r
	}
	return members
}

func (m Member) doc() []string {
	if m.Spread != nil {
		return m.Spread.Doc
	}
	return m.Relation.Doc
}

func (p *printer) relation(r *Relation) {
	p.line("\t", declKindOf(r).String(), " ", quoteName(r.Name), r.body())
}

// body returns the text that follows the name of r, which is its types and its expression.
func (r *Relation) body() string {
	var types []string
	for _, t := range r.Types {
		types = append(types, t.String())
	}
	for _, t := range r.TypeAnnotation {
		types = append(types, quoteName(t.Name))
	}
	text := ""
	if len(types) > 0 || !r.IsPermission() {
		text = ": " + strings.Join(types, " | ")
	}
	if r.Rewrite != nil {
		text += " = " + PrintExpr(r.Rewrite)
	}
	return text
}

// String returns t in schema syntax.
func (t TypeRestriction) String() string {
	s := quoteName(t.Type)
	switch {
	case t.Wildcard:
		s += ":*"
	case t.Relation != "":
		s += "#" + quoteName(t.Relation)
	}
	var traits []string
	if t.Caveat != "" {
		traits = append(traits, quoteName(t.Caveat))
	}
	if t.Expiration {
		traits = append(traits, "expiration")
	}
	if len(traits) > 0 {
		s += " with " + strings.Join(traits, " and ")
	}
	return s
}

func (p *printer) caveat(c *Caveat) {
	p.comments("", c.Doc)
	params := make([]string, len(c.Params))
	for i, param := range c.Params {
		params[i] = quoteParam(param.Name) + " " + param.Type.String()
	}
	name := quoteName(c.Name)
	// Without backquotes, "a.b(" would be read as an arrow.
	if c.OpenFGA && strings.Contains(c.Name, ".") {
		name = "`" + c.Name + "`"
	}
	p.line("caveat ", name, "(", strings.Join(params, ", "), ") {")
	p.line("\t", c.Body)
	p.line("}")
}

// String returns t in schema syntax, such as "list<string>".
func (t ParamType) String() string {
	if t.Elem == nil {
		return t.Name
	}
	return t.Name + "<" + t.Elem.String() + ">"
}

// These are the precedence levels, from the loosest to the tightest binding.
const (
	bindExclusion = iota
	bindIntersection
	bindUnion
	bindOperand
)

// PrintExpr returns e in schema syntax.
func PrintExpr(e Expr) string {
	var b strings.Builder
	writeExpr(&b, e)
	return b.String()
}

// writeOperand prints e. It adds parentheses if the source had them, or if e binds more loosely than the
// required precedence level.
func writeOperand(b *strings.Builder, e Expr, need int) {
	if binding(e) >= need && !isGrouped(e) {
		writeExpr(b, e)
		return
	}
	b.WriteByte('(')
	writeExpr(b, e)
	b.WriteByte(')')
}

func isGrouped(e Expr) bool {
	switch e := e.(type) {
	case *Union:
		return e.Grouped
	case *Intersection:
		return e.Grouped
	case *Exclusion:
		return e.Grouped
	}
	return false
}

func writeExpr(b *strings.Builder, e Expr) {
	switch e := e.(type) {
	case *Ref:
		b.WriteString(quoteName(e.Name))
	case *Arrow:
		b.WriteString(e.String())
	case *Nil:
		b.WriteString("nil")
	case *Self:
		b.WriteString("self")
	case *This:
		b.WriteString("_this")
	case *Union:
		writeOperands(b, e.Children, " + ", bindUnion)
	case *Intersection:
		writeOperands(b, e.Children, " & ", bindIntersection)
	case *Exclusion:
		writeOperand(b, e.Base, bindExclusion)
		b.WriteString(" - ")
		writeOperand(b, e.Subtract, bindExclusion+1)
	default:
		panic(unhandled(e))
	}
}

func writeOperands(b *strings.Builder, children []Expr, operator string, bind int) {
	for i, c := range children {
		if i > 0 {
			b.WriteString(operator)
		}
		writeOperand(b, c, bind+1)
	}
}

// binding returns the precedence level of e.
func binding(e Expr) int {
	switch e.(type) {
	case *Exclusion:
		return bindExclusion
	case *Intersection:
		return bindIntersection
	case *Union:
		return bindUnion
	}
	return bindOperand
}

// String returns a in schema syntax.
func (a *Arrow) String() string {
	tupleset := quoteName(a.Tupleset)
	if rest := a.Rest(); rest != nil {
		return tupleset + "->" + rest.String()
	}
	target := quoteName(a.Target)
	switch {
	case a.All:
		return tupleset + ".all(" + target + ")"
	case a.Any:
		return tupleset + ".any(" + target + ")"
	}
	return tupleset + "->" + target
}

// quoteName puts a name in backquotes if it is a keyword or not a word.
func quoteName(name string) string {
	if slices.Contains(keywords, name) {
		return "`" + name + "`"
	}
	return quoteParam(name)
}

// quoteParam puts a parameter name in backquotes if it is not a word. Unlike other names, a parameter name
// can be a keyword without being quoted.
func quoteParam(name string) string {
	if !isWord(name) {
		return "`" + name + "`"
	}
	return name
}
