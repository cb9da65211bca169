package reason

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
)

// maxShown limits the remedies that Reason.String prints.
const maxShown = 3

// lineWidth is the maximum width of a line that describes a remedy. Only tuples with long IDs exceed it.
const lineWidth = 100

// effectsIndent is the indentation of a remedy's effects when they are printed on a separate line.
const effectsIndent = "      "

// remedies adds the text of up to maxShown remedies, each on one or two lines.
func (t *text) remedies(r *Reason) {
	if len(r.Remedies) == 0 {
		if r.Truncated {
			t.add("the search for remedies was cut short")
		}
		return
	}

	if r.Decision == graph.Allowed {
		t.add("to deny it")
	} else {
		t.add("to allow it")
	}

	shown := r.Remedies[:min(len(r.Remedies), maxShown)]
	changesWidth, effectsWidth := 0, 0
	for i := range shown {
		changesWidth = max(changesWidth, len(shown[i].brief()))
		effectsWidth = max(effectsWidth, len(shown[i].Text()))
	}

	for i := range shown {
		if line := fmt.Sprintf("  %-*s    ", changesWidth, shown[i].brief()); len(line)+effectsWidth <= lineWidth {
			t.add("%s%s", line, shown[i].Text())
		} else {
			t.add("  %s", shown[i].brief())
			t.add("%s%s", effectsIndent, shown[i].Text())
		}
	}
}

// brief is like String, but shortens a remedy that deletes many of the subject's own tuples. It lists the
// changes that fit on a line, followed by the number of omitted changes.
func (r *Remedy) brief() string {
	text := r.String()
	for n := len(r.Changes) - 1; len(r.Changes) > maxTuples && n > 0 && len(text) > lineWidth-2; n-- {
		first := Remedy{Changes: r.Changes[:n]}
		text = fmt.Sprintf("%s and %d more that begin a path", first.String(), len(r.Changes)-n)
	}
	return text
}

// String returns the changes, as in "delete page:salaries#restricted@user:*".
func (r *Remedy) String() string {
	parts := make([]string, len(r.Changes))
	for i, t := range r.Changes {
		parts[i] = "add " + t.String()
		if t.Effect == graph.EffectHide {
			parts[i] = "delete " + t.Key().String()
		}
	}
	return strings.Join(parts, ", ")
}

// Text returns a summary of the effects that fits into a line.
func (e *Effects) Text() string {
	const width = lineWidth - len(effectsIndent)
	text := cmp.Or(e.Impact.Summary(), "no other effect")
	if len(text) <= width && !e.exceedsCount {
		return text
	}

	var names []string
	var gains, losses bool
	for _, p := range e.Impact.Permissions {
		if len(p.Gained.Sample)+len(p.Lost.Sample)+len(p.Uncertain.Sample) > 0 && !slices.Contains(names, p.Name) {
			names = append(names, p.Name)
		}
		gains = gains || len(p.Gained.Sample)+len(p.Uncertain.Sample) > 0
		losses = losses || len(p.Lost.Sample)+len(p.Uncertain.Sample) > 0
	}

	verb := "gain or lose"
	if !losses {
		verb = "gain"
	} else if !gains {
		verb = "lose"
	}

	before := e.subjects + " would " + verb + " "
	after := " on " + e.objects
	// If the comparison stopped early, a permission without examples may still be affected.
	isUnknown := func(p impact.Permission) bool { return !slices.Contains(names, p.Name) }
	switch {
	case e.exceedsCount && slices.ContainsFunc(e.Impact.Permissions, isUnknown):
		before += "at least "
	case !e.exceedsCount && !e.Impact.IsComplete():
		before = "warning: not all effects are known; someone would " + verb + " "
		after = ""
	}

	// List as many names as fit into the line.
	for shown := len(names); shown > 0; shown-- {
		listed := slices.Clone(names[:shown])
		if more := len(names) - shown; more > 0 {
			listed = append(listed, fmt.Sprintf("%d more", more))
		}
		if text = before + impact.JoinNames(listed) + after; len(text) <= width {
			break
		}
	}
	return text
}
