package render

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/tuple"
)

// Explanation writes the explanation for a human reader. It begins with the cost and the time for which the
// decision holds. Then each step follows on a line with its outcome. There is no headline with the
// decision, because package reason writes that.
//
//	3 steps, 5 reads
//
//	denied       doc:readme#view = viewer + parent->view
//	denied         doc:readme#viewer: user | group#member
//	                 no tuple has the subject user:eve or any group#member
//	denied         parent->view
//	                 no tuple of doc:readme#parent
//
// In the right side of an exclusion, "matches" and "no match" replace allowed and denied.
// Names are never truncated. Explanation returns the first error of w.
func Explanation(w io.Writer, e *graph.Explanation) error {
	out := newTextWriter(w)
	out.line(numfmt.Count(e.Steps, "step"), ", ", numfmt.Count(e.Reads, "read"))
	if e.Err == "" && (e.Since != math.MinInt64 || e.Until != math.MaxInt64) {
		out.line("holds", span(e))
	}
	out.line()
	if e.Root != nil {
		writeStep(e.Root, out, "", "", false)
	}
	return out.flush()
}

func span(e *graph.Explanation) string {
	s := ""
	if e.Since != math.MinInt64 {
		s += " since " + unixnano.Format(e.Since)
	}
	if e.Until != math.MaxInt64 {
		s += " until " + unixnano.Format(e.Until)
	}
	return s
}

// column is the width of the column that holds the outcomes.
const column = 13

// writeStep writes a step and its children. role is a label such as "minus " that precedes the title.
// isSubtracted is true on the right side of an exclusion.
func writeStep(s *graph.Step, out textWriter, indent, role string, isSubtracted bool) {
	word := s.Outcome.String()
	switch {
	case s.Kind == graph.StepSkipped && stepTitle(s) == "":
		word = ""
	case isSubtracted && s.Outcome == graph.OutcomeAllowed:
		word = "matches"
	case isSubtracted && s.Outcome == graph.OutcomeDenied:
		word = "no match"
	}

	title := stepTitle(s)
	below := indent + "  "
	note := s.Note
	if isLeaf(s) && note != "" {
		title = strings.TrimSpace(title + " (" + note + ")")
		note = ""
	}
	out.line(fmt.Sprintf("%-*s", column, word), indent, role, title)
	for _, line := range details(s, note) {
		out.line(strings.Repeat(" ", column), below, line)
	}

	steps := s.Children
	if len(steps) == 1 && isInlineStep(s, steps[0]) {
		s, steps = steps[0], steps[0].Children
		if s.Note != "" {
			out.line(strings.Repeat(" ", column), below, s.Note)
		}
	}

	for i, c := range steps {
		role := ""
		isMinus := s.Kind == graph.StepExclusion && i == 1
		if isMinus {
			role = "minus "
		}
		writeStep(c, out, below, role, isSubtracted || isMinus)
	}
}

// isLeaf reports whether s is a kind of step that never has children. The note of such a step is printed on
// the same line as its title.
func isLeaf(s *graph.Step) bool {
	return s.Kind == graph.StepSkipped || s.Kind == graph.StepCycle || s.Kind == graph.StepMember
}

// isInlineStep reports whether the only child of s should share the line of s. A child is inlined if its own line
// would just repeat its parent's.
func isInlineStep(s *graph.Step, child *graph.Step) bool {
	switch child.Kind {
	case graph.StepUnion, graph.StepIntersection, graph.StepExclusion, graph.StepArrow, graph.StepAll, graph.StepNil, graph.StepSelf:
		return s.Kind == graph.StepPermission && s.Text == child.Text
	}
	return false
}

func stepTitle(s *graph.Step) string {
	name := s.Object.String() + "#" + s.Relation
	switch {
	case s.Kind == graph.StepTuple && s.Contextual:
		return s.Tuple.String() + " (contextual)"
	case s.Kind == graph.StepTuple:
		return s.Tuple.String()
	case s.Kind == graph.StepRelation, s.Kind == graph.StepPermission:
		return definitionText(name, s.Text, s.Kind == graph.StepPermission)
	case s.Kind == graph.StepMember:
		return name + " is the subject asked about"
	case s.Relation != "":
		return name
	}
	return oneLine(s.Text)
}

// details returns the lines to print below a step: its caveat, the note, and its error. The error is omitted
// if a child or the caveat already shows it.
func details(s *graph.Step, note string) []string {
	var out []string
	if s.Caveat != nil {
		out = append(out, caveatLines(s)...)
	}
	if note != "" {
		out = append(out, note)
	}
	if s.Err != "" && len(s.Children) == 0 && s.Caveat == nil {
		out = append(out, "error: "+oneLine(s.Err))
	}
	return out
}

// caveatLines returns the result of a caveat and the values that it used.
func caveatLines(s *graph.Step) []string {
	c := s.Caveat
	result := map[graph.Outcome]string{
		graph.OutcomeDenied:      "is false",
		graph.OutcomeConditional: "needs " + strings.Join(c.Missing, ", "),
		graph.OutcomeFailed:      "failed, " + oneLine(c.Err),
		graph.OutcomeAllowed:     "is true",
	}[c.Outcome]
	out := []string{"caveat " + c.Name + " " + result + ": " + oneLine(c.Expression)}
	if c.Context == tuple.OmittedContext {
		return out
	}

	var args map[string]json.RawMessage
	_ = json.Unmarshal([]byte(c.Context), &args) // A context that is not a JSON object has no values to show.
	stored, _ := tuple.DecodeContext([]byte(s.Tuple.Context))
	for _, name := range slices.Sorted(maps.Keys(args)) {
		from := "request"
		if _, ok := stored[name]; ok {
			from = "tuple"
		}
		out = append(out, fmt.Sprintf("  %s = %s (%s)", name, args[name], from))
	}
	return out
}
