package reason

import (
	"cmp"
	"strings"

	"github.com/pemba-authz/pemba/graph"
)

// maxShown is the number of remedies in the text of a reason.
const maxShown = 3

// maxAligned is the length of the longest remedy that has its effects on the same line.
const maxAligned = 80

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
		if n := len(shown[i].String()); n <= maxAligned {
			width = max(width, n)
		}
	}
	for i := range shown {
		changes := shown[i].String()
		if len(changes) > maxAligned {
			t.add("  %s", changes)
			changes = ""
		}
		t.add("  %-*s    %s", width, changes, shown[i].Text())
	}
}

// String returns the changes, as in "delete page:salaries#restricted@user:*".
func (m *Remedy) String() string {
	parts := make([]string, len(m.Changes))
	for i, t := range m.Changes {
		parts[i] = "add " + t.String()
		if t.Effect == graph.EffectHide {
			parts[i] = "delete " + t.Key().String()
		}
	}
	return strings.Join(parts, ", ")
}

// Text returns a summary of the effects in one line.
func (e *Effects) Text() string { return cmp.Or(e.Impact.Summary(), "no other effect") }
