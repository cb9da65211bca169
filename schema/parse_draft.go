package schema

import (
	"slices"
	"unicode/utf8"

	"github.com/pemba-authz/pemba/internal/system/pace"
)

// maxDraftErrors limits how many syntax errors ParseDraft recovers from. Each error can cost a scan of the
// remaining text.
const maxDraftErrors = 500

// A Statement is a directive, a declaration, or a line within a declaration, as [ParseDraft] returns it. If
// the statement has a syntax error, its syntax tree holds only the part before the error, so names can be
// empty. Partials are not expanded.
type Statement struct {
	// Start is the position of the first token, and End is the position after the last one.
	Start, End Pos
	// Decl is set for a definition, a partial, a caveat or an import.
	Decl Decl
	// Member is set for a recognized line of a definition or a partial.
	Member Member
	// Body has the statements between the braces of a definition or a partial.
	Body []Statement
}

// ParseDraft parses a schema that is being edited, and returns its top-level statements. After a syntax error, it resumes
// at the next statement. It returns nil if source is longer than MaxSourceLen or is not UTF-8. The result is only for
// navigation and completion. Use Parse to get the errors, or a schema that can be validated and printed.
func ParseDraft(source string) []Statement {
	if checkSource(source, MaxSourceLen) != nil {
		return nil
	}
	p := &parser{pacer: pace.Unpaced(), lex: newLexer(source), schema: &Schema{}, flags: map[string]bool{}, draft: &draft{}}
	p.advance()
	p.file()
	return p.draft.statements
}

// draft is the state that a parser needs for ParseDraft.
type draft struct {
	statements []Statement
	// body has the members of the current declaration.
	body []Statement
	// end is the position just past the last consumed token.
	end Pos
	// current is the last token that the lexer has returned. Unlike parser.tok, it survives an error.
	current token
	errors  int
}

// next returns the next token from l. It turns a lexical error into the punctuation token "?", which no
// grammar rule accepts.
func (d *draft) next(l *lexer) token {
	d.end = l.pos()
	t, err := l.next()
	if err != nil {
		_, n := utf8.DecodeRuneInString(l.src[l.offset:])
		if l.peek(0) == '/' && l.peek(1) == '*' {
			n = len(l.src) - l.offset
		}
		t = token{kind: tokenPunct, text: "?", pos: l.pos(), offset: l.offset, newline: t.newline}
		l.skip(n)
	}
	d.current = t
	return t
}

// endDraftDeclaration records a top-level statement that began at the given position. The slice holds the
// statement's declaration, if it has one. It does nothing unless the parser is parsing a draft.
func (p *parser) endDraftDeclaration(start Pos, added []Decl) {
	if p.draft == nil {
		return
	}
	p.resume(start, func() bool { return p.isDeclaration() || (p.tok.newline && (p.is("use") || p.is("import"))) })
	s := Statement{Start: start, End: p.draft.end, Body: p.draft.body}
	if len(added) > 0 {
		s.Decl = added[0]
	}
	p.draft.statements = append(p.draft.statements, s)
	p.draft.body = nil
}

// endDraftMember records a member that began at the given position.
func (p *parser) endDraftMember(start Pos, m Member) {
	if p.draft == nil {
		return
	}
	p.resume(start, func() bool { return p.tok.newline || p.is("relation") || p.is("permission") || p.is("}") })
	p.draft.body = append(p.draft.body, Statement{Start: start, End: p.draft.end, Member: m})
}

// lacksClosingBrace reports whether a draft is missing a "}". It detects this when a new declaration begins
// where a member is expected.
func (p *parser) lacksClosingBrace() bool { return p.draft != nil && p.isDeclaration() }

func (p *parser) isDeclaration() bool {
	return p.is("definition") || p.is("caveat") || (p.is("partial") && p.flags["partial"])
}

// resume recovers from a syntax error, if there is one. It clears the error and skips tokens until isNext
// returns true. To guarantee progress, it never stops at the start of the failed statement.
func (p *parser) resume(start Pos, isNext func() bool) {
	if p.err == nil || p.draft.errors == maxDraftErrors {
		return
	}
	p.draft.errors++
	p.err = nil
	p.depth = 0
	p.tok = p.draft.current
	for p.tok.kind != tokenEOF && (p.tok.pos == start || !isNext()) {
		p.advance()
	}
	p.pendingComments = nil
}

// UseFlags returns the supported flags of the use directive, sorted.
func UseFlags() []string {
	var flags []string
	for flag, isSupported := range useFlags {
		if isSupported {
			flags = append(flags, flag)
		}
	}
	slices.Sort(flags)
	return flags
}
