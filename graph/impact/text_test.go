package impact

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/tuple"
)

func TestText_SaysWhatIsLeftOut(t *testing.T) {
	p := Permission{Type: "page", Name: "view", Compared: 12_000, Objects: 226_600}
	seen := map[string]bool{}
	for i := range 1500 {
		a := Access{tuple.Object{Type: "page", ID: "home"}, tuple.Subject{Type: "user", ID: fmt.Sprint(i)}, graph.OutcomeDenied, graph.OutcomeAllowed}
		p.add(a, 2)
	}
	for _, a := range p.Gained.Sample {
		seen[a.Subject.ID] = true
	}
	if len(seen) != 2 || len(p.Gained.Sample) != 2 {
		t.Errorf("examples: %v", p.Gained.Sample)
	}
	p.Gained.Sample = p.Gained.Sample[:1]
	p.Gained.Sample[0].Subject.ID, p.Gained.Sample[0].After = "ann", graph.OutcomeConditional
	all := []Permission{p}
	for i := range 12 {
		all = append(all, Permission{Type: "page", Name: fmt.Sprint("p", i), Compared: 5, Objects: 5})
	}
	want := `page#view: gained 1,500 times (12,000 of 226,600 objects compared)
  + page:home user:ann (now conditional)
  + 1,499 more
no change found: page#p0, page#p1, page#p2, page#p3, page#p4, page#p5, page#p6, page#p7, page#p8, page#p9, 2 more
`
	if diff := cmp.Diff(want, Text(all)); diff != "" {
		t.Error(diff)
	}
}
