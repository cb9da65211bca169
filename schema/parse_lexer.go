package schema

import (
	"strings"
	"unicode/utf8"

	"github.com/pemba-authz/pemba/tuple"
)

type tokenKind uint8

const (
	tokenEOF    tokenKind = iota
	tokenWord             // a keyword or a name, which may contain "/" and "."
	tokenPunct            // a punctuation character or an operator
	tokenQuoted           // a name in backquotes, which the token's text omits
)

// A token is a word or punctuation of a schema.
type token struct {
	kind     tokenKind
	text     string
	pos      Pos
	offset   int       // the byte offset in the source
	newline  bool      // whether a line break precedes the token
	comments []comment // the comments between the previous token and this one
}

type comment struct {
	text    string // normalized by tidyComment
	newline bool   // whether a line break precedes the comment
}

// A lexer splits a schema into tokens. It never backtracks, so it takes linear time.
type lexer struct {
	src    string
	offset int // offset of the next byte
	line   int
	col    int
	end    int // offset after the last token
}

func newLexer(src string) *lexer { return &lexer{src: src, line: 1, col: 1} }

func (l *lexer) pos() Pos { return Pos{l.line, l.col} }

// peek returns the byte i positions ahead, or 0 beyond the end of the source.
func (l *lexer) peek(i int) byte {
	if l.offset+i < len(l.src) {
		return l.src[l.offset+i]
	}
	return 0
}

// skip advances by n bytes, which must end at a rune boundary.
func (l *lexer) skip(n int) {
	for _, r := range l.src[l.offset : l.offset+n] {
		if r == '\n' {
			l.line++
			l.col = 1
		} else {
			l.col++
		}
	}
	l.offset += n
}

// next returns the next token. At the end of the source, its kind is tokenEOF.
func (l *lexer) next() (token, *Error) {
	t := token{}
	if err := l.skipBlanks(&t); err != nil {
		return t, err
	}
	t.pos = l.pos()
	t.offset = l.offset

	n := 0
	switch c := l.peek(0); {
	case l.offset == len(l.src):
		return t, nil
	case isWordByte(c):
		t.kind, n = tokenWord, l.wordLen()
	case c == '`':
		name, _, closed := strings.Cut(l.src[l.offset+1:], "`")
		if !closed || !tuple.ValidType(name) {
			return t, ErrorAt(t.pos, "`", "expected a name of letters, digits, '_', '-', '.' and '/', and another backquote")
		}
		t.kind, n = tokenQuoted, len(name)+2
	case strings.HasPrefix(l.src[l.offset:], "->"):
		t.kind, n = tokenPunct, 2
	case strings.HasPrefix(l.src[l.offset:], "..."):
		t.kind, n = tokenPunct, 3
	case strings.IndexByte("{}()<>|&+-=:;,.#*", c) >= 0:
		t.kind, n = tokenPunct, 1
	case c == '"' || c == '\'':
		// A quote begins the path of an import, which the parser reads itself.
		t.kind, n = tokenPunct, 1
	default:
		_, n = utf8.DecodeRuneInString(l.src[l.offset:])
		return t, ErrorAt(t.pos, l.src[l.offset:l.offset+n], "unexpected character")
	}

	t.text = strings.Trim(l.src[l.offset:l.offset+n], "`")
	l.skip(n)
	l.end = l.offset
	return t, nil
}

// wordLen returns the length of the word at l.offset. A word may have parts that are joined by "/", as in
// "acme/doc", or by dots, as in "iam.keys.list".
func (l *lexer) wordLen() int {
	n := 0
	for l.continuesWord(n) {
		n++
	}
	return n
}

// continuesWord reports whether the byte n positions ahead belongs to the current word.
func (l *lexer) continuesWord(n int) bool {
	switch l.peek(n) {
	case '/':
		return isWordByte(l.peek(n + 1))
	case '.':
		return isWordByte(l.peek(n+1)) && !l.isArrow(n)
	}
	return isWordByte(l.peek(n))
}

// isWord reports whether s is exactly one word.
func isWord(s string) bool { return s != "" && isWordByte(s[0]) && newLexer(s).wordLen() == len(s) }

// isArrow reports whether the dot at offset n begins an arrow such as ".any(view)". The dot must be followed
// by a word, optional white space, and "(".
func (l *lexer) isArrow(n int) bool {
	n++
	for isWordByte(l.peek(n)) {
		n++
	}
	return strings.HasPrefix(strings.TrimLeft(l.src[l.offset+n:], " \t\r\n"), "(")
}

// skipBlanks advances to the next token and records line breaks and comments in t.
func (l *lexer) skipBlanks(t *token) *Error {
	for l.offset < len(l.src) {
		switch c := l.peek(0); {
		case c == '\n':
			t.newline = true
			l.skip(1)
		case c == ' ' || c == '\t' || c == '\r':
			l.skip(1)
		case c == '/' && l.peek(1) == '/':
			l.comment(t, endOfLine(l.src, l.offset)-l.offset)
		case c == '/' && l.peek(1) == '*':
			n := strings.Index(l.src[l.offset+2:], "*/")
			if n < 0 {
				return ErrorAt(l.pos(), "/*", "unterminated comment: \"*/\" is missing")
			}
			l.comment(t, n+len("/**/"))
		default:
			return nil
		}
	}
	return nil
}

// comment consumes a comment of n bytes and adds it to t.
func (l *lexer) comment(t *token, n int) {
	text := l.src[l.offset : l.offset+n]
	t.comments = append(t.comments, comment{tidyComment(text), t.newline})
	t.newline = t.newline || strings.Contains(text, "\n")
	l.skip(n)
}

// tidyComment normalizes the indentation of a block comment, so that printing and reparsing it gives the same
// text at any depth. If every line after the first starts with "*", the stars are aligned. Otherwise the
// common indentation of those lines is removed.
func tidyComment(text string) string {
	lines := strings.Split(text, "\n")
	for i := range lines {
		lines[i] = strings.TrimRight(lines[i], " \t\r")
	}

	rest := lines[1:]
	starred := true
	first := true
	indent := ""
	for _, line := range rest {
		body := strings.TrimLeft(line, " \t")
		if body == "" {
			continue
		}
		starred = starred && body[0] == '*'
		blank := line[:len(line)-len(body)]
		if first {
			indent = blank
			first = false
		}
		indent = commonPrefix(indent, blank)
	}

	for i, line := range rest {
		switch {
		case line == "":
		case starred:
			rest[i] = " " + strings.TrimLeft(line, " \t")
		default:
			rest[i] = strings.TrimPrefix(line, indent)
		}
	}
	return strings.Join(lines, "\n")
}

func commonPrefix(a, b string) string {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return a[:n]
}

func isWordByte(c byte) bool {
	return ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9') || c == '_'
}

// caveatBody reads a caveat's CEL source from after its "{" up to the matching "}",
// ignoring braces in strings and comments.
func (l *lexer) caveatBody(open Pos) (body string, pos Pos, err *Error) {
	start := l.offset
	depth := 0
	for i := start; i < len(l.src); {
		switch c := l.src[i]; {
		case c == '{':
			depth++
			i++
		case c == '}' && depth == 0:
			body, pos = l.trimmedBody(i)
			return body, pos, nil
		case c == '}':
			depth--
			i++
		case c == '/' && strings.HasPrefix(l.src[i:], "//"):
			i = endOfLine(l.src, i)
		case isWordByte(c), c == '"', c == '\'':
			n := celWordLen(l.src[i:])
			if n < 0 {
				l.skip(i - start)
				return "", Pos{}, ErrorAt(l.pos(), "", "unterminated string")
			}
			i += n
		default:
			i++
		}
	}
	return "", Pos{}, ErrorAt(open, "{", "unterminated caveat: \"}\" is missing")
}

// trimmedBody consumes the source up to the given offset. It returns that text with surrounding white space
// removed, and the position at which the trimmed text begins.
func (l *lexer) trimmedBody(end int) (string, Pos) {
	raw := l.src[l.offset:end]
	l.skip(len(raw) - len(strings.TrimLeft(raw, " \t\r\n")))
	pos := l.pos()
	body := strings.TrimRight(l.src[l.offset:end], " \t\r\n")
	l.skip(end - l.offset)
	return body, pos
}

func endOfLine(s string, i int) int {
	if n := strings.IndexByte(s[i:], '\n'); n >= 0 {
		return i + n
	}
	return len(s)
}

// celWordLen returns the length of the word or string literal at the start of s, or
// -1 for an unterminated string. CEL strings have single or triple quotes and the
// optional prefixes r (raw) and b (bytes).
func celWordLen(s string) int {
	n := 0
	raw := false
	for n < len(s) && isWordByte(s[n]) {
		n++
	}
	if n == len(s) || (s[n] != '"' && s[n] != '\'') {
		return n
	}

	switch strings.ToLower(s[:n]) {
	case "", "b":
	case "r", "br", "rb":
		raw = true
	default:
		return n
	}

	quote := s[n : n+1]
	if strings.HasPrefix(s[n:], strings.Repeat(quote, 3)) {
		quote = strings.Repeat(quote, 3)
	}
	for i := n + len(quote); i < len(s); i++ {
		switch {
		case strings.HasPrefix(s[i:], quote):
			return i + len(quote)
		case s[i] == '\\' && !raw:
			i++
		case s[i] == '\n' && len(quote) == 1:
			return -1
		}
	}
	return -1
}
