package schema

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

// maxErrors is the maximum number of errors that Validate reports.
const maxErrors = 20

// An Error describes one error in a schema, with its position.
type Error struct {
	// Line and Column count from 1, and Column counts runes. Both are zero if the position is unknown.
	Line, Column int
	// Word is the offending word. It is empty if there is none, as at the end of the text.
	Word string
	// Message says what is wrong.
	Message string
	// Hint suggests a correction. It may be empty.
	Hint string
	// Syntax is true if the text cannot be parsed. It is false for a semantic error, such as an unknown name.
	Syntax bool
	// Expected describes what the grammar requires at this position, such as "the name of a type". It is set
	// only if the parser found an unexpected word or an unexpected end of the text.
	Expected string
}

// Error returns the position, the word, the message and the hint on one line.
func (e *Error) Error() string {
	var b strings.Builder
	if e.Line > 0 {
		fmt.Fprintf(&b, "line %d, column %d: ", e.Line, e.Column)
	}
	if e.Word != "" {
		b.WriteString(QuoteWord(e.Word) + ": ")
	}
	b.WriteString(e.Message)
	if e.Hint != "" {
		b.WriteString(" (" + e.Hint + ")")
	}
	return b.String()
}

// Errors lists between 1 and 20 errors in a schema, in source order. Every error from [Parse] and [Validate]
// has this type.
type Errors []*Error

// Error returns the messages of all errors, one per line.
func (es Errors) Error() string {
	lines := make([]string, len(es))
	for i, e := range es {
		lines[i] = e.Error()
	}
	return strings.Join(lines, "\n")
}

// Unwrap lets errors.As find a single *Error.
func (es Errors) Unwrap() []error {
	out := make([]error, len(es))
	for i, e := range es {
		out[i] = e
	}
	return out
}

// QuoteWord quotes w for an error message, and truncates it after 80 characters.
func QuoteWord(w string) string {
	const maxLen = 80
	// The word may be megabytes long and may be quoted for every item of a batch, so convert only its
	// beginning to runes.
	w = w[:min(len(w), (maxLen+1)*utf8.UTFMax)]
	if r := []rune(w); len(r) > maxLen {
		return strconv.QuoteToGraphic(string(r[:maxLen])) + "..."
	}
	return strconv.QuoteToGraphic(w)
}

// ErrorAt returns an Error with the given position, offending word and formatted message.
func ErrorAt(pos Pos, word, format string, args ...any) *Error {
	return &Error{Line: pos.Line, Column: pos.Column, Word: word, Message: fmt.Sprintf(format, args...)}
}

// DidYouMean returns a hint such as `did you mean "viewer"?` for a misspelled word. It picks the most similar
// candidate, and returns "" if none is close. It gives up after about a millisecond, so that a hostile schema
// cannot make errors expensive.
func DidYouMean(word string, candidates []string) string {
	const maxLen = 64
	// budget counts the pairs of bytes that may still be compared.
	budget := 200_000
	if len(word) > maxLen {
		return ""
	}

	// Allow one edit for every three bytes in the word, and at least one edit.
	best := ""
	bestDistance := 1 + max(1, len(word)/3)
	for _, c := range candidates {
		if len(c) > maxLen || abs(len(c)-len(word)) > bestDistance {
			continue
		}
		budget -= (len(word) + 4) * (len(c) + 4)
		if budget < 0 {
			break
		}

		// Of two equally similar names, prefer the longer one: typing errors often
		// drop letters.
		d := editDistance(word, c)
		if d < bestDistance || (d == bestDistance && best != "" && len(c) > len(best)) {
			best, bestDistance = c, d
		}
	}

	if best == "" {
		return ""
	}
	return fmt.Sprintf("did you mean %q?", best)
}

// editDistance returns the edit distance between two strings. An edit inserts, deletes or replaces one byte,
// or swaps two adjacent bytes.
func editDistance(a, b string) int {
	// Only the last three rows of the dynamic programming table are needed.
	before := make([]int, len(b)+1)
	last := make([]int, len(b)+1)
	row := make([]int, len(b)+1)
	for j := range last {
		last[j] = j
	}
	for i := 1; i <= len(a); i++ {
		row[0] = i
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			row[j] = min(last[j]+1, row[j-1]+1, last[j-1]+cost)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				row[j] = min(row[j], before[j-2]+1)
			}
		}
		before, last, row = last, row, before
	}
	return last[len(b)]
}

func abs(n int) int {
	if n < 0 {
		return -n
	}
	return n
}
