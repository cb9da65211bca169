package schema

import (
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/pemba-authz/pemba/internal/system/pace"
)

// Import is a directive of the form import "path", which includes another file. This package reads no files,
// so [Validate] rejects schemas with "use import". Tools must first combine the files, using [CutDirectives].
type Import struct {
	Path string
	Doc  []string
	Pos  Pos // the position of the path
}

func (i *Import) declName() string { return i.Path }

// importFile parses an import directive.
func (p *parser) importFile() {
	keyword := p.tok
	if !p.flags["import"] {
		p.failWithoutFlag(keyword, "import", "imports need")
		return
	}
	p.advance()
	// The current token should be the opening quote, and the lexer has read nothing beyond it.
	rest := p.lex.src[p.lex.offset:]
	n := strings.IndexAny(rest, "\"'\n")
	if (!p.is(`"`) && !p.is("'")) || n < 1 || rest[n:n+1] != p.tok.text {
		p.unexpected(`a path in quotes, for example import "users.zed"`)
		return
	}
	i := &Import{Path: rest[:n], Pos: p.tok.pos}
	p.directives = append(p.directives, keyword, token{text: p.tok.text + rest[:n+1], offset: p.tok.offset})
	p.lex.skip(n + 1)
	p.advance()
	i.Doc = p.takeDoc()
	p.schema.Imports = append(p.schema.Imports, i)
	p.schema.Order = append(p.schema.Order, i)
}

// CutDirectives parses source as [Parse] does. It also returns a copy of the source in which the use and
// import directives are replaced by spaces. To combine several files into one schema, write the use
// directives of all files, followed by these copies.
func CutDirectives(source string) (s *Schema, rest string, err error) {
	p, err := parse(pace.Unpaced(), source, MaxSourceLen)
	if err != nil {
		return nil, "", err
	}
	var b strings.Builder
	offset := 0
	for _, t := range p.directives {
		b.WriteString(source[offset:t.offset])
		b.WriteString(strings.Repeat(" ", utf8.RuneCountInString(t.text)))
		offset = t.offset + len(t.text)
	}
	return p.schema, b.String() + source[offset:], nil
}

// rejectImports returns an error if s has "use import".
func rejectImports(s *Schema) *Error {
	i := slices.IndexFunc(s.Uses, func(u Use) bool { return u.Flag == "import" })
	if i < 0 {
		return nil
	}
	err := ErrorAt(s.Uses[i].Pos, "import", "a schema cannot import other files; combine the files before you write the schema")
	err.Syntax = true
	return err
}

// UsesImports reports whether source has "use import". It reads only up to the first declaration, and does not check the syntax.
func UsesImports(source string) bool {
	l := newLexer(source)
	previous := ""
	for {
		t, err := l.next()
		if err != nil || t.kind == tokenEOF || t.text == "{" {
			return false
		}
		if previous == "use" && t.text == "import" {
			return true
		}
		previous = t.text
	}
}
