package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/test/allocations"
	"github.com/pemba-authz/pemba/test/harness"
)

// The size of an organization must depend only on what it has written and on the horizon, whatever
// compactions and restores have happened, and whoever deletes its data.
func TestOwnerSize_SurvivesCompactionsAndRestores(t *testing.T) {
	const seed = 1
	rng := rand.New(rand.NewPCG(seed, 0))
	owners := []string{"a", "b", ""}
	plain := sizedStore{New(Options{CollectMin: 1 << 30})}
	compacted := sizedStore{New(Options{CollectMin: 1, CollectPercent: 1, copyStep: 3})}
	restored := sizedStore{New(Options{CollectMin: 1 << 30})}
	applyAll := func(c Command) {
		for _, s := range []sizedStore{plain, compacted, restored} {
			s.apply(c)
		}
	}

	applyAll(Command{Kind: KindInit, ClusterID: "c", Tenant: "default", Actor: "root"})
	for step := range 600 {
		c := write(t, []Op{OpTouch, OpDelete}[rng.IntN(2)], fmt.Sprintf("doc:%d#viewer@user:ann", rng.IntN(20)))
		c.Organization = owners[rng.IntN(len(owners))]
		c.Records = []RecordUpdate{{Key: fmt.Sprint(rng.IntN(10)), Value: make([]byte, rng.IntN(100))}}
		if rng.IntN(3) == 0 {
			c.Records[0].Value, c.Records[0].Delete = nil, true
		}
		applyAll(c)

		if step%7 == 6 {
			applyAll(Command{Kind: KindHorizon, Horizon: plain.Revision() - uint64(rng.IntN(5))})
		}
		if step%20 == 0 {
			var snapshot bytes.Buffer
			harness.Must(restored.Capture().WriteTo(&snapshot))
			if err := restored.Restore(&snapshot); err != nil {
				t.Fatal(err)
			}
		}

		for name, s := range map[string]sizedStore{"compacted": compacted, "restored": restored} {
			owner := work.Organization(owners[step%2])
			if got, want := s.OwnerSize("default", owner), plain.OwnerSize("default", owner); got != want || (step > 20 && want == 0) {
				t.Fatalf("seed %d, step %d: the %s store has %d bytes of %s, want %d and more than 0", seed, step, name, got, owner, want)
			}
		}
	}

	_, want := plain.Hash()
	for _, s := range []sizedStore{compacted, restored} {
		if _, got := s.Hash(); got != want {
			t.Errorf("seed %d: got the hash %x, want %x", seed, got, want)
		}
	}

	for i := range 20 {
		c := write(t, OpDelete, fmt.Sprintf("doc:%d#viewer@user:ann", i))
		c.Records = []RecordUpdate{{Key: fmt.Sprint(i), Delete: true}}
		applyAll(c)
	}
	applyAll(Command{Kind: KindHorizon, Horizon: plain.Revision()})

	for _, s := range []sizedStore{plain, compacted, restored} {
		for _, id := range owners[:2] {
			if got := s.OwnerSize("default", work.Organization(id)); got != 0 {
				t.Errorf("got %d bytes of organization %s, want none", got, id)
			}
		}
	}
}

func TestHash_CoversOwners(t *testing.T) {
	hashOf := func(ofTuple, ofRecord string) [32]byte {
		s := sizedStore{New(Options{})}
		s.apply(Command{Kind: KindInit, ClusterID: "c", Tenant: "default"})
		c := write(t, OpTouch, "doc:a#viewer@user:ann")
		c.Organization = ofTuple
		s.apply(c)
		s.apply(Command{Kind: KindWrite, Tenant: "default", Organization: ofRecord, Records: []RecordUpdate{{Key: "k"}}})
		_, sum := s.Hash()
		return sum
	}
	distinct := map[[32]byte]bool{hashOf("a", "a"): true, hashOf("b", "a"): true, hashOf("a", "b"): true}
	if len(distinct) != 3 {
		t.Errorf("got %d different hashes, want 3", len(distinct))
	}
}

// A symbol must keep its number as long as any handle holds it. The number must be reused afterward.
func TestSymbols_LiveAsLongAsTheirHandles(t *testing.T) {
	all := New(Options{}).Symbols()
	kept, dropped := all.NewHandle(), all.NewHandle()
	shapeOf := func(y *Symbols, name string) ShapeID { return y.InternShape(Shape{Type: y.Intern(name)}) }
	shared, private := shapeOf(dropped, "shared"), shapeOf(dropped, "private")
	if got := shapeOf(kept, "shared"); got != shared || kept.Lookup("private") != 0 {
		t.Fatalf("got the shape %d and the name %d, want %d and no name of another user", got, kept.Lookup("private"), shared)
	}
	runtime.KeepAlive(dropped)
	if !allocations.IsCollected(func() bool { return all.Lookup("private") == 0 }) {
		t.Fatal("a name without a user is kept")
	}
	if got := shapeOf(kept, "new"); got != private {
		t.Errorf("got the number %d for a new shape, want the free number %d", got, private)
	}
	if got := kept.Name(kept.Shape(shared).Type); got != "shared" {
		t.Errorf("got the name %q, want shared", got)
	}
}
