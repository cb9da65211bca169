package impact

import (
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/graph"
)

// Text returns the effects for people:
//
//	page#view: gained 2 times, lost once (12,000 of 226,600 objects compared)
//	  + page:home user:eve
//	  + page:home user:tom (was conditional)
//	  - page:home user:ann
//	no change found: page#edit, page#share
func Text(all []Permission) string {
	var out strings.Builder
	var unchanged []string
	for _, p := range all {
		name := p.Type + "#" + p.Name
		part := ""
		if p.Compared < p.Objects {
			part = fmt.Sprintf(" (%s of %s objects compared)", graph.Thousands(p.Compared), graph.Thousands(p.Objects))
		}
		if p.Gained.Count+p.Lost.Count == 0 {
			unchanged = append(unchanged, name+part)
			continue
		}
		var counts []string
		if n := p.Gained.Count; n > 0 {
			counts = append(counts, "gained "+times(n))
		}
		if n := p.Lost.Count; n > 0 {
			counts = append(counts, "lost "+times(n))
		}
		fmt.Fprintf(&out, "%s: %s%s\n", name, strings.Join(counts, ", "), part)
		p.Gained.write(&out, "+")
		p.Lost.write(&out, "-")
	}
	if more := len(unchanged) - maxUnchanged; more > 0 {
		unchanged = append(unchanged[:maxUnchanged], fmt.Sprintf("%s more", graph.Thousands(more)))
	}
	if len(unchanged) > 0 {
		fmt.Fprintf(&out, "no change found: %s\n", strings.Join(unchanged, ", "))
	}
	return out.String()
}

// maxUnchanged is the number of unchanged permissions that are named.
const maxUnchanged = 10

func times(n int) string {
	if n == 1 {
		return "once"
	}
	return graph.Thousands(n) + " times"
}

func (a *Accesses) write(to *strings.Builder, sign string) {
	for _, x := range a.Sample {
		fmt.Fprintf(to, "  %s %s %s%s\n", sign, x.Object, x.Subject, x.note())
	}
	if more := a.Count - len(a.Sample); more > 0 {
		fmt.Fprintf(to, "  %s %s more\n", sign, graph.Thousands(more))
	}
}

// note says what sign and subject do not: that access is uncertain before or after.
func (a *Access) note() string {
	switch {
	case access(a.Before) == 1:
		return fmt.Sprintf(" (was %v)", a.Before)
	case access(a.After) == 1:
		return fmt.Sprintf(" (now %v)", a.After)
	}
	return ""
}
