package scenario

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/cockroachdb/datadriven"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/tuple"
)

// check runs the command "check". It returns one result line for each query in the input.
func (r *Run) check(d *datadriven.TestData) (string, error) {
	at, err := r.positionArgument(d)
	if err != nil {
		return "", err
	}
	limits, err := limitsOf(d)
	if err != nil {
		return "", err
	}

	var (
		contextual []tuple.Tuple
		out        strings.Builder
	)
	for _, line := range strings.Split(d.Input, "\n") {
		if fact, ok := strings.CutPrefix(line, "contextual "); ok {
			t, err := tuple.ParseTuple(fact)
			if err != nil {
				return "", err
			}
			contextual = append(contextual, t)
			continue
		}

		q, err := parseQuery(line)
		if err != nil {
			return "", err
		}
		q.Limits = limits
		q.Contextual = contextual
		out.WriteString(describe(r.Engine.Check(at, q)) + "\n")
	}
	return out.String(), nil
}

// limitsOf parses the command's arguments "depth", "reads" and "contextual" into evaluation limits.
func limitsOf(d *datadriven.TestData) (graph.Limits, error) {
	var l graph.Limits
	for _, a := range d.CmdArgs {
		if a.Key == "at" {
			continue
		}
		limit := map[string]*int{"depth": &l.Depth, "reads": &l.Reads, "contextual": &l.Contextual}[a.Key]
		if limit == nil {
			return l, fmt.Errorf("no such argument: %s", a.Key)
		}
		var err error
		*limit, err = strconv.Atoi(a.Vals[0])
		if err != nil {
			return l, err
		}
	}
	return l, nil
}

// parseQuery parses OBJECT#PERMISSION@SUBJECT [SUBJECT...] [{CONTEXT}].
func parseQuery(line string) (graph.Query, error) {
	var q graph.Query
	if brace := strings.Index(line, " {"); brace >= 0 {
		var err error
		q.Context, err = tuple.DecodeContext([]byte(line[brace:]))
		if err != nil {
			return q, err
		}
		line = line[:brace]
	}

	words := strings.Fields(line)
	if len(words) == 0 {
		return q, fmt.Errorf("a question is written OBJECT#PERMISSION@SUBJECT")
	}
	t, err := tuple.ParseTuple(words[0])
	if err != nil {
		return q, err
	}

	q.Object = t.Object
	q.Permission = t.Relation
	q.Subjects = []tuple.Subject{t.Subject}
	for _, w := range words[1:] {
		s, err := tuple.ParseSubject(w)
		if err != nil {
			return q, err
		}
		q.Subjects = append(q.Subjects, s)
	}
	return q, nil
}

// describe formats the result of a check as a line of scenario output.
func describe(result graph.Result, err error) string {
	if err != nil {
		return "error: " + strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	text := result.Decision.String()
	if result.Decision == graph.Conditional {
		text += " on " + strings.Join(result.Missing, ", ")
	}
	return fmt.Sprintf("%s steps=%d reads=%d", text, result.Steps, result.Reads)
}

var (
	costs   = regexp.MustCompile(` steps=\d+ reads=\d+`)
	wording = regexp.MustCompile(`(?m)^(error|warning): .*(\n\t.*)*$`)
)

// Decisions normalizes scenario output so that different engines can be compared. It removes the costs of
// checks and the wording of errors and warnings.
func Decisions(output string) string {
	return wording.ReplaceAllString(costs.ReplaceAllString(output, ""), "$1")
}
