package reason_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/graph/threshold"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// numberedCopies returns n copies of the tuples in pattern, with $ replaced by the number of the copy.
func numberedCopies(n int, pattern string) string {
	var b strings.Builder
	for i := range n {
		b.WriteString(" " + strings.ReplaceAll(pattern, "$", fmt.Sprint(i)) + " ")
	}
	return b.String()
}

func queryOf(t *testing.T, text string) *graph.Query {
	queried := parseTuple(t, text)
	return &graph.Query{Object: queried.Object, Permission: queried.Relation, Subjects: []tuple.Subject{queried.Subject}, Now: random.Begin}
}

// bindingsTenant has a document with a few notable role bindings, followed by n ordinary ones. Each binding's permission is expression.
func bindingsTenant(t *testing.T, expression string, n int) *tenant {
	const expired = "[expiration:2001-01-01T00:00:00Z]"
	return newTenant(t, `use expiration
definition user {}
definition team { relation member: user | user with expiration | team#member with expiration }
definition role { relation can_edit: user:* }
definition binding {
	relation role: role
	relation team: team
	relation holder: team#member
	relation banned: user
	permission edit = (`+expression+`) - banned
}
definition doc {
	relation granted: binding
	permission edit = granted->edit
}`, strings.Fields(`role:writer#can_edit@user:*
		doc:a#granted@binding:r binding:r#role@role:reader binding:r#team@team:r binding:r#holder@team:r#member team:r#member@user:reader
		doc:a#granted@binding:w binding:w#role@role:writer binding:w#team@team:w binding:w#holder@team:w#member team:w#member@user:writer
		team:w#member@user:banned binding:w#banned@user:banned team:w#member@user:expired`+expired+` team:r#member@user:both`+expired+`
		team:old#member@user:nested team:w#member@team:old#member`+expired+
		numberedCopies(n, "doc:a#granted@binding:$ binding:$#role@role:writer binding:$#team@team:$ binding:$#holder@team:$#member team:$#member@user:$")))
}

func TestReason_OtherBindingsChangeNeitherTheCauseNorTheCost(t *testing.T) {
	causes := map[string]string{
		"writer":  "user:writer -member-> team:w",
		"reader":  "missing       role:reader#can_edit@user:*",
		"both":    "missing       role:reader#can_edit@user:*",
		"banned":  "binding:w#banned@user:banned",
		"expired": "expired       team:w#member@user:expired",
		"nested":  "expired       team:w#member@team:old#member",
	}
	for _, expression := range []string{"holder & role->can_edit", "role->can_edit & team->member"} {
		texts, reads := map[string]string{}, map[string]int{}
		for _, n := range []int{18, 19, 300, 3000} {
			tn := bindingsTenant(t, expression, n)
			tn.graph.SetSearchMode(graph.SearchAlways)
			for user, cause := range causes {
				q := queryOf(t, "doc:a#edit@user:"+user)
				r, err := reason.Explain(t.Context(), tn.graph, tn.view, q)
				if err != nil {
					t.Fatal(err)
				}
				grants, err := reason.FindGrants(t.Context(), tn.graph, tn.view, q, reason.MaxGrants)
				if err != nil {
					t.Fatal(err)
				}
				text, cost := r.String(), r.TotalReads+grants.Reads
				if !strings.Contains(text, cause) || (texts[user] != "" && text != texts[user]) {
					t.Errorf("%s, %d bindings: got\n%swant %q, and the same as with fewer bindings:\n%s", expression, n, text, cause, texts[user])
				}
				if n == 3000 && cost > reads[user]*5/4 {
					t.Errorf("%s, user %s: got %d reads with 3,000 bindings, want about the %d with 300", expression, user, cost, reads[user])
				}
				texts[user], reads[user] = text, cost
			}
		}
	}
}

func TestReason_KeepsADeepCauseAmongTooManySteps(t *testing.T) {
	tuples := "folder:0.0.0#viewer@user:ann folder:0.0.0#banned@user:ann" + numberedCopies(12, "folder:top#parent@folder:$")
	for i := range 12 {
		tuples += numberedCopies(12, fmt.Sprintf("folder:%d#parent@folder:%[1]d.$", i))
		for j := range 12 {
			tuples += numberedCopies(12, fmt.Sprintf("folder:%d.%d#parent@folder:%[1]d.%[2]d.$", i, j))
		}
	}
	tn := newTenant(t, `definition user {}
definition folder {
	relation parent: folder
	relation viewer: user
	relation banned: user
	permission view = (viewer + parent->view) - banned
}`, strings.Fields(tuples))
	if r := tn.why(t, "folder:top#view@user:ann"); !r.IsPartial || !strings.Contains(r.String(), "canceled by   folder:0.0.0#banned@user:ann") {
		t.Errorf("got\n%swant a partial explanation that names the ban", r)
	}
}

func TestReason_ClaimsThatNoPathExistsOnlyIfNothingIsOmitted(t *testing.T) {
	for n, want := range map[int]bool{18: true, 19: false} {
		r := bindingsTenant(t, "holder", n).why(t, "doc:a#edit@user:stranger")
		if got := strings.Contains(r.String(), "no path"); got != want || r.HasMoreMisses == want {
			t.Errorf("%d bindings: got the claim %t and HasMoreMisses %t, want the claim %t:\n%s", n+2, got, r.HasMoreMisses, want, r)
		}
	}
	tn := bindingsTenant(t, "holder", 10)
	q := queryOf(t, "doc:a#edit@user:nested")
	for q.Limits.Reads = 1; q.Limits.Reads < 300; q.Limits.Reads++ {
		r, err := reason.Explain(t.Context(), tn.graph, tn.view, q)
		if err == nil && !strings.Contains(r.String(), "expired") && !strings.Contains(r.String(), "incomplete") {
			t.Fatalf("with %d reads: got\n%swant the cause, or a note that it may be missing", q.Limits.Reads, r)
		}
	}
}

func TestRemedy_StopsCountingAndPrefersTheNearestObject(t *testing.T) {
	const source = `definition user {}
definition platform { relation auditor: user }
definition org {
	relation platform: platform
	relation admin: user
	permission _inspect = platform->auditor + admin
}
definition doc {
	relation org: org
	relation owner: user
	permission view = org->_inspect + owner
	permission edit = org->admin
}`
	for documents, effect := range map[int]string{
		900:  "user:ben could view 899 docs, edit 900 docs",
		3000: "user:ben would gain view and edit on more than 1,000 objects",
	} {
		tn := newTenant(t, source, strings.Fields(numberedCopies(documents, "doc:$#org@org:0")+"org:0#platform@platform:main"+
			numberedCopies(1500, "org:c$#platform@platform:main doc:c$#org@org:c$")))
		var got []string
		for _, m := range tn.why(t, "doc:0#view@user:ben").Remedies {
			got = append(got, m.String()+": "+m.Text())
		}
		want := []string{
			"add doc:0#owner@user:ben: no other effect",
			"add org:0#admin@user:ben: " + effect,
			"add platform:main#auditor@user:ben: user:ben would gain view on more than 1,000 objects",
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%d documents (-want +got):\n%s", documents, diff)
		}
	}
}

// Counting the effects of the auditor remedy stops among customers that have not consented, before any object
// has been counted.
func TestRemedy_AnAbandonedCountDoesNotReorderTheOthers(t *testing.T) {
	tn := newTenant(t, `definition user {}
definition team { relation member: user }
definition platform { relation auditor: user }
definition org {
	relation platform: platform
	relation admin: user
	relation consent: user:*
	permission _inspect = admin + (platform->auditor & consent)
}
definition folder { relation viewer: team#member }
definition doc {
	relation org: org
	relation folder: folder
	permission view = org->_inspect + folder->viewer
}`, strings.Fields("org:a#platform@platform:main org:a#consent@user:* folder:f#viewer@team:t#member"+
		numberedCopies(2, "doc:$#folder@folder:f")+numberedCopies(50, "doc:$#org@org:a")+numberedCopies(1500, "org:$#platform@platform:main")))
	var got []string
	for _, m := range tn.why(t, "doc:0#view@user:ben").Remedies {
		got = append(got, m.String())
	}
	want := []string{"add team:t#member@user:ben", "add org:a#admin@user:ben", "add platform:main#auditor@user:ben"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("remedies (-want +got):\n%s", diff)
	}
}

// The reverse search must not change the paths or their order, and truncation must not silently hide a near
// miss.
func TestReason_LargeTupleSetsAgreeWithSmallOnesOnRandomWorlds(t *testing.T) {
	isReached := func(r *reason.Reason) bool {
		return slices.ContainsFunc(r.Access, func(a reason.Access) bool { return len(a.Paths) > 0 || a.Truncated })
	}
	oracletest.ForEachSeed(t, 200, func(seed uint64) {
		w := oracletest.NewWorld(t, seed, random.Kinds{Negation: seed%2 == 0, Traits: seed%3 > 0, Dense: seed%5 < 3})
		history := w.History(3)
		low := threshold.Default()
		low.MaxShown, low.MaxSteps = 1, 5+w.Rand.IntN(100)
		graphs := [2]*graph.Graph{
			harness.Must(graph.Compile(w.Schema, w.Store.Symbols())), harness.Must(graph.CompileWithThresholds(w.Schema, w.Store.Symbols(), low)),
		}
		graphs[1].SetSearchMode(graph.SearchForced)
		for _, a := range history {
			if a.Result.Err != "" {
				continue
			}
			v := oracletest.ViewOf(t, w.Store, a.Rev)
			var reasons [2]*reason.Reason
			for i, g := range graphs {
				r, err := reason.Explain(t.Context(), g, v, &a.Query)
				if err == nil {
					err = r.FindAllAccess(t.Context(), g, v, &a.Query)
				}
				if err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
				reasons[i] = r
			}
			want, got := reasons[0], reasons[1]
			if (got.Decision != graph.Denied && got.String() != want.String()) || (isReached(want) && !isReached(got) && !got.HasMoreMisses) {
				t.Fatalf("seed %d: got\n%swant\n%s\n%s", seed, got, want, oracletest.Scenario("?", w.Schema, w.Tuples[a.Rev], a.Query))
			}
		}
	})
}
