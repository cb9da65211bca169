package store

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/tuple"
)

// A tupleEdit makes a tuple unique; see touching.
type tupleEdit func(t *tuple.Tuple, unique string)

func withShortID(t *tuple.Tuple, unique string) { t.Object.ID = "plain" + unique }

func withLongIDs(t *tuple.Tuple, unique string) {
	t.Object.ID = unique + strings.Repeat("y", 900)
	t.Subject.ID = t.Object.ID
}

func withLargeContext(t *tuple.Tuple, unique string) {
	t.Object.ID = unique
	t.Caveat = "c"
	t.Context = `{"a":"` + unique + strings.Repeat("y", 4000) + `"}`
}

// updateBatches applies op to the batches in [from, until), which have 100 tuples each.
func (s sizedStore) updateBatches(op Op, from, until int, edit tupleEdit) {
	for batch := from; batch < until; batch++ {
		c := touching(batch, edit)
		c.Kind = KindWrite
		c.Tenant = "t"
		for i := range c.Updates {
			c.Updates[i].Op = op
		}
		s.apply(c)
	}
}

// discardHistory raises the horizon, and waits for the background work. It must run in a synctest bubble.
func (s sizedStore) discardHistory() {
	s.apply(Command{Kind: KindHorizon, Horizon: s.Revision()})
	synctest.Wait()
}

func (s sizedStore) quotaUse() int64 { return s.OwnerSize("t", work.Tenant("t")) }

func TestCensus_MemoryFollowsTheLiveData(t *testing.T) {
	for name, edit := range map[string]tupleEdit{"IDs": withLongIDs, "contexts": withLargeContext} {
		// The small tenant is handled within Apply, and the large one in the background.
		for _, batches := range []int{30, 200} {
			t.Run(fmt.Sprint(name, "/", batches), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := newSizedStore()
					s.updateBatches(OpTouch, 0, batches, withShortID)
					size := s.Size()
					use := s.quotaUse()

					for i := range 25 {
						s.updateBatches(OpTouch, i, i+1, edit)
						s.updateBatches(OpDelete, i, i+1, edit)
						s.discardHistory()

						if s.Size() > size*5/2 || s.quotaUse() > use*5/4 {
							t.Fatalf("round %d: the size has grown from %d to %d, and the quota use from %d to %d", i, size, s.Size(), use, s.quotaUse())
						}
					}
				})
			})
		}
	}
}

func TestCensus_SharedTextStartsNoCompaction(t *testing.T) {
	for _, edit := range []tupleEdit{withLongIDs, withLargeContext} {
		synctest.Test(t, func(t *testing.T) {
			s := newSizedStore()
			s.updateBatches(OpTouch, 0, 5, edit)
			use := s.quotaUse()

			asEditor := func(t *tuple.Tuple, unique string) {
				edit(t, unique)
				t.Relation = "editor"
			}
			for range 4 {
				s.updateBatches(OpTouch, 0, 5, asEditor)
				s.updateBatches(OpDelete, 0, 5, asEditor)
				s.discardHistory()
			}

			if got := s.Stats().Versions; got != 2500 || s.quotaUse() < use*9/10 {
				t.Errorf("got %d versions and a quota use of %d, want all 2,500 and about %d", got, s.quotaUse(), use)
			}
		})
	}
}

func TestCensus_ReusedTextCountsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSizedStore()
		s.updateBatches(OpTouch, 0, 5, withLargeContext)
		use := s.quotaUse()

		for _, op := range []Op{OpDelete, OpTouch} {
			s.updateBatches(op, 0, 2, withLargeContext)
			s.discardHistory()
		}

		if got := s.quotaUse(); got < use*9/10 {
			t.Errorf("got a quota use of %d, want about %d", got, use)
		}
	})
}

func TestCensus_CopyBudgetMustCoverTheLiveText(t *testing.T) {
	for _, isTextDead := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			s := newSizedStore()
			s.SetCopyBudget(0, false)
			s.updateBatches(OpTouch, 0, 100, withShortID)
			s.updateBatches(OpTouch, 0, 20, withLargeContext)

			if isTextDead {
				s.updateBatches(OpDelete, 0, 20, withLargeContext)
			} else {
				s.updateBatches(OpDelete, 0, 100, withShortID)
			}
			s.discardHistory()

			s.SetCopyBudget(s.Size()/2, false)
			synctest.Wait()
			if isCompacted := s.Stats().Versions < 12_000; isCompacted != isTextDead {
				t.Errorf("with a budget of half of the size: compacted is %t, want %t", isCompacted, isTextDead)
			}
		})
	}
}

func TestCensus_CatchesUpAfterTheHorizonHasStopped(t *testing.T) {
	s := newSizedStore()
	s.opts.copyStep = 1
	s.updateBatches(OpTouch, 0, 30, withShortID)
	s.updateBatches(OpTouch, 0, 5, withLargeContext)

	// All batches but the first die while a census is running.
	for i := range 5 {
		s.updateBatches(OpDelete, i, i+1, withLargeContext)
		s.apply(Command{Kind: KindHorizon, Horizon: s.Revision()})
	}
	for more := true; more; {
		more = s.reclaim(copyBatch)
	}

	if got := s.Stats().Versions; got != 3000 {
		t.Errorf("got %d versions, want only the 3,000 live ones", got)
	}
}
