package cli

import (
	"cmp"
	"io"
	"math"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/width"
)

// A Table prints rows in aligned columns. In a pipe or a file, each row is one line. If a table is too wide
// for the terminal, it uses the first of these layouts that fits:
//
//  1. If Keys is set, the columns are split across several tables.
//  2. Long cells wrap within their column.
//  3. Each row becomes a paragraph or, if there is a Header, a list of headings and values.
//
// Text is never truncated, and lines break only at spaces, so an ID can always be copied. A word that is
// wider than the terminal is left for the terminal to wrap.
type Table struct {
	// Header names the columns. It may be empty. A table without rows prints nothing.
	Header []string
	// Keys is the number of leading columns that identify a row. If the table is split because it is too
	// wide, each part repeats these columns.
	Keys int
	// PipeWidth replaces the terminal width when the output is a pipe or a file. A wider table is split if
	// Keys is set. Zero means no limit.
	PipeWidth int
	// AlignRight right-aligns all cells, which suits numbers.
	AlignRight bool
	// TextColumns is the number of leading columns that stay left-aligned even if AlignRight is set.
	TextColumns int

	rows [][]Text
}

const (
	// columnGap is the number of spaces between two columns.
	columnGap = 2
	// minWrapWidth is the smallest width that a column may be narrowed to. It is wide enough for a number and
	// its unit.
	minWrapWidth = 20
)

// Add appends a row. Each cell is a Text, or any other value, which is formatted with %v. Newlines and tabs
// in a cell are escaped, so its content cannot fake another row or column.
func (t *Table) Add(cells ...any) { AddRow(t, cells) }

// AddRow works like Table.Add for cells in a slice.
func AddRow[C any](t *Table, cells []C) {
	row := make([]Text, len(cells))
	for i, cell := range cells {
		row[i] = Join(cell)
	}
	t.rows = append(t.rows, row)
}

// Print writes the table to w.
func (t *Table) Print(w io.Writer) error {
	if len(t.rows) == 0 {
		return nil
	}

	g := grid{
		hasHeader:   len(t.Header) > 0,
		alignRight:  t.AlignRight,
		textColumns: t.TextColumns,
		limit:       cmp.Or(t.PipeWidth, math.MaxInt),
		measure:     utf8.RuneCountInString,
	}

	escape := strings.NewReplacer("\n", `\u000a`, "\t", `\u0009`).Replace
	if escaperOf(w) != nil {
		// Escaping makes text longer, so escape the cells before measuring them.
		escape = func(text string) string { return Escape(text, "") }
	}
	g.rows = t.cells(escape)

	columns := terminalWidth(w)
	isTerminal := columns > 0
	if isTerminal {
		g.limit = columns
		g.measure = displayWidth
	}
	parts := g.split(t.Keys)
	if isTerminal && slices.ContainsFunc(parts, grid.needsRecords) {
		parts = g.records()
	}

	for i, part := range parts {
		if i > 0 {
			if err := Println(w); err != nil {
				return err
			}
		}

		widths := part.widths()
		if isTerminal {
			widths = part.narrowedWidths()
		}
		for _, row := range part.rows {
			lines := []Text{part.line(row, widths)}
			if isTerminal {
				lines = part.fit(row, widths)
			}
			for _, line := range lines {
				if err := Println(w, line); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// cells returns the header and the rows with every cell escaped. Short rows are padded with empty cells.
func (t *Table) cells(escape func(string) string) [][]Text {
	rows := t.rows
	columns := 0
	if len(t.Header) > 0 {
		var header []Text
		for _, name := range t.Header {
			header = append(header, Heading.Text(name))
		}
		rows = append([][]Text{header}, rows...)
	}
	for _, row := range rows {
		columns = max(columns, len(row))
	}
	escaped := make([][]Text, len(rows))
	for r, row := range rows {
		escaped[r] = make([]Text, columns)
		for c, cell := range row {
			for _, s := range cell {
				escaped[r][c] = append(escaped[r][c], span{s.style, escape(s.text)})
			}
		}
	}
	return escaped
}

// A grid is a table, or a part of one, that is being laid out.
type grid struct {
	// rows is not empty, and all rows have the same length. If hasHeader is true, the first row is the
	// header.
	rows        [][]Text
	hasHeader   bool
	alignRight  bool
	textColumns int

	// limit is the maximum line width, in the units that the measure function returns.
	limit   int
	measure func(string) int
}

// widths returns the width of the widest cell in each column.
func (g grid) widths() []int {
	widths := make([]int, len(g.rows[0]))
	for _, row := range g.rows {
		for c, cell := range row {
			widths[c] = max(widths[c], g.measure(cell.String()))
		}
	}
	return widths
}

// lineWidth returns the width of a line with columns of the given widths.
func (g grid) lineWidth(widths []int) int {
	total := 0
	for _, w := range widths {
		total += w + columnGap
	}
	if g.alignRight {
		return total
	}
	return total - columnGap
}

// split divides a wide grid into several grids that fit the width limit. The argument is the number of
// leading key columns, which are repeated in each grid. Each grid also has at least one other column.
func (g grid) split(keys int) (parts []grid) {
	widths := g.widths()
	if keys == 0 || keys >= len(widths) {
		return []grid{g}
	}
	for start := keys; start < len(widths); {
		end := start + 1
		for end < len(widths) && g.lineWidth(slices.Concat(widths[:keys], widths[start:end+1])) <= g.limit {
			end++
		}
		part := g
		part.rows = nil
		for _, row := range g.rows {
			part.rows = append(part.rows, slices.Concat(row[:keys], row[start:end]))
		}
		parts = append(parts, part)
		start = end
	}
	return parts
}

// narrowedWidths shrinks the column widths until the grid fits its width limit, or no column can shrink
// further. It shrinks the widest columns first.
//
// The first column keeps its width and never wraps, which makes the start of each row easy to see. If the
// grid has a header, no column becomes narrower than its longest word.
func (g grid) narrowedWidths() []int {
	widths := g.widths()
	floors := slices.Clone(widths)
	for c := 1; c < len(widths); c++ {
		floors[c] = min(widths[c], minWrapWidth)
		if !g.hasHeader && c == len(widths)-1 {
			// Let the last column shrink below its longest word. A row whose word no longer fits is printed
			// as a paragraph, and the other rows stay aligned.
			continue
		}
		for _, row := range g.rows {
			floors[c] = max(floors[c], g.widestWord(row[c]))
		}
	}
	for excess := g.lineWidth(widths) - g.limit; excess > 0; excess-- {
		widest := -1
		for c := range widths {
			if widths[c] > floors[c] && (widest < 0 || widths[c] > widths[widest]) {
				widest = c
			}
		}
		if widest < 0 {
			break
		}
		widths[widest]--
	}
	return widths
}

func (g grid) widestWord(cell Text) (widest int) {
	for word := range strings.SplitSeq(cell.String(), " ") {
		widest = max(widest, g.measure(word))
	}
	return widest
}

// needsRecords reports whether g has a header and is too wide even with narrowed columns. Each of its rows
// must then be printed as a list of headings and values.
func (g grid) needsRecords() bool { return g.hasHeader && g.lineWidth(g.narrowedWidths()) > g.limit }

// records turns each row into its own two-column grid of headings and values. It omits empty cells.
func (g grid) records() (records []grid) {
	for _, row := range g.rows[1:] {
		record := grid{limit: g.limit, measure: g.measure}
		for c, cell := range row {
			if cell.String() != "" {
				record.rows = append(record.rows, []Text{g.rows[0][c], cell})
			}
		}
		if len(record.rows) > 0 {
			records = append(records, record)
		}
	}
	return records
}

// fit lays out one row and returns its lines. It wraps the cells within their columns if possible, and
// otherwise formats the row as a paragraph.
func (g grid) fit(row []Text, widths []int) (lines []Text) {
	if g.lineWidth(widths) > g.limit {
		// The grid is too wide, but this row's last cell may be short. Try to fit it into the remaining
		// width.
		widths = slices.Clone(widths)
		widths[len(widths)-1] -= g.lineWidth(widths) - g.limit
	}
	var cellsOfLines [][]Text
	for c, cell := range row {
		if g.widestWord(cell) > widths[c] {
			return g.paragraph(row)
		}
		for i, part := range g.wrap(cell, widths[c], widths[c]) {
			if i == len(cellsOfLines) {
				cellsOfLines = append(cellsOfLines, make([]Text, len(row)))
			}
			cellsOfLines[i][c] = part
		}
	}
	for _, cells := range cellsOfLines {
		lines = append(lines, g.line(cells, widths))
	}
	return lines
}

// paragraph joins the cells of a row and wraps them as running text. Continuation lines are indented, unless
// the indent would keep a long word from fitting.
func (g grid) paragraph(row []Text) []Text {
	lines := g.wrap(grid{measure: g.measure}.line(row, make([]int, len(row))), g.limit, g.limit-columnGap)
	for i := 1; i < len(lines); i++ {
		indent := columnGap
		if spare := g.limit - g.measure(lines[i].String()); spare >= 0 {
			indent = min(indent, spare)
		}
		lines[i] = Join(strings.Repeat(" ", indent), lines[i])
	}
	return lines
}

// wrap breaks text into lines at spaces, and returns at least one line. It takes separate width limits for
// the first line and for the remaining lines. A word that is too wide gets its own line.
func (g grid) wrap(text Text, first, rest int) (lines []Text) {
	// The current line is text[start:end]. The variables offset and used hold the next word's byte offset and
	// screen column.
	start := 0
	end := 0
	offset := 0
	used := 0
	limit := first
	for word := range strings.SplitSeq(text.String(), " ") {
		size := g.measure(word)
		if word != "" {
			if end > start && used+size > limit {
				lines = append(lines, text.slice(start, end))
				start = offset
				used = 0
				limit = rest
			}
			end = offset + len(word)
		}
		offset += len(word) + 1
		used += size + 1
	}
	return append(lines, text.slice(start, end))
}

// line formats cells as one line, padding each to its column's width. It adds no trailing spaces.
func (g grid) line(cells []Text, widths []int) (line Text) {
	spaces := 0
	for c, cell := range cells {
		text := cell.String()
		padding := max(widths[c]-g.measure(text), 0) + columnGap
		if g.alignRight && c >= g.textColumns {
			spaces += padding
			padding = 0
		}
		if text != "" {
			line = append(append(line, span{Plain, strings.Repeat(" ", spaces)}), cell...)
			spaces = 0
		}
		spaces += padding
	}
	return line
}

// displayWidth returns the number of columns that text takes on a terminal.
func displayWidth(text string) (columns int) {
	// This variation selector has no width of its own, but some terminals widen the preceding character. To
	// be safe, count it as one column.
	const emojiSelector = '\ufe0f'
	for _, r := range text {
		switch kind := width.LookupRune(r).Kind(); {
		case r != emojiSelector && unicode.In(r, unicode.Mn, unicode.Me, unicode.Cf):
		case kind == width.EastAsianWide || kind == width.EastAsianFullwidth:
			columns += 2
		default:
			columns++
		}
	}
	return columns
}
