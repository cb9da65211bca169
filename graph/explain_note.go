package graph

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Notes for steps that are not explained.
const (
	noteReadLimit = "omitted: the read limit was reached"
	noteFull      = "omitted: the explanation is too long"
	noteShown     = "explained above"
	noteCycle     = "a cycle: this is already being evaluated above and adds nothing here"
)

// unreachable marks s as skipped because the schema has no path from it to the subjects, and returns s.
func (x *explainer) unreachable(s *Step) *Step {
	var kinds []string
	for _, sub := range x.subjects {
		kind := sub.Type
		if sub.Relation != "" && sub.Relation != tuple.NonUserset {
			kind += "#" + sub.Relation
		}
		kinds = append(kinds, kind)
	}
	slices.Sort(kinds)
	s.Kind = StepSkipped
	s.Outcome = OutcomeSkipped
	s.Note = "by the schema, this can never lead to " + strings.Join(slices.Compact(kinds), " or ")
	return s
}

// markUnproved handles an allowed atom for which no path was found, by adding a note to its step s. This
// should happen only after a limit has been reached. Otherwise it is an internal error, and the explanation
// fails.
func (x *explainer) markUnproved(s *Step, a atom) {
	s.Note = "omitted: the path that allows it is too long"
	if x.err == nil && !x.isPartial() && x.work <= x.w.g.thresholds.MaxPathWork {
		x.err = fmt.Errorf("%s is allowed, but not by its parts", x.w.nameOf(a))
	}
}

// absentNote returns a note listing the subjects that have no tuple in the atom's relation, or "" if there
// are none. The caller must first add all of the relation's tuples to c.
func (x *explainer) absentNote(a atom, c *chooser) string {
	// With more subjects than this, the note gives their number instead of their names.
	const limit = 5

	var names []string
	w := x.w
	shapes := w.g.programs[a.program].shapes
	for i := shapes.from; i < shapes.to; i++ {
		sh := &w.g.shapes[i]
		typ := w.g.types[sh.typ].name
		switch {
		case (sh.form != plain && slices.Contains(c.shapes, i)) || !w.shapeCanGrant(sh):
			// Nothing to report: the shape either has tuples or is irrelevant to the subjects.
		case sh.form == wildcard:
			names = append(names, typ+":"+tuple.Wildcard)
		case sh.form == userset:
			names = append(names, "any "+typ+"#"+w.g.programs[sh.program].name)
		case len(x.subjects) > limit:
			names = append(names, "any of the "+numfmt.Thousands(len(x.subjects))+" subjects")
		default:
			names = append(names, x.unnamed(typ, c.named)...)
		}
	}

	switch n := len(names); n {
	case 0:
		return ""
	case 1:
		return "no tuple has the subject " + names[0]
	default:
		return "no tuple has the subject " + strings.Join(names[:n-1], ", ") + " or " + names[n-1]
	}
}

// unnamed returns the names of the query's plain subjects that have the given type and that no tuple names.
// The last argument lists the subject IDs that tuples do name.
func (x *explainer) unnamed(typ string, named []store.ObjectID) []string {
	var names []string
	for _, s := range x.subjects {
		if s.Type != typ || (s.Relation != "" && s.Relation != tuple.NonUserset) {
			continue
		}
		isNamed := slices.ContainsFunc(named, func(object store.ObjectID) bool { return x.w.object(object) == s.Object() })
		if name := s.Object().String(); !isNamed && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// shapeCanGrant reports whether tuples of a shape can allow a subject.
func (w *walk) shapeCanGrant(sh *shape) bool {
	if sh.form == userset {
		return w.canGrant(sh.program)
	}
	return slices.ContainsFunc(w.subjects, func(s ResolvedSubject) bool { return s.Program < 0 && s.Type == sh.typ })
}

// omittedText returns a note that summarizes the omitted tuples. counts holds the number of omitted tuples
// for each Outcome. If hasReadAll is false, the number of denied tuples is unknown.
func omittedText(counts []int, hasReadAll bool) string {
	var parts []string
	for o, n := range counts {
		if n > 0 && (hasReadAll || Outcome(o) != OutcomeDenied) {
			parts = append(parts, fmt.Sprintf("%s %v", numfmt.Thousands(n), Outcome(o)))
		}
	}
	if len(parts) == 0 {
		parts = []string{"all denied"}
	} else if !hasReadAll {
		parts = append(parts, "any others denied")
	}
	return "more tuples: " + strings.Join(parts, ", ")
}

// maxValue limits the size of a caveat argument that an explanation quotes, in bytes.
const maxValue = 1024

// caveat describes the evaluation of a tuple's caveat.
func (x *explainer) caveat(sh *shape, t *tuple.Tuple, inspected *inspectedTuple) *CaveatUse {
	c := sh.caveatOf(t)
	var s Step
	x.setOutcome(&s, exactly(inspected.value))

	// Merge the two contexts. The stored one comes last, because its values take precedence.
	args := map[string]any{}
	// The context was validated when the tuple was written.
	stored, _ := tuple.DecodeContext([]byte(t.Context))
	for _, from := range []map[string]any{x.w.caveats.context, stored} {
		for name, v := range from {
			if c.HasParam(name) {
				args[name] = v
			}
		}
	}

	for name, v := range args {
		if n := len(canonical(v)); n > maxValue {
			args[name] = "(" + numfmt.Thousands(n) + " bytes)"
		}
	}

	return &CaveatUse{
		Name:       t.Caveat,
		Expression: clip(c.Body()),
		Context:    canonical(tuple.MarkRounded(args)),
		Outcome:    s.Outcome,
		Missing:    s.Missing,
		Err:        s.Err,
	}
}

// canonical encodes v as JSON, with sorted keys and without spaces.
func canonical(v any) string {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return strconv.Quote(err.Error())
	}
	return strings.TrimSuffix(b.String(), "\n")
}
