package schema

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// Import includes another file: import "path". This package reads no files, and Validate refuses
// schemas with "use import". Tools combine the files first, see CutDirectives.
type Import struct {
	Path string
	Doc  []string
	Pos  Pos // of the path
}

func (i *Import) declName() string { return i.Path }

func (p *parser) importFile() {
	keyword := p.tok
	if !p.flags["import"] {
		p.fail(ErrorAt(keyword.pos, keyword.text, `imports need "use import" at the top of the schema`))
		return
	}
	p.advance()
	rest := p.lex.src[p.lex.at:] // the lexer has read the quote, and no further
	n := strings.IndexAny(rest, "\"'\n")
	if !p.is(`"`) && !p.is("'") || n < 1 || rest[n:n+1] != p.tok.text {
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

// CutDirectives is like Parse, and also returns source with spaces in place of its use and import
// directives. The rests of several files, after the flags of all, form one schema.
func CutDirectives(source string) (s *Schema, rest string, err error) {
	p, err := parse(source, MaxSource)
	if err != nil {
		return nil, "", err
	}
	var b strings.Builder
	at := 0
	for _, t := range p.directives {
		b.WriteString(source[at:t.offset])
		b.WriteString(strings.Repeat(" ", utf8.RuneCountInString(t.text)))
		at = t.offset + len(t.text)
	}
	return p.schema, b.String() + source[at:], nil
}

func refuseImports(s *Schema) *Error {
	i := slices.IndexFunc(s.Uses, func(u Use) bool { return u.Flag == "import" })
	if i < 0 {
		return nil
	}
	err := ErrorAt(s.Uses[i].Pos, "import", "a schema cannot import other files; combine the files before you write the schema")
	err.Syntax = true
	return err
}
