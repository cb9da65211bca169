package graph

import (
	"bufio"
	"fmt"
	"io"
	"strings"
)

// textWriter writes indented lines. It keeps the first error for flush.
type textWriter struct{ b *bufio.Writer }

func newTextWriter(w io.Writer) textWriter { return textWriter{bufio.NewWriter(w)} }

// line writes one line without trailing spaces.
func (t textWriter) line(parts ...string) {
	_, _ = t.b.WriteString(strings.TrimRight(strings.Join(parts, ""), " ")) // Flush returns the error
	_ = t.b.WriteByte('\n')
}

func (t textWriter) flush() error { return t.b.Flush() }

// oneLine returns s on a single line. If s has line breaks or tabs, each run of white space becomes one space.
func oneLine(s string) string {
	if !strings.ContainsAny(s, "\n\t\r") {
		return s
	}
	return strings.Join(strings.Fields(s), " ")
}

// definitionText returns "name: kinds of subjects" for a relation and "name = expression" for a
// permission.
func definitionText(name, text string, isPermission bool) string {
	switch {
	case text == "":
		return name
	case isPermission:
		return name + " = " + oneLine(text)
	}
	return name + ": " + oneLine(text)
}

// Cut removes the nodes that are more than levels below t, and puts a TreeCut node in their place.
func (t *Tree) Cut(levels int) { t.cut(levels, levels, t) }

// cut keeps the given number of remaining levels below t and removes the rest. The text of the TreeCut
// node mentions the total number of levels and the enclosing relation or permission.
func (t *Tree) cut(levels, remaining int, enclosing *Tree) {
	if t.Relation != "" {
		enclosing = t
	}
	if remaining > 0 {
		for _, c := range t.Children {
			c.cut(levels, remaining-1, enclosing)
		}
		return
	}
	if len(t.Children) > 0 {
		text := fmt.Sprintf("omitted because it is more than %d levels deep; expand %s#%s separately", levels, enclosing.Object, enclosing.Relation)
		t.Children = []*Tree{{Kind: TreeCut, Text: text}}
	}
}

// Cut removes the steps that are more than levels below s, and puts a StepSkipped step in their place.
func (s *Step) Cut(levels int) { s.cut(levels, levels, s) }

// cut keeps the given number of remaining levels below s and removes the rest. The note of the
// StepSkipped step mentions the total number of levels and the enclosing relation or permission.
func (s *Step) cut(levels, remaining int, enclosing *Step) {
	if s.Relation != "" {
		enclosing = s
	}
	if remaining > 0 {
		for _, c := range s.Children {
			c.cut(levels, remaining-1, enclosing)
		}
		return
	}
	if len(s.Children) > 0 {
		note := fmt.Sprintf("omitted because it is more than %d levels deep; explain %s#%s separately", levels, enclosing.Object, enclosing.Relation)
		s.Children = []*Step{{Kind: StepSkipped, Note: note}}
	}
}
