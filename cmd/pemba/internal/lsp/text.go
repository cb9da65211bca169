package lsp

import (
	"sort"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"go.lsp.dev/protocol"
)

// A span is the half-open range of byte offsets [start, end).
type span struct{ start, end int }

// touches reports whether a cursor at offset is inside s or at one of its ends.
func (s span) touches(offset int) bool { return s.start <= offset && offset <= s.end }

// A unit is a unit of measure for columns and offsets. The protocol counts UTF-16 code units, and the parsers
// count runes.
type unit int

const (
	inBytes unit = iota
	inRunes
	inUTF16
)

// The schema parser, LSP and YAML each recognize a different set of line break characters. CRLF always counts
// as one line break.
const (
	schemaBreaks   = "\n"
	protocolBreaks = "\n\r"
	yamlBreaks     = "\n\r\u0085\u2028\u2029"
)

// A text converts between byte offsets and positions in logarithmic time. Lines and columns count from 0. It is immutable.
type text struct {
	content string
	// lines has the span of each line without its line break. It is never empty.
	lines []span
	// marks is a sorted table for converting offsets between bytes, runes and UTF-16. Each entry gives one
	// position in all three units. There is an entry at the start of the text and after each non-ASCII rune.
	// An ASCII character has length 1 in every unit, so it needs no entry.
	marks [][3]int
}

func newText(content, breaks string) *text {
	t := &text{content: content, lines: make([]span, 0, strings.Count(content, "\n")+1), marks: make([][3]int, 1)}
	start := 0
	for i := 0; i < len(content); {
		if c := content[i]; ('\r' < c && c < utf8.RuneSelf) || c == '\t' {
			i++
			continue
		}
		r, size := utf8.DecodeRuneInString(content[i:])
		if size > 1 {
			last := t.marks[len(t.marks)-1]
			ascii := i - last[inBytes]
			t.marks = append(t.marks, [3]int{i + size, last[inRunes] + ascii + 1, last[inUTF16] + ascii + utf16.RuneLen(r)})
		}
		if strings.HasPrefix(content[i:], "\r\n") {
			r, size = '\n', 2
		}
		if strings.ContainsRune(breaks, r) {
			t.lines = append(t.lines, span{start, i})
			start = i + size
		}
		i += size
	}
	t.lines = append(t.lines, span{start, len(content)})
	return t
}

// convert converts the offset n from one unit to another.
func (t *text) convert(n int, from, to unit) int {
	mark := t.marks[sort.Search(len(t.marks), func(i int) bool { return t.marks[i][from] > n })-1]
	return mark[to] + n - mark[from]
}

// offset converts a line and a column, measured in the unit u, to a byte offset. An out-of-range position is
// clamped to the end of the line or text.
func (t *text) offset(line, column int, u unit) int {
	if line >= len(t.lines) {
		return len(t.content)
	}
	l := t.lines[max(line, 0)]
	offset := min(t.convert(t.convert(l.start, inBytes, u)+max(column, 0), u, inBytes), l.end)
	// If the column points into the middle of a surrogate pair, do not split the rune.
	if l.start < offset && offset < l.end && !utf8.RuneStart(t.content[offset]) {
		offset--
	}
	return offset
}

func (t *text) offsetOf(p protocol.Position) int {
	return t.offset(int(p.Line), int(p.Character), inUTF16)
}

func (t *text) position(offset int) protocol.Position {
	line := sort.Search(len(t.lines), func(i int) bool { return t.lines[i].start > offset }) - 1
	l := t.lines[line]
	column := t.convert(min(offset, l.end), inBytes, inUTF16) - t.convert(l.start, inBytes, inUTF16)
	return protocol.Position{Line: uint32(line), Character: uint32(column)}
}

func (t *text) rangeOf(s span) protocol.Range {
	return protocol.Range{Start: t.position(s.start), End: t.position(s.end)}
}

func (t *text) slice(s span) string { return t.content[s.start:s.end] }

// trimmedLine returns the span of a line without leading and trailing white space. A line number that is out
// of range is clamped.
func (t *text) trimmedLine(line int) span {
	s := t.lines[max(0, min(line, len(t.lines)-1))]
	s.start = s.end - len(strings.TrimLeftFunc(t.slice(s), unicode.IsSpace))
	s.end = s.start + len(strings.TrimSpace(t.slice(s)))
	return s
}
