package schema

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/pemba-authz/pemba/internal/system/pace"
)

// Limits on a schema's text.
const (
	// MaxSourceLen is the maximum length of a schema's text, in bytes.
	MaxSourceLen = 1 << 20

	// maxDepth limits the nesting of parentheses and of parameter types, and the length of a chain of
	// exclusions.
	maxDepth = 100
)

// useFlags lists the flags of the use directive. The value says whether pemba supports the flag.
var useFlags = map[string]bool{
	flagChains:     true,
	"expiration":   true,
	"import":       true,
	"openfga":      true,
	"partial":      true,
	"self":         true,
	"typechecking": true,
	"deprecation":  false,
}

// keywords lists the words that can be names only in backquotes. Words that are special in just one
// place, such as "use", "and", "any" and "all", are not keywords.
var keywords = []string{"_this", "caveat", "definition", "nil", "permission", "relation", "with"}

// Parse parses a schema in the SpiceDB schema language and expands its partials. It checks only the
// syntax, so call Validate to check the meaning. An error has the type Errors and exactly one element.
// The strings in the result share memory with source.
func Parse(source string) (*Schema, error) { return ParseWithLimit(source, MaxSourceLen) }

// ParseWithLimit parses a schema as Parse does, but accepts up to maxBytes of text instead of MaxSourceLen. It
// is meant for generated schemas, which can be larger.
func ParseWithLimit(source string, maxBytes int) (*Schema, error) {
	return Pauser(pace.Never).Parse(source, maxBytes)
}

// parse parses source and returns the finished parser, which holds the schema and its directives.
func parse(pacer *pace.Pacer, source string, maxBytes int) (*parser, error) {
	p := &parser{pacer: pacer, lex: newLexer(source), schema: &Schema{}, flags: map[string]bool{}}
	p.err = checkSource(source, maxBytes)
	p.advance()
	p.file()
	if p.err == nil {
		p.err = expand(p.schema)
	}
	if p.missingFlag != "" {
		p.err.Hint = otherUsesHint(pacer, source, p.missingFlag)
	}
	if p.err != nil {
		p.err.Syntax = true
		return nil, Errors{p.err}
	}
	return p, nil
}

// checkSource returns an error if source is too long or is not valid UTF-8.
func checkSource(source string, maxBytes int) *Error {
	if len(source) > maxBytes {
		return ErrorAt(Pos{}, "", "the schema has %d bytes; the limit is %d", len(source), maxBytes)
	}
	if utf8.ValidString(source) {
		return nil
	}
	l := newLexer(source)
	bad := 0
	for bad < len(source) {
		r, n := utf8.DecodeRuneInString(source[bad:])
		if r == utf8.RuneError && n == 1 {
			break
		}
		bad += n
	}
	l.skip(bad)
	return ErrorAt(l.pos(), "", "this byte (0x%02x) is not UTF-8", source[bad])
}

// parser is a recursive-descent parser with one token of lookahead. After the first
// error, it treats the rest of the text as empty, so all loops terminate.
type parser struct {
	pacer  *pace.Pacer
	lex    *lexer
	tok    token // the current token
	schema *Schema
	flags  map[string]bool // the flags of the use directives so far
	err    *Error
	// missingFlag is set if the parse failed because a "use" directive is missing. It holds that directive's
	// flag.
	missingFlag string
	// refersToSelf is set once an expression has used "self" as an ordinary name.
	refersToSelf bool
	// pendingComments holds the comments that have not been attached to a declaration yet.
	pendingComments []string
	// draft is set if the parser resumes after errors, for ParseDraft.
	draft *draft
	// depth is the current nesting depth of parentheses.
	depth int
	// isInvariant is set if the text is an invariant, which may have chains without a use directive.
	isInvariant bool
	// directives holds the tokens of all use and import directives, for CutDirectives.
	directives []token
}

// advance consumes the current token.
func (p *parser) advance() {
	p.pacer.Step(1)
	for _, c := range p.tok.comments {
		p.pendingComments = append(p.pendingComments, c.text)
	}
	if p.err != nil {
		return
	}
	if p.draft != nil {
		p.tok = p.draft.next(p.lex)
		return
	}
	t, err := p.lex.next()
	if err != nil {
		p.fail(err)
		return
	}
	p.tok = t
}

// fail records err unless there is an earlier error, and skips the rest of the text.
func (p *parser) fail(err *Error) {
	if p.err == nil {
		p.err = err
	}
	p.tok = token{kind: tokenEOF, pos: p.tok.pos}
}

// unexpected fails at the current token. The arguments describe what was expected instead.
func (p *parser) unexpected(format string, args ...any) {
	want := fmt.Sprintf(format, args...)
	if p.tok.kind == tokenEOF {
		p.failExpecting(want, ErrorAt(p.tok.pos, "", "unexpected end of the schema: expected %s", want))
		return
	}
	p.failExpecting(want, ErrorAt(p.tok.pos, p.tok.text, "expected %s", want))
}

// failExpecting is like fail, but also records in err what the grammar requires at the current token.
func (p *parser) failExpecting(want string, err *Error) {
	err.Expected = want
	p.fail(err)
}

// is reports whether the current token is the given keyword or punctuation. A name in backquotes never
// matches.
func (p *parser) is(text string) bool {
	return p.tok.kind != tokenEOF && p.tok.kind != tokenQuoted && p.tok.text == text
}

// accept consumes the current token if it is the given keyword or punctuation, and reports whether it did.
func (p *parser) accept(text string) bool {
	if !p.is(text) {
		return false
	}
	p.advance()
	return true
}

func (p *parser) expect(text string) {
	if !p.accept(text) {
		p.unexpected("%q", text)
	}
}

// name consumes a name that is not a keyword. The argument describes the expected name in errors, as in "a
// type".
func (p *parser) name(what string) (string, Pos) {
	t := p.tok
	if !p.isName() {
		p.unexpected("the name of %s", what)
		return "", t.pos
	}
	isKeyword := t.kind == tokenWord && slices.Contains(keywords, t.text)
	// Most "use" directives turn their flag into a reserved word.
	isReservedByFlag := p.flags[t.text] && t.text != "expiration" && t.text != "openfga"
	if isKeyword || isReservedByFlag {
		p.failExpecting("the name of "+what, ErrorAt(t.pos, t.text, "a keyword cannot be the name of %s", what))
		return "", t.pos
	}
	p.advance()
	return t.text, t.pos
}

// isName reports whether the current token is a word or a name in backquotes.
func (p *parser) isName() bool {
	return p.tok.kind == tokenWord || (p.tok.kind == tokenQuoted && p.usesOpenFGA("a name in backquotes"))
}

// usesOpenFGA reports whether the schema has "use openfga", and fails the parse if it does not. The argument
// names the feature that needs the directive, for the error message.
func (p *parser) usesOpenFGA(what string) bool {
	if !p.flags["openfga"] {
		p.failWithoutFlag(p.tok, "openfga", what+" needs")
	}
	return p.flags["openfga"]
}

// takeDoc returns the comments of the declaration that has just ended. These are the comments before
// it, inside it, and after it on its last line.
func (p *parser) takeDoc() []string {
	n := 0
	for n < len(p.tok.comments) && !p.tok.comments[n].newline {
		p.pendingComments = append(p.pendingComments, p.tok.comments[n].text)
		n++
	}
	p.tok.comments = p.tok.comments[n:]
	doc := p.pendingComments
	p.pendingComments = nil
	return doc
}

// file parses all directives and declarations.
func (p *parser) file() {
	for p.tok.kind != tokenEOF {
		start := p.tok.pos
		declared := len(p.schema.Order)
		switch {
		case p.accept(";"):
			// Skip an empty statement.
		case p.is("use"):
			p.use()
		case p.is("definition"):
			p.definition()
		case p.is("caveat"):
			p.caveat()
		case p.is("partial"):
			p.partial()
		case p.is("import"):
			p.importFile()
		default:
			p.unknownDeclaration()
		}
		p.endDraftDeclaration(start, p.schema.Order[declared:])
	}
	p.advance()
	p.schema.Trailing = p.pendingComments
}

func (p *parser) unknownDeclaration() {
	words := []string{"definition", "caveat", "use"}
	want := `"definition", "caveat" or "use"`
	if p.flags["partial"] {
		words = append(words, "partial")
		want = `"definition", "partial", "caveat" or "use"`
	}
	hint := DidYouMean(p.tok.text, words)
	p.unexpected("%s", want)
	p.err.Hint = hint
}

// use parses a directive such as "use expiration".
func (p *parser) use() {
	keyword := p.tok
	p.advance()
	p.directives = append(p.directives, keyword, p.tok)
	flag := p.tok.text
	pos := p.tok.pos
	if p.tok.kind != tokenWord {
		p.unexpected(`a flag, for example "use expiration"`)
		return
	}
	if err := checkFlag(flag, pos); err != nil {
		p.fail(err)
		return
	}
	if len(p.schema.Order) > len(p.schema.Imports) {
		p.fail(ErrorAt(keyword.pos, "use", "must come before the first definition, partial or caveat"))
		return
	}
	p.advance()
	// Another statement may follow on the same line without ";".
	if p.tok.kind != tokenWord || p.tok.newline {
		p.endStatement()
	}
	p.flags[flag] = true
	p.schema.Uses = append(p.schema.Uses, Use{Flag: flag, Pos: pos, Doc: p.takeDoc()})
}

// checkFlag returns an error unless flag is a supported flag of the use directive.
func checkFlag(flag string, pos Pos) *Error {
	supported, known := useFlags[flag]
	switch {
	case supported:
		return nil
	case known:
		return ErrorAt(pos, flag, "this flag is not supported yet")
	}
	flags := UseFlags()
	err := ErrorAt(pos, flag, "unknown flag")
	err.Hint = DidYouMean(flag, flags)
	if err.Hint == "" {
		err.Hint = "the flags are " + strings.Join(flags, ", ")
	}
	return err
}

// endStatement requires ";", a line break, "}" or the end of the text.
func (p *parser) endStatement() {
	if p.accept(";") || p.tok.newline || p.is("}") || p.tok.kind == tokenEOF {
		return
	}
	p.unexpected(`a line break or ";"`)
}
