package cli

import (
	"io"
	"regexp"
	"strings"
)

// lastColumn matches a line up to the beginning of its last column. Columns are at least two spaces apart.
var lastColumn = regexp.MustCompile(`^.*\S {2,}`)

// PrintWrapped is like Print, but breaks lines at spaces if they are wider than the terminal. The text may be
// prose, or already be laid out in columns. A continuation line is aligned with the last column, or simply
// indented if that column is too narrow.
func PrintWrapped(w io.Writer, text Text) error {
	g := grid{limit: terminalWidth(w), measure: displayWidth}
	if g.limit == 0 {
		return Print(w, text)
	}

	// Escaping and tab expansion make the text longer, so apply them before measuring it.
	var escaped, wrapped Text
	for _, s := range text {
		escaped = append(escaped, span{s.style, strings.ReplaceAll(escapeLines(s.text), "\t", "    ")})
	}

	offset := 0
	for line := range strings.Lines(escaped.String()) {
		content := strings.TrimSuffix(line, "\n")
		column := lastColumn.FindString(content)
		indent := g.measure(column)
		if column == "" || g.limit-indent < max(minWrapWidth, g.widestWord(Plain.Text(content[len(column):]))) {
			indent = len(content) - len(strings.TrimLeft(content, " ")) + 2*columnGap
		}

		for i, part := range g.wrap(escaped.slice(offset, offset+len(content)), g.limit, g.limit-indent) {
			if i > 0 {
				wrapped = append(wrapped, span{Plain, "\n"})
				part = Join(strings.Repeat(" ", indent), part)
			}
			wrapped = append(wrapped, g.outdent(part)...)
		}
		wrapped = append(wrapped, span{Plain, line[len(content):]})
		offset += len(line)
	}
	return Print(w, wrapped)
}

// outdent removes just enough leading spaces to make a line fit the width limit. If removing them all would
// not help, it returns the line unchanged.
func (g grid) outdent(line Text) Text {
	text := line.String()
	excess := g.measure(text) - g.limit
	if excess <= 0 || excess > len(text)-len(strings.TrimLeft(text, " ")) {
		return line
	}
	return line.slice(excess, len(text))
}
