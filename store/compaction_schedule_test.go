package store

import "testing"

// deleteRange deletes the tuples with the numbers in [from, until) from a store that filled has
// created. It then raises the horizon past the deletions.
func deleteRange(t *testing.T, s *Store, from, until int) {
	t.Helper()
	rev := s.Revision() + 1
	c := Command{Kind: KindWrite, Tenant: "default", Time: int64(rev)}
	for i := from; i < until; i++ {
		c.Updates = append(c.Updates, Update{OpDelete, nth(i)})
	}
	apply(t, s, rev, c)
	apply(t, s, rev+1, Command{Kind: KindHorizon, Horizon: rev})
}

func TestReclaim_WaitsForBudgetAndStartsEarlyWhenMemoryIsLow(t *testing.T) {
	s := filled(t, 2000)
	versions := func(want int64, when string) {
		t.Helper()
		if got := s.Stats().Versions; got != want {
			t.Errorf("%s %d versions are in memory, not %d", when, got, want)
		}
		if err := s.Verify(); err != nil {
			t.Error(err)
		}
	}
	const capacity = 1 << 20
	s.SetCopyBudget(0, false)
	deleteRange(t, s, 0, 1200)
	versions(2000, "without room for a copy")
	s.SetCopyBudget(capacity, true)
	versions(800, "with room")
	deleteRange(t, s, 1200, 1400)
	s.SetCopyBudget(capacity, false)
	versions(800, "for a quarter, while there is enough memory,")
	s.SetCopyBudget(capacity, true)
	versions(600, "for a quarter, while memory is short,")
}
