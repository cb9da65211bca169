package catalog

import (
	"embed"
	"fmt"
	"slices"
	"strings"
)

// firstLine is the header that every catalog source begins with. Clusters store the source, so the British
// spelling cannot be changed.
const firstLine = "catalogue 1"

// sections maps the name of each section to the number of fields in its rows.
var sections = map[string]int{"kinds": 3, "verbs": 4, "roles": 5, "grants": 2, scopesSection: 3, accountsSection: 3, shippedSection: 2, servicesSection: 1}

//go:embed data/*.tsv
var data embed.FS

// A row is a line of a section, split at tabs.
type row struct {
	line int
	// entry is the ID of the kind or role that the row was generated from, if the row belongs to a Service.
	// Such rows have no line number.
	entry  string
	fields []string
}

// list splits field i at spaces. The field "-" stands for the empty list.
func (r row) list(i int) []string {
	if r.fields[i] == "-" {
		return nil
	}
	return strings.Fields(r.fields[i])
}

func (r row) errorf(format string, args ...any) error {
	if r.entry != "" {
		return &ServiceError{r.entry, fmt.Sprintf(format, args...)}
	}
	return fmt.Errorf("catalog, line %d: %s", r.line, fmt.Sprintf(format, args...))
}

// splitSections returns the rows of each section. It skips empty lines and lines that begin with '#'.
func splitSections(source []byte) (map[string][]row, error) {
	rows := map[string][]row{}
	section := ""
	lineNumber := 0
	for line := range strings.Lines(string(source)) {
		lineNumber++
		r := row{line: lineNumber}
		line = strings.TrimRight(line, "\r\n")

		name, isHead := strings.CutPrefix(line, "[")
		switch {
		case lineNumber == 1:
			if line != firstLine {
				return nil, r.errorf("the first line has to be %q", firstLine)
			}
		case line == "" || line[0] == '#':
			// The line is empty or a comment.
		case isHead:
			section = strings.TrimSuffix(name, "]")
			if _, known := sections[section]; !known || rows[section] != nil {
				return nil, r.errorf("%.100q is not a section or is a duplicate; the sections are [kinds], [verbs], [roles], [grants], [scopes], "+
					"[accounts], [shipped], [services], each once", line)
			}
			rows[section] = []row{}
		case section == "":
			return nil, r.errorf("a section, such as [roles], has to come before the rows")
		default:
			r.fields = strings.Split(line, "\t")
			if want := sections[section]; len(r.fields) != want {
				return nil, r.errorf("a row of [%s] has %d fields with tabs between, this has %d", section, want, len(r.fields))
			}
			if slices.Contains(r.fields, "") {
				return nil, r.errorf(`an empty field; write "-" for none`)
			}
			rows[section] = append(rows[section], r)
		}
	}

	for _, name := range []string{"grants", "kinds", "roles", "verbs"} {
		if rows[name] == nil {
			return nil, fmt.Errorf("catalog: the section [%s] is missing", name)
		}
	}
	return rows, nil
}
