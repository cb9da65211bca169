package scenario

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/datadriven"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/tuple"
)

// objects runs the command "objects". For each input line TYPE#PERMISSION@SUBJECT [SUBJECT...]
// [{CONTEXT}], it lists the objects on which the subjects have the permission.
func (r *Run) objects(d *datadriven.TestData) (string, error) {
	return r.eachLine(d, func(at, line string, contextual []tuple.Tuple) (string, error) {
		// parseQuery needs an object ID, so supply a placeholder.
		typ, rest, _ := strings.Cut(line, "#")
		q, err := parseQuery(typ + ":x#" + rest)
		if err != nil {
			return "", err
		}
		listed, err := r.Engine.Objects(at, graph.ObjectsQuery{
			Type:       typ,
			Permission: q.Permission,
			Subjects:   q.Subjects,
			Context:    q.Context,
			Contextual: contextual,
			Prefix:     argument(d, "prefix"),
		})
		return describeList(listed), err
	})
}

// subjects runs the command "subjects". For each input line OBJECT#PERMISSION@TYPE[#RELATION]
// [{CONTEXT}], it lists the subjects of that type that have the permission.
func (r *Run) subjects(d *datadriven.TestData) (string, error) {
	return r.eachLine(d, func(at, line string, contextual []tuple.Tuple) (string, error) {
		row, kind, ok := strings.Cut(line, "@")
		if !ok {
			return "", fmt.Errorf("a list of subjects is written OBJECT#PERMISSION@TYPE")
		}
		kind, context, _ := strings.Cut(kind, " ")
		typ, relation, _ := strings.Cut(kind, "#")
		// parseQuery needs a subject ID, so supply a placeholder.
		q, err := parseQuery(row + "@" + typ + ":x " + context)
		if err != nil {
			return "", err
		}
		listed, err := r.Engine.Subjects(at, graph.SubjectsQuery{
			Object:     q.Object,
			Permission: q.Permission,
			Type:       typ,
			Relation:   relation,
			Context:    q.Context,
			Contextual: contextual,
			Prefix:     argument(d, "prefix"),
		})
		return describeList(listed), err
	})
}

// explain runs the command "explain", which explains the result of each query in the input.
func (r *Run) explain(d *datadriven.TestData) (string, error) {
	return r.eachLine(d, func(at, line string, contextual []tuple.Tuple) (string, error) {
		q, err := parseQuery(line)
		if err != nil {
			return "", err
		}
		q.Contextual = contextual
		return r.Engine.Explain(at, q)
	})
}

// expand runs the command "expand". For each input line OBJECT#PERMISSION [{CONTEXT}], it prints
// the tree of usersets.
func (r *Run) expand(d *datadriven.TestData) (string, error) {
	depth := -1
	if text := argument(d, "depth"); text != "" {
		var err error
		depth, err = strconv.Atoi(text)
		if err != nil {
			return "", err
		}
	}
	return r.eachLine(d, func(at, line string, contextual []tuple.Tuple) (string, error) {
		row, context, _ := strings.Cut(line, " ")
		// parseQuery needs a subject, so supply a placeholder.
		q, err := parseQuery(row + "@x:x " + context)
		if err != nil {
			return "", err
		}
		return r.Engine.Expand(at, graph.ExpandQuery{Object: q.Object, Permission: q.Permission, Context: q.Context, Contextual: contextual, Depth: depth})
	})
}

// changes runs the command "changes from=N", which lists the changes after write N.
func (r *Run) changes(d *datadriven.TestData) (string, error) {
	from, err := r.position(argument(d, "from"))
	if err != nil {
		return "", err
	}
	// The zero filter matches all tuples.
	var f tuple.Filter
	if d.Input != "" {
		f, err = tuple.ParseFilter(d.Input)
		if err != nil {
			return "", err
		}
	}
	lines, err := r.Engine.Changes(from, f)
	if err != nil {
		return "", err
	}
	return strings.Join(append(lines, ""), "\n"), nil
}

// eachLine calls f for each input line of a command and concatenates the results. A line "contextual
// TUPLE" is not passed to f. Instead, it adds a tuple to the contextual tuples of all later calls.
func (r *Run) eachLine(d *datadriven.TestData, f func(at, line string, given []tuple.Tuple) (string, error)) (string, error) {
	at, err := r.positionArgument(d)
	if err != nil {
		return "", err
	}
	var contextual []tuple.Tuple
	var out strings.Builder
	for line := range strings.SplitSeq(d.Input, "\n") {
		if fact, ok := strings.CutPrefix(line, "contextual "); ok {
			t, err := tuple.ParseTuple(fact)
			if err != nil {
				return "", err
			}
			contextual = append(contextual, t)
			continue
		}
		text, err := f(at, line, contextual)
		if err != nil {
			text = "error: " + strings.ReplaceAll(err.Error(), "\n", "; ")
		}
		out.WriteString(strings.TrimRight(text, "\n") + "\n")
	}
	return out.String(), nil
}

// argument returns the value of the named command argument, or "" if it is absent.
func argument(d *datadriven.TestData, key string) string {
	for _, a := range d.CmdArgs {
		if a.Key == key && len(a.Vals) > 0 {
			return a.Vals[0]
		}
	}
	return ""
}

// describeList formats a list for a scenario, sorted by ID.
func describeList(listed []graph.Listed) string {
	var out []string
	for _, l := range listed {
		switch {
		case l.Err != nil:
			out = append(out, l.ID+" (error)")
		case l.Decision == graph.Conditional:
			out = append(out, l.ID+" (conditional on "+strings.Join(l.Missing, ", ")+")")
		case l.Decision == graph.Denied:
			out = append(out, "except "+l.ID)
		default:
			out = append(out, l.ID)
		}
	}
	if len(out) == 0 {
		return "nothing"
	}
	slices.Sort(out)
	return strings.Join(out, "\n")
}
