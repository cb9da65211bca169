package reason

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/tuple"
)

func TestPath_LeavesOutItsMiddle(t *testing.T) {
	var p Path
	for i := range 10 {
		text := fmt.Sprintf("folder:%d#parent@folder:%d", i+1, i)
		tp, err := tuple.ParseTuple(text)
		if err != nil {
			t.Fatal(err)
		}
		p = append(p, &graph.Step{Tuple: &tp})
	}
	want := "folder:0 -parent-> folder:1 -parent-> folder:2 -parent-> folder:3 -parent-> folder:4 ... 2 more ..." +
		" -parent-> folder:7 -parent-> folder:8 -parent-> folder:9 -parent-> folder:10"
	if got := p.String(); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestReason_NamesTheWritersOfItsTuples(t *testing.T) {
	r := &Reason{
		Explanation: &graph.Explanation{
			Object: tuple.Object{Type: "page", ID: "0"}, Permission: "view", Subjects: []tuple.Subject{{Type: "user", ID: "ann"}}, Decision: graph.Allowed,
		},
		Access:  []Access{{}},
		Written: map[tuple.Key]string{},
	}
	for i := range 3 {
		var p Path
		for j := range 5 {
			tp, err := tuple.ParseTuple(fmt.Sprintf("page:%d%d#parent@page:%d%d", i, j+1, i, j))
			if err != nil {
				t.Fatal(err)
			}
			p = append(p, &graph.Step{Tuple: &tp})
			r.Written[tp.Key()] = fmt.Sprintf("at %d", max(0, i-1)*j) // paths 0 and 1 are from one time
		}
		r.Access[0].Paths = append(r.Access[0].Paths, p)
	}
	r.Access[0].Paths[1][2].Contextual = true
	got := strings.Split(r.String(), "\n")
	want := map[int]string{
		2: "  written       at 0", 4: "  written       page:11#parent@page:10 at 0", 8: "  and by        page:20 -parent-> page:21",
		10: "  written       page:22#parent@page:21 at 1", 11: "  ... 3 more lines", 12: "",
	}
	for i, line := range want {
		if len(got) != 13 || !strings.HasPrefix(got[i], line) {
			t.Errorf("line %d does not begin with %q in:\n%s", i+1, line, r)
		}
	}
}

func TestEffects_AreOneLine(t *testing.T) {
	r := &Reason{Explanation: &graph.Explanation{
		Object: tuple.Object{Type: "policy", ID: "p"}, Permission: "view", Subjects: []tuple.Subject{{Type: "user", ID: "ann"}},
	}}
	for want, e := range map[string]Effects{
		"no other effect found":                                          {},
		"its effects on others are unknown":                              {Objects: Effect{Truncated: true}},
		"at least 214 more users could view it":                          {Subjects: Effect{Gained: Names{Count: 214}, Truncated: true}},
		"all users could no longer view it":                              {Subjects: Effect{Lost: Names{1, []string{"*"}}}},
		"the same for 1 other policy; the opposite for 2 other policies": {Objects: Effect{Gained: Names{Count: 1}, Lost: Names{Count: 2}}},
		"also allows edit, share and 3 more; also denies leave": {
			Permissions: Effect{Gained: Names{5, []string{"edit", "share", "print", "copy", "pin"}}, Lost: Names{1, []string{"leave"}}},
		},
	} {
		if got := r.Effects(&Remedy{Effects: e}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
