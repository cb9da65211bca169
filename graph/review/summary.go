package review

import (
	"cmp"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/tuple"
)

// A Kind classifies paths and the lines of a summary, which are sorted by it. The API uses the same numbers.
type Kind uint8

const (
	// KindUnknown is for rows whose check has failed or whose paths are not known.
	KindUnknown Kind = iota + 1
	// KindWildcard is for paths that begin with a wildcard.
	KindWildcard
	// KindException is for subjects that are denied in spite of a wildcard.
	KindException
	// KindDirect is for a tuple that names both the subject and the object.
	KindDirect
	// KindIndirect is for paths through groups or other objects.
	KindIndirect
)

// describe returns the kind and the short description of paths that are needed together.
func describe(paths []reason.Path) (Kind, string) {
	kind := KindIndirect
	var phrases []string
	for _, p := range paths {
		k, phrase := describeOne(p)
		kind = min(kind, k)
		if !slices.Contains(phrases, phrase) {
			phrases = append(phrases, phrase)
		}
	}
	return kind, strings.Join(phrases, " and ")
}

// describeOne names the group that is closest to the object, because that group was given the access.
func describeOne(p reason.Path) (Kind, string) {
	switch {
	case len(p) == 0:
		return KindDirect, "as the object itself"
	case p[0].Tuple.Subject.IsWildcard():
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

// A Line of a summary counts the rows of one permission that have paths with the same description.
type Line struct {
	Permission string
	// Type is the type of what is counted: the subjects of an object, or the objects of a subject.
	Type string
	Kind Kind
	// Via is the Path.Via of the paths. It is empty for rows without paths.
	Via string
	// Rows counts the rows. Conditional and Expiring count those whose paths of this line all need a caveat,
	// and all expire.
	Rows, Conditional, Expiring int
	// Text says the same in words, such as "1,251 users through group:all-staff". It omits Conditional and Expiring.
	Text string
}

// Summary returns the lines of each permission, sorted by kind and then by falling size. A row with different
// paths counts in several lines. isSubject is Question.IsSubject. Summary calls pause regularly, and returns its error.
func (r *Review) Summary(isSubject bool, pause func() error) (lines []Line, err error) {
	counted := func(row *Row) tuple.Subject {
		if isSubject {
			return tuple.Subject{Type: row.Object.Type, ID: row.Object.ID}
		}
		return row.Subject
	}
	err = pace.Run(pause, func(pacer *pace.Pacer) error {
		for rows := r.Rows; len(rows) > 0; {
			n := 1
			for n < len(rows) && rows[n].Permission == rows[0].Permission && counted(&rows[n]).Type == counted(&rows[0]).Type {
				pacer.Step(1)
				n++
			}
			lines = append(lines, summarize(pacer, rows[:n], counted)...)
			rows = rows[n:]
		}
		return nil
	})
	return lines, err
}

// summarize returns the sorted lines for rows of one permission. counted returns the subject or object that a row counts.
func summarize(pacer *pace.Pacer, rows []Row, counted func(*Row) tuple.Subject) []Line {
	var lines []Line
	// indexes maps a line without its counts to its index.
	indexes := map[Line]int{}
	// examples holds the first counted object or subject of each line.
	var examples []tuple.Subject
	for i := range rows {
		pacer.Step(1 + len(rows[i].Paths))
		example := counted(&rows[i])
		for _, part := range rows[i].parts(example.Type) {
			key := Line{Permission: part.Permission, Type: part.Type, Kind: part.Kind, Via: part.Via}
			index, isKnown := indexes[key]
			if !isKnown {
				index = len(lines)
				indexes[key] = index
				lines, examples = append(lines, key), append(examples, example)
			}
			if example.IsWildcard() {
				examples[index] = example
			}
			lines[index].Rows++
			lines[index].Conditional += part.Conditional
			lines[index].Expiring += part.Expiring
		}
	}
	for i := range lines {
		pacer.Step(1)
		lines[i].Text = lines[i].text(examples[i])
	}
	slices.SortFunc(lines, func(a, b Line) int {
		pacer.Step(1)
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(b.Rows, a.Rows), strings.Compare(a.Via, b.Via))
	})
	return lines
}

// parts returns what the row adds to the lines of a summary that counts objects of type typ.
func (r *Row) parts(typ string) []Line {
	switch {
	case r.Outcome == graph.OutcomeDenied:
		return []Line{{Permission: r.Permission, Type: typ, Kind: KindException}}
	case len(r.Paths) == 0:
		return []Line{{Permission: r.Permission, Type: typ, Kind: KindUnknown}}
	}
	var parts []Line
	for _, p := range r.Paths {
		i := slices.IndexFunc(parts, func(l Line) bool { return l.Via == p.Via })
		if i < 0 {
			i = len(parts)
			parts = append(parts, Line{Permission: r.Permission, Type: typ, Kind: p.Kind, Via: p.Via, Conditional: 1, Expiring: 1})
		}
		if !p.IsConditional {
			parts[i].Conditional = 0
		}
		if p.Expires == 0 {
			parts[i].Expiring = 0
		}
	}
	return parts
}

// text returns the value of l.Text. example is one of the counted objects, and the wildcard if that is among them.
func (l *Line) text(example tuple.Subject) string {
	who := graph.Thousands(l.Rows) + " " + impact.Plural(l.Type, "IDs")
	switch {
	case example.IsWildcard():
		who = "all " + impact.Plural(l.Type, "subjects")
	case l.Rows == 1:
		who = example.String()
	}
	switch l.Kind {
	case KindException:
		return who + " excepted from " + l.Type + ":*"
	case KindUnknown:
		return who + " with an unknown decision or path"
	}
	return who + " " + l.Via
}

// count returns a text such as "1 row" or "1,251 rows".
func count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return graph.Thousands(n) + " " + noun
}
