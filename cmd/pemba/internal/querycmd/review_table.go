package querycmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/review"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// pipeWidth is the maximum width of a review table if the output is not a terminal. Permission columns that
// do not fit go into another table.
const pipeWidth = 98

// A reviewTable shows the access to objects of one type. It has a line for each pair of subject and object,
// and a column for each permission.
type reviewTable struct {
	objectType  string
	permissions []string
	lines       []*reviewLine
	byPair      map[accessPair]*reviewLine
}

type accessPair struct{ subject, object string }

// A reviewLine holds the records of one subject and one object.
type reviewLine struct {
	accessPair
	records []*review.Record
}

// newReviewTables groups records into one table per object type. If a filter string is given, only lines that
// contain it are kept.
func newReviewTables(records []review.Record, filter string) (tables []*reviewTable) {
	byType := map[string]*reviewTable{}
	for i := range records {
		r := &records[i]
		typ, _, _ := strings.Cut(r.Object, ":")
		t := byType[typ]
		if t == nil {
			t = &reviewTable{objectType: typ, byPair: map[accessPair]*reviewLine{}}
			byType[typ] = t
			tables = append(tables, t)
		}
		if !slices.Contains(t.permissions, r.Permission) {
			t.permissions = append(t.permissions, r.Permission)
		}

		pair := accessPair{r.Subject, r.Object}
		if t.byPair[pair] == nil {
			t.byPair[pair] = &reviewLine{accessPair: pair}
			t.lines = append(t.lines, t.byPair[pair])
		}
		t.byPair[pair].records = append(t.byPair[pair].records, r)
	}

	for _, t := range tables {
		t.lines = slices.DeleteFunc(t.lines, func(l *reviewLine) bool {
			return !slices.ContainsFunc(l.records, func(r *review.Record) bool { return containsText(r, filter) })
		})
		slices.SortFunc(t.lines, func(a, b *reviewLine) int {
			return cmp.Or(strings.Compare(a.object, b.object), strings.Compare(a.subject, b.subject))
		})
	}
	return slices.DeleteFunc(tables, func(t *reviewTable) bool { return len(t.lines) == 0 })
}

// containsText reports whether any field of r contains the given substring, ignoring case.
func containsText(r *review.Record, text string) bool {
	if text == "" {
		return true
	}
	fields := []string{r.Subject, r.Permission, r.Object, r.Decision, r.Note, r.Expires, r.Via, r.Paths, r.Author, r.Time, r.Reason}
	return strings.Contains(strings.ToLower(strings.Join(fields, "\n")), strings.ToLower(text))
}

// record returns the line's record for permission, or nil if there is none. The receiver may be nil.
func (l *reviewLine) record(permission string) *review.Record {
	if l == nil {
		return nil
	}
	for _, r := range l.records {
		if r.Permission == permission {
			return r
		}
	}
	return nil
}

// cellMeanings is the legend for the table cells that are not self-explanatory.
var cellMeanings = [][2]string{
	{"if", "depends on a caveat"}, {"until", "expires"}, {"except", "denied in spite of a wildcard"},
	{"failed", "the check has failed"}, {"?", "not known, because the review is incomplete"},
}

// cell returns the table cell, such as "yes" or "-", for one permission on line l. If the subject has no
// record for that permission, a matching wildcard record is used instead.
func (t *reviewTable) cell(l *reviewLine, permission string, isComplete bool) string {
	r := l.record(permission)
	if r == nil && !isComplete {
		return "?"
	}
	if typ, id, _ := strings.Cut(l.subject, ":"); r == nil && !strings.Contains(id, "#") {
		r = t.byPair[accessPair{typ + ":" + tuple.Wildcard, l.object}].record(permission)
	}
	switch {
	case r == nil:
		return "-"
	case r.Decision == graph.OutcomeConditional.String():
		return "if"
	case r.Decision == graph.OutcomeDenied.String():
		return "except"
	case r.Decision != graph.OutcomeAllowed.String():
		return "failed"
	case r.Expires != "":
		return "until"
	}
	return "yes"
}

var cellStyles = map[string]cli.Style{"yes": cli.Good, "until": cli.Good, "if": cli.Caution, "?": cli.Caution, "except": cli.Bad, "failed": cli.Bad}

// printReviewTables prints the tables and a legend. The caller must check w for errors.
func printReviewTables(w io.Writer, tables []*reviewTable, scope pb.ReviewResponse_TargetKind, isComplete bool) {
	isUsed := map[string]bool{}
	var subtracted []string
	for _, t := range tables {
		names := func(object, subject string) []string {
			switch scope {
			case pb.ReviewResponse_TARGET_KIND_OBJECT:
				return []string{subject}
			case pb.ReviewResponse_TARGET_KIND_SUBJECT:
				return []string{object}
			}
			return []string{object, subject}
		}
		keys := names("OBJECT", "SUBJECT")
		table := cli.Table{Header: slices.Concat(keys, t.permissions), Keys: len(keys), PipeWidth: pipeWidth}

		for _, l := range t.lines {
			for _, r := range l.records {
				if name := t.objectType + "#" + r.Permission; strings.HasPrefix(r.Note, review.OnlySubtracted) && !slices.Contains(subtracted, name) {
					subtracted = append(subtracted, name)
				}
			}

			var row []any
			for _, name := range names(l.object, l.subject) {
				row = append(row, name)
			}
			for _, permission := range t.permissions {
				cell := t.cell(l, permission, isComplete)
				isUsed[cell] = true
				row = append(row, cellStyles[cell].Text(cell))
			}
			table.Add(row...)
		}

		fmt.Fprintln(w)
		_ = table.Print(w)
	}

	var legend []string
	for _, m := range cellMeanings {
		if isUsed[m[0]] {
			legend = append(legend, m[0]+": "+m[1])
		}
	}
	for _, name := range subtracted {
		legend = append(legend, name+": "+review.OnlySubtracted)
	}
	if len(legend) > 0 {
		fmt.Fprintf(w, "\n%s\n", strings.Join(legend, "\n"))
	}
}

// printPaths prints the tuple paths that grant the access shown in the tables, one tuple per line. A path
// that grants several permissions is printed only once.
func printPaths(w io.Writer, tables []*reviewTable) {
	for _, t := range tables {
		for _, l := range t.lines {
			var texts []string
			permissions := map[string][]string{}
			for _, r := range l.records {
				for _, text := range pathTexts(r) {
					if permissions[text] == nil {
						texts = append(texts, text)
					}
					permissions[text] = append(permissions[text], r.Permission)
				}
			}
			fmt.Fprintf(w, "\n%s on %s\n", l.subject, l.object)
			for _, text := range texts {
				fmt.Fprintf(w, "  %s%s\n", strings.Join(permissions[text], ", "), text)
			}
		}
	}
}

// pathTexts formats a record's optional note and each of its paths. Each string is meant to follow the
// permission name on the same line.
func pathTexts(r *review.Record) (texts []string) {
	if r.Note != "" {
		texts = append(texts, ": "+cli.OneLine(r.Note))
	}
	if r.Via == "" {
		return texts
	}

	authors := strings.Split(r.Author, review.PathSeparator)
	times := strings.Split(r.Time, review.PathSeparator)
	for i, path := range strings.Split(r.Paths, review.PathSeparator) {
		switch path {
		case review.MorePaths:
			texts = append(texts, ": there may be more paths")
			continue
		case "":
			texts = append(texts, ": as the object itself")
			continue
		}

		var lines []string
		for t := range strings.SplitSeq(path, " > ") {
			if !slices.Contains(lines, t) {
				lines = append(lines, t)
			}
		}
		if r.Time != "" && i < min(len(authors), len(times)) && times[i] != "?" {
			lines[0] += "\n      written by " + cli.OneLine(authors[i]) + " at " + times[i]
		}
		texts = append(texts, "\n    "+strings.Join(lines, "\n    "))
	}
	return texts
}
