package cli

import (
	"bufio"
	"fmt"
	"io"
	"strings"

	"github.com/fatih/color"
)

// A Style marks text as good, bad and so on. A terminal shows it as a color. Many readers see no color, so
// the words alone must convey the same meaning. Derive a style from a typed value, such as a decision, and
// never from untrusted text.
type Style int

// These are the styles.
const (
	Plain Style = iota
	// Good is green: allowed, proved, healthy, added.
	Good
	// Bad is red: denied, failed, critical, removed.
	Bad
	// Caution is yellow: conditional, inconclusive, changed, a warning.
	Caution
	// Heading is bold.
	Heading
	// Relation is blue: a step on the path from a subject to an object.
	Relation
)

// palette maps styles to colors. It uses only the basic ANSI colors, which each terminal adapts to its dark
// or light background.
var palette = map[Style]*color.Color{
	Good:     newColor(color.FgGreen),
	Bad:      newColor(color.FgRed),
	Caution:  newColor(color.FgYellow),
	Heading:  newColor(color.Bold),
	Relation: newColor(color.FgBlue),
}

// newColor returns a color that is always enabled. Each Escaper decides for itself whether to use color,
// whereas the color library's default looks only at standard output.
func newColor(a color.Attribute) *color.Color {
	c := color.New(a)
	c.EnableColor()
	return c
}

// A Text is a string that consists of styled spans. It contains no ANSI escape sequences: an Escaper adds
// them on output, after escaping the spans. Println and Table preserve the styles. Package fmt and templates
// print a Text as plain text.
type Text []span

type span struct {
	style Style
	text  string
}

// Text returns the given string styled with s.
func (s Style) Text(text string) Text { return Text{{s, text}} }

// Textf is like Text, but formats its arguments with fmt.Sprintf.
func (s Style) Textf(format string, args ...any) Text { return s.Text(fmt.Sprintf(format, args...)) }

// Lead applies the style to the part of text before the first separator, and leaves the rest plain. For
// example, with the separator ":", it styles the "yes" in "yes: user:ann can view doc:a".
func (s Style) Lead(text, separator string) Text {
	lead, _, _ := strings.Cut(text, separator)
	return Join(s.Text(lead), text[len(lead):])
}

// Verdict returns Good if isGood is set, and otherwise Bad.
func Verdict(isGood bool) Style {
	if isGood {
		return Good
	}
	return Bad
}

// Join concatenates parts without spaces. A Text keeps its styles, and any other value is formatted as by %v.
func Join(parts ...any) Text {
	var joined Text
	for _, part := range parts {
		switch part := part.(type) {
		case Text:
			joined = append(joined, part...)
		case string:
			joined = append(joined, span{Plain, part})
		default:
			joined = append(joined, span{Plain, fmt.Sprint(part)})
		}
	}
	return joined
}

// String returns t without its styles.
func (t Text) String() string {
	if len(t) == 1 {
		return t[0].text
	}
	var b strings.Builder
	for _, s := range t {
		b.WriteString(s.text)
	}
	return b.String()
}

// slice returns the byte range [start, end) of t, with its styles.
func (t Text) slice(start, end int) (part Text) {
	for _, s := range t {
		if from, to := max(start, 0), min(end, len(s.text)); from < to {
			part = append(part, span{s.style, s.text[from:to]})
		}
		start -= len(s.text)
		end -= len(s.text)
	}
	return part
}

// Print concatenates its arguments with Join and writes them to w. The output is colored only if w is an
// Escaper with color enabled, or a Buffer that wraps one.
func Print(w io.Writer, parts ...any) error {
	text := Join(parts...)
	escaper := escaperOf(w)
	if escaper == nil || !escaper.showsColor() {
		_, err := io.WriteString(w, text.String())
		return err
	}
	if buffer, isBuffered := w.(*Buffer); isBuffered {
		if err := buffer.Flush(); err != nil {
			return err
		}
	}
	return escaper.writeColored(text)
}

// Println works like Print, and ends the line.
func Println(w io.Writer, parts ...any) error { return Print(w, Join(parts...), "\n") }

// Warnf prints a line that begins with "warning:".
func Warnf(w io.Writer, format string, args ...any) {
	_ = Println(w, Caution.Text("warning:"), " ", fmt.Sprintf(format, args...))
}

// PrintFailure prints the error message of a failed command, prefixed with "pemba:".
func PrintFailure(w io.Writer, message string) {
	_ = Println(w, Bad.Text("pemba:"), " ", message)
}

// PrintProblem prints a message about a nonfatal problem, prefixed with "pemba:".
func PrintProblem(w io.Writer, message string) {
	_ = Println(w, Caution.Text("pemba:"), " ", message)
}

// A Buffer is a bufio.Writer that remembers its destination, so that Print and Table can still detect a
// terminal.
type Buffer struct {
	*bufio.Writer
	destination io.Writer
}

// NewBuffer returns a Buffer that writes to w.
func NewBuffer(w io.Writer) *Buffer { return &Buffer{bufio.NewWriter(w), w} }

// escaperOf returns w as an Escaper, unwrapping a Buffer if necessary. It returns nil for any other writer.
func escaperOf(w io.Writer) *Escaper {
	if buffer, isBuffered := w.(*Buffer); isBuffered {
		w = buffer.destination
	}
	escaper, _ := w.(*Escaper)
	return escaper
}
