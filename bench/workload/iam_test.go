package workload

import "testing"

func TestIAM_LastOrganizationHasInstances(t *testing.T) {
	for _, n := range []int{MinTuples, 4321, 30_001, 100_000} {
		g, plan, err := New(Plan{Tuples: n, Seed: 1})
		if err != nil {
			t.Fatal(err)
		}
		if g.(*iam).orgs[plan.Parts-1].instances == 0 {
			t.Errorf("a population of %d has an organization without instances", n)
		}
	}
}
