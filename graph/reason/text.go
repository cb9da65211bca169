package reason

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/graph/render"
	"github.com/pemba-authz/pemba/tuple"
)

// maxUnknown limits the notes about unknown IDs in the text of a reason.
const maxUnknown = 2

// String formats the reason and up to maxShown remedies for a human reader. All paths come first, then the
// details of their tuples, and then the remedies:
//
//	no: user:emma cannot view page:salaries
//	  reached by    user:emma -member-> workspace:acme -reader-> page:salaries
//	  canceled by   page:salaries#restricted@user:*
//	to allow it
//	  delete page:salaries#restricted@user:*    38 more users could view it
func (r *Reason) String() string {
	var out text
	out.add("%s", r.headline())

	label := "granted by"
	switch {
	case r.Err != "":
		label = "reached"
	case r.Decision == graph.Denied:
		label = "reached by"
	}

	isReached := slices.ContainsFunc(r.Access, func(a Access) bool { return len(a.Paths) > 0 || a.Truncated })
	switch {
	case r.Err != "" || r.Decision != graph.Denied || isReached:
		// The paths that are printed below explain the decision.
	case r.HasMoreMisses:
		out.labeled("incomplete", "the denial is certain, but its cause may be among the tuples that were omitted")
	case r.Root.Kind == graph.StepSkipped && r.Root.Outcome == graph.OutcomeDenied:
		out.add("  the schema never gives this to %s", kindOf(r.Subjects[0]))
	default:
		out.add("  no path leads from %s to %s#%s", r.subjects(), r.Object, r.Permission)
	}

	for i := range r.Access {
		if i > 0 && r.Decision != graph.Denied {
			label = "also by"
		}
		if a := &r.Access[i]; i > 0 && len(a.Paths) == 0 && !a.Truncated && len(a.Missing) > 0 {
			out.missing("or missing", a.Missing)
		} else {
			out.access(label, a)
		}
	}
	if r.HasMore {
		out.labeled("note", "there may be more paths")
	}

	out.details(r)
	for _, u := range r.Unknown[:min(len(r.Unknown), maxUnknown)] {
		out.labeled("note", u.String())
	}
	out.remedies(r)
	return strings.Join(out, "\n") + "\n"
}

// WriteText writes the reason, and then the complete explanation. It returns the first error of w.
func (r *Reason) WriteText(w io.Writer) error {
	if _, err := io.WriteString(w, r.String()+"\n"); err != nil {
		return err
	}
	return render.Explanation(w, r.Explanation)
}

func (r *Reason) subjects() string {
	names := make([]string, len(r.Subjects))
	for i, s := range r.Subjects {
		names[i] = s.String()
	}
	return strings.Join(names, " or ")
}

// kindOf describes the type of s, as in "a subject of type user" or "group#member".
func kindOf(s tuple.Subject) string {
	if s.Relation == "" || s.Relation == tuple.NonUserset {
		return "a subject of type " + s.Type
	}
	return s.Type + "#" + s.Relation
}

// headline returns the decision as a sentence, such as "yes: user:ann can view doc:plan".
func (r *Reason) headline() string {
	can := "can " + r.Permission
	cannot := "cannot " + r.Permission
	if r.isRelation || !impact.IsVerb(r.Permission) {
		named := impact.Naming(r.isRelation, r.Permission)
		can = "has " + named + " on"
		cannot = "does not have " + named + " on"
	}
	statement := fmt.Sprintf("%s %s %s", r.subjects(), can, r.Object)
	switch {
	case r.Err != "":
		return "error: cannot decide whether " + statement + ": " + strings.Join(strings.Fields(r.Err), " ")
	case r.Decision == graph.Conditional:
		return "conditional: " + statement + " depending on " + strings.Join(r.Missing, ", ")
	case r.Decision == graph.Allowed:
		return "yes: " + statement
	}
	return fmt.Sprintf("no: %s %s %s", r.subjects(), cannot, r.Object)
}

// text is a list of lines.
type text []string

func (t *text) add(format string, args ...any) { *t = append(*t, fmt.Sprintf(format, args...)) }

func (t *text) labeled(label, what string) { t.add("  %-12s  %s", label, what) }

// access adds the lines that describe the paths of a. The first path gets the given label.
func (t *text) access(label string, a *Access) {
	for _, p := range a.Paths {
		t.labeled(label, p.String())
		label = "and by"
	}
	if a.Truncated {
		t.labeled("incomplete", "there are more tuples than an explanation shows")
	}
	for _, p := range a.Excluded {
		if len(p) == 1 {
			t.labeled("canceled by", p[0].Tuple.Key().String())
		} else {
			t.labeled("canceled by", p.String())
		}
	}
	t.missing("missing", a.Missing)
}

// missing adds one line for each missing tuple. The first line gets the given label.
func (t *text) missing(label string, tuples []Missing) {
	for _, m := range tuples {
		t.labeled(label, m.String())
		label = "and missing"
	}
}

// details adds the expiries and caveats of the tuples on the paths, and who wrote them. A tuple on several paths
// appears once.
func (t *text) details(r *Reason) {
	var steps []*graph.Step
	seen := map[tuple.Tuple]bool{}
	for _, s := range r.steps() {
		if !seen[*s.Tuple] {
			seen[*s.Tuple] = true
			steps = append(steps, s)
		}
	}

	for _, s := range steps {
		key := s.Tuple.Key().String()
		switch {
		case s.Expired:
			t.labeled("expired", key+" at "+s.Tuple.ExpireTime.String())
		case !s.Tuple.ExpireTime.IsZero():
			t.labeled("expires", key+" at "+s.Tuple.ExpireTime.String())
		}
		if s.Caveat != nil {
			t.labeled("caveat", key+": "+resultOf(s.Caveat))
		}
	}

	t.written(r, steps)
}

// written adds a line for each step's stored tuple, saying who wrote it and when. If all these lines would be
// the same, it adds just one.
func (t *text) written(r *Reason, steps []*graph.Step) {
	writerOf := func(s *graph.Step) string {
		if s.Contextual {
			return ""
		}
		return r.Written[s.Tuple.Key()]
	}
	if len(steps) > 0 && writerOf(steps[0]) != "" && !slices.ContainsFunc(steps, func(s *graph.Step) bool { return writerOf(s) != writerOf(steps[0]) }) {
		t.labeled("written", writerOf(steps[0]))
		return
	}
	for _, s := range steps {
		if text := writerOf(s); text != "" {
			t.labeled("written", s.Tuple.Key().String()+" "+text)
		}
	}
}

// resultOf describes the result of a caveat and the arguments that it was evaluated with.
func resultOf(c *graph.CaveatUse) string {
	out := c.Name
	switch c.Outcome {
	case graph.OutcomeAllowed:
		out += " is true"
	case graph.OutcomeDenied:
		out += " is false"
	case graph.OutcomeConditional:
		out += " needs " + strings.Join(c.Missing, ", ")
	default:
		out += " failed"
	}
	if c.Context != "{}" {
		out += " with " + c.Context
	}
	return out
}

// maxHops limits the tuples that Path.String prints.
const maxHops = 8

// String returns the path from the subject to the object, as in
// "user:emma -member-> workspace:acme -reader-> page:home". It leaves out the middle of long paths.
func (p Path) String() string {
	if len(p) == 0 {
		return "being the object itself"
	}
	var b strings.Builder
	b.WriteString(p[0].Tuple.Subject.String())
	for i, s := range p {
		switch omitted := len(p) - maxHops; {
		case omitted > 0 && i == maxHops/2:
			fmt.Fprintf(&b, " ... %d more ...", omitted)
		case omitted > 0 && i > maxHops/2 && i < maxHops/2+omitted:
			// This tuple is in the omitted middle of the path.
		default:
			fmt.Fprintf(&b, " -%s-> %s", s.Tuple.Relation, s.Tuple.Object)
		}
	}
	return b.String()
}
