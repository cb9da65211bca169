package cli

import (
	"io"
	"regexp"
	"strings"
)

// lastColumn matches a line up to the beginning of its last column. Columns are at least two spaces apart.
var lastColumn = regexp.MustCompile(`^.*\S {2,}`)

// PrintWrapped works like Print, for lines that the server has already laid out in columns. A line that is wider than
// the terminal breaks at spaces. It continues in its last column, or with an indent if that column is too narrow.
func PrintWrapped(w io.Writer, text Text) error {
	g := grid{limit: terminalWidth(w), measure: displayWidth}
	if g.limit == 0 {
		return Print(w, text)
	}
	// Escapes take room, so they must be in the text before it is measured.
	var escaped, wrapped Text
	for _, s := range text {
		escaped = append(escaped, span{s.style, escapeLines(s.text)})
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
				wrapped = append(wrapped, span{Plain, "\n" + strings.Repeat(" ", indent)})
			}
			wrapped = append(wrapped, part...)
		}
		wrapped = append(wrapped, span{Plain, line[len(content):]})
		offset += len(line)
	}
	return Print(w, wrapped)
}
