package reason

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/tuple"
)

// maxShown is the number of remedies in the text of a reason.
const maxShown = 3

// remedies adds the first remedies with their effects.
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
	width := 0
	for i := range shown {
		width = max(width, len(shown[i].String()))
	}
	for i := range shown {
		t.add("  %-*s    %s", width, shown[i].String(), r.Effects(&shown[i]))
	}
}

// String returns the changes, as in "delete page:salaries#restricted@user:*".
func (m *Remedy) String() string {
	parts := make([]string, len(m.Changes))
	for i, t := range m.Changes {
		if parts[i] = "add " + t.String(); t.Expires == graph.Hidden {
			parts[i] = "delete " + t.Key().String()
		}
	}
	return strings.Join(parts, ", ")
}

// Effects returns for people what a remedy of r changes beside the answer.
func (r *Reason) Effects(m *Remedy) string {
	could, couldNot := "could "+r.Permission, "could no longer "+r.Permission
	if r.isRelation {
		could, couldNot = "would be "+r.Permission+" of", "would no longer be "+r.Permission+" of"
	}
	gained, lost := "the same", "the opposite"
	if r.Decision == graph.Allowed {
		gained, lost = lost, gained
	}
	var parts []string
	add := func(names *Names, format string, args ...any) {
		if names.Count > 0 {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	user, page := r.Subjects[0].Type, r.Object.Type
	add(&m.Subjects.Gained, "%s %s it", m.Subjects.count(&m.Subjects.Gained, "more", user), could)
	add(&m.Subjects.Lost, "%s %s it", m.Subjects.count(&m.Subjects.Lost, "other", user), couldNot)
	add(&m.Objects.Gained, "%s for %s", gained, m.Objects.count(&m.Objects.Gained, "other", page))
	add(&m.Objects.Lost, "%s for %s", lost, m.Objects.count(&m.Objects.Lost, "other", page))
	add(&m.Permissions.Gained, "also allows %s", m.Permissions.Gained.list())
	add(&m.Permissions.Lost, "also denies %s", m.Permissions.Lost.list())
	switch isCut := m.Permissions.Truncated || m.Objects.Truncated || m.Subjects.Truncated; {
	case len(parts) == 0 && isCut:
		return "its effects on others are unknown"
	case len(parts) == 0:
		return "no other effect found"
	}
	return strings.Join(parts, "; ")
}

// count returns the number of some names of e, as in "at least 38 more users".
func (e *Effect) count(n *Names, which, noun string) string {
	if slices.Contains(n.First, tuple.Wildcard) {
		return "all " + plural(noun)
	}
	if n.Count > 1 {
		noun = plural(noun)
	}
	text := fmt.Sprintf("%d %s %s", n.Count, which, noun)
	if e.Truncated {
		text = "at least " + text
	}
	return text
}

// list returns the first names.
func (n *Names) list() string {
	const limit = 3
	if n.Count <= limit {
		return strings.Join(n.First, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(n.First[:limit-1], ", "), n.Count-limit+1)
}

func plural(noun string) string {
	if stem, ok := strings.CutSuffix(noun, "y"); ok && !strings.ContainsAny(stem[max(len(stem)-1, 0):], "aeiou") {
		return stem + "ies"
	}
	if strings.HasSuffix(noun, "s") || strings.HasSuffix(noun, "x") || strings.HasSuffix(noun, "ch") {
		return noun + "es"
	}
	return noun + "s"
}
