package iam

import (
	"testing"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/test/harness"
)

// The test repeats the same checks after every random change. Its cache admits all results, because few of
// the IAM's checks are expensive.
func TestProperty_CacheChangesNoDecision(t *testing.T) {
	seed, _ := harness.Simulation(t)
	l := newLand(t, seed, check.Options{Eager: true})
	// giveReadingTo changes the schema, so that library.pages.read belongs to the given role.
	giveReadingTo := func(role string) {
		service := serviceNamed("library", l.catalog.Service("library").Version)
		service.Kinds["library.page"].Actions["read"] = role
		l.catalog = harness.Must(l.catalog.WithService(service))
		l.records = append(l.records, authz.RecordUpdate{Key: catalogKey, Value: zip(l.catalog.Source())})
		l.commit(true)
	}
	giveReadingTo("viewer")
	actions := map[Subject][]Action{}
	for _, who := range l.subjects {
		actions[who] = []Action{{"library.pages.read", []Resource{one(l.rand, l.resources)}}}
	}
	hitsAfterWrite, token := 0, ""
	for round := range 150 {
		for range 4 {
			who, name, on := l.randomCheck()
			actions[who] = append(actions[who], Action{name, []Resource{on}})
		}
		if round == 50 {
			giveReadingTo("none")
		} else {
			l.change()
		}
		for _, who := range l.subjects {
			before := l.checker.Stats()
			got, err := l.BatchAuthorize(t.Context(), &BatchRequest{Subject: who, Actions: actions[who], Consistency: latest})
			harness.NoError(t, err)
			for i, a := range actions[who] {
				if want := l.grantingBindings(who, a.Permission, a.Path[0]); got.Results[i].Allowed != (len(want) > 0) {
					t.Fatalf("round %d, %v %v: got allowed %v, want the decision of the bindings %v", round, who, a, got.Results[i].Allowed, want)
				}
			}
			// If the first batch at a revision needs no walk, all its results were cached before the write.
			if after := l.checker.Stats(); got.Token != token && after.Steps == before.Steps {
				hitsAfterWrite += int(after.Hits - before.Hits)
			}
			token = got.Token
		}
		l.checker.Wait()
	}
	t.Logf("%d cache hits after a write", hitsAfterWrite)
	if hitsAfterWrite < 100 {
		t.Error("got too few cache hits for the test to be meaningful")
	}
}
