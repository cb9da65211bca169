package review

import (
	"cmp"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/tuple"
)

// A Kind classifies how a path grants access. The lines of a summary are sorted by it. Its values match the
// API's enum.
type Kind uint8

const (
	// KindUnknown is for rows whose check has failed or whose paths are not known.
	KindUnknown Kind = iota + 1
	// KindWildcard is for access that a wildcard grants even to subjects that appear in no tuple.
	KindWildcard
	// KindException is for subjects that are denied in spite of a wildcard.
	KindException
	// KindDirect is for a tuple that names both the subject and the object.
	KindDirect
	// KindIndirect is for paths through groups or other objects.
	KindIndirect
)

// describe returns the kind and a short description of a set of paths that jointly grant access. Paths that
// begin with a wildcard must come last.
//
// A wildcard normally means public access. But if another path names the subject, the wildcard is only an
// on/off switch, as in "holder & role->can_edit".
func describe(paths []reason.Path) (Kind, string) {
	kind := KindIndirect
	var phrases []string
	for _, p := range paths {
		k, phrase := describeOne(p)
		if k == KindWildcard && !paths[0].StartsAtWildcard() {
			k = KindIndirect
			phrase = "with " + p[0].Tuple.Relation + " of " + p[0].Tuple.Object.String()
		}
		kind = min(kind, k)
		if !slices.Contains(phrases, phrase) {
			phrases = append(phrases, phrase)
		}
	}
	return kind, strings.Join(phrases, " and ")
}

// withWildcardsLast returns a copy of paths in which the paths that begin with a wildcard come last.
func withWildcardsLast(paths []reason.Path) []reason.Path {
	var named, wildcards []reason.Path
	for _, p := range paths {
		if p.StartsAtWildcard() {
			wildcards = append(wildcards, p)
		} else {
			named = append(named, p)
		}
	}
	return append(named, wildcards...)
}

// describeOne returns the kind and a short description of one path. For nested groups, it names the group
// closest to the object, because that is the group to which access was granted.
func describeOne(p reason.Path) (Kind, string) {
	switch {
	case len(p) == 0:
		return KindDirect, "as the object itself"
	case p.StartsAtWildcard():
		return KindWildcard, "through " + p[0].Tuple.Subject.String()
	case len(p) == 1:
		return KindDirect, "directly as " + p[0].Tuple.Relation
	}
	for _, step := range slices.Backward(p[1:]) {
		if step.Tuple.Subject.Relation != "" {
			return KindIndirect, "through " + step.Tuple.Subject.Object().String()
		}
	}
	return KindIndirect, "as " + p[0].Tuple.Relation + " of " + p[0].Tuple.Object.String()
}

// A Line is one line of a summary. It counts the rows that share a permission and a path description.
type Line struct {
	Permission string
	// Type is the type of the counted items. A review of one object counts subjects, and other reviews count
	// objects.
	Type string
	// IsOnlySubtracted is copied from Row.IsOnlySubtracted.
	IsOnlySubtracted bool
	Kind             Kind
	// Via is the Path.Via of the paths. It is empty for rows without paths.
	Via string
	// Rows is the number of rows in this line. Conditional and Expiring count the rows whose access depends
	// on a caveat or expires. A row counts only if that is true of all its paths in this line.
	Rows, Conditional, Expiring int
	// Text describes the line in words, such as "1,251 users through group:all-staff". It omits Conditional
	// and Expiring.
	Text string
}

// Summary groups the rows of each permission by how they get access. It returns one line per group, sorted by
// kind and then by descending size. A row with different paths counts in several lines. Summary calls pause
// regularly, and returns its error.
func (r *Review) Summary(pause func() error) (lines []Line, err error) {
	err = pace.Run(pause, func(pacer *pace.Pacer) error {
		for rows := r.Rows; len(rows) > 0; {
			n := 1
			for n < len(rows) && rows[n].Permission == rows[0].Permission && r.counted(&rows[n]).Type == r.counted(&rows[0]).Type {
				pacer.Step(1)
				n++
			}
			lines = append(lines, r.summarize(pacer, rows[:n])...)
			rows = rows[n:]
		}
		return nil
	})
	return lines, err
}

// counted returns the item that a summary counts for a row. This is the row's subject in a review of one
// object, and the row's object otherwise.
func (r *Review) counted(row *Row) tuple.Subject {
	if r.Scope == OfObject {
		return row.Subject
	}
	return tuple.Subject{Type: row.Object.Type, ID: row.Object.ID}
}

// summarize returns the sorted lines for rows of one permission.
func (r *Review) summarize(pacer *pace.Pacer, rows []Row) []Line {
	var lines []Line
	// indexes maps the kind and the description of a line to its index.
	indexes := map[part]int{}
	// examples holds the first counted object or subject of each line.
	var examples []tuple.Subject

	for i := range rows {
		row := &rows[i]
		pacer.Step(1 + len(row.Paths))
		example := r.counted(row)
		for _, p := range row.parts() {
			key := part{kind: p.kind, via: p.via}
			index, isKnown := indexes[key]
			if !isKnown {
				index = len(lines)
				indexes[key] = index
				lines = append(lines, Line{Permission: row.Permission, Type: example.Type, IsOnlySubtracted: row.IsOnlySubtracted, Kind: p.kind, Via: p.via})
				examples = append(examples, example)
			}

			if example.IsWildcard() {
				examples[index] = example
			}
			lines[index].Rows++
			lines[index].Conditional += p.conditional
			lines[index].Expiring += p.expiring
		}
	}

	for i := range lines {
		pacer.Step(1)
		lines[i].Text = lines[i].text(r.Scope, examples[i])
	}

	slices.SortFunc(lines, func(a, b Line) int {
		pacer.Step(1)
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(b.Rows, a.Rows), strings.Compare(a.Via, b.Via))
	})
	return lines
}

// A part is one row's contribution to one line of a summary. Its counts are 0 or 1.
type part struct {
	kind                  Kind
	via                   string
	conditional, expiring int
}

// parts returns one part for each line in which the row counts.
func (r *Row) parts() []part {
	switch {
	case r.Outcome == graph.OutcomeDenied:
		return []part{{kind: KindException}}
	case len(r.Paths) == 0:
		return []part{{kind: KindUnknown}}
	}

	var parts []part
	for _, p := range r.Paths {
		i := slices.IndexFunc(parts, func(other part) bool { return other.via == p.Via })
		if i < 0 {
			i = len(parts)
			parts = append(parts, part{kind: p.Kind, via: p.Via, conditional: 1, expiring: 1})
		}

		// A part is conditional or expiring only if all of its paths are.
		if !p.IsConditional {
			parts[i].conditional = 0
		}
		if p.Expires == 0 {
			parts[i].expiring = 0
		}
	}
	return parts
}

// text formats l.Text. The example must be one of the objects or subjects that the line counts, and must be
// the wildcard if there is one.
func (l *Line) text(scope Scope, example tuple.Subject) string {
	who := numfmt.Thousands(l.Rows) + " " + impact.Plural(l.Type, "IDs")
	switch {
	case scope == OfMany:
		who = numfmt.Count(l.Rows, "row")
	case example.IsWildcard():
		who = "all " + impact.Plural(l.Type, "subjects")
	case l.Rows == 1:
		who = example.String()
	}

	switch {
	case l.Kind == KindException && scope == OfMany:
		return who + " excepted from a wildcard"
	case l.Kind == KindException:
		return who + " excepted from " + l.Type + ":*"
	case l.Kind == KindUnknown:
		return who + " with an unknown decision or path"
	}
	return who + " " + l.Via
}
