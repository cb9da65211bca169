package store

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"unsafe"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/test/harness"
)

// indexedStore returns a store that uses every kind of index: tuple sets in headers, blocks, lists and
// bigTupleSets, the pair index, chains of versions, caveats and records.
func indexedStore(t testing.TB, longTupleSet int) *Store {
	t.Helper()
	s := ready(t)
	c := write(t, OpTouch, "doc:b#viewer@user:0", "doc:b#editor@user:0", "doc:b#owner@user:1", "doc:b#parent@folder:f", "doc:c#viewer@user:0")
	for i := range longTupleSet {
		c.Updates = append(c.Updates, Update{OpTouch, parse(t, fmt.Sprint("doc:a#viewer@user:", i))})
	}
	c.Records = []RecordUpdate{{Key: "k", Value: []byte("1")}, {Key: "other", Value: []byte("1")}}
	apply(t, s, 2, c)
	apply(t, s, 3, write(t, OpDelete, "doc:a#viewer@user:1", "doc:a#viewer@user:2", "doc:c#viewer@user:0"))
	c = write(t, OpTouch, "doc:a#viewer@user:1", "doc:d#viewer@user:3")
	c.Updates[1].Tuple.Caveat = "weekday"
	c.Records = []RecordUpdate{{Key: "k", Value: []byte("2")}}
	apply(t, s, 4, c)
	return s
}

func defaultGeneration(s *Store) *generation { return s.state.Load().tenant("default").gen.Load() }

func TestVerifiedHash_FindsCorruption(t *testing.T) {
	fill := func(x *table) {
		for i := range *x.slots.Load() {
			(*x.slots.Load())[i].CompareAndSwap(0, 1)
		}
	}
	for name, corruption := range map[string]func(*Store, *generation){
		"symbol":      func(s *Store, _ *generation) { s.Symbols().allNames.numbers["viewer"]++ },
		"shape":       func(s *Store, _ *generation) { s.Symbols().allShapes.entries[1].key.Relation++ },
		"tenant name": func(s *Store, _ *generation) { s.state.Load().tenant("default").info.Name = "defaulu" },
		"object name": func(_ *Store, g *generation) { g.nameBytes(1)[2] ^= 1 },
		"pair index":  func(_ *Store, g *generation) { g.pairs.shards.Store(nil) },
		"big row":     func(_ *Store, g *generation) { (*g.bigTupleSets.at(1).chunks.Load())[1][3] ^= 1 << 32 },
		"big length":  func(_ *Store, g *generation) { g.bigTupleSets.at(1).n.Store(1 << 30) },
		"subject":     func(_ *Store, g *generation) { g.versions.at(1).subject ^= 1 << 20 },
		"cycle":       func(_ *Store, g *generation) { g.meta(g.versions.at(g.versions.len())).older = g.versions.len() },
		"lost link":   func(_ *Store, g *generation) { g.meta(g.versions.at(g.versions.len() - 1)).older = 0 },
		"full table":  func(_ *Store, g *generation) { fill(&(*g.records.index.shards.Load())[0]) },
		"last change": func(_ *Store, g *generation) { g.shapes.at(1).changed.Store(2) },
		"newest":      func(_ *Store, g *generation) { g.log.newest.Load().rev++ },
		"deletion":    func(_ *Store, g *generation) { g.log.changes.chunks[0][2].ref = 1 },
		"record key":  func(_ *Store, g *generation) { g.records.versions.at(2).key = "othes" },
		"record loop": func(_ *Store, g *generation) { g.records.versions.at(1).older = 3 },
		"record size": func(_ *Store, g *generation) { g.records.versions.at(1).value = make([]byte, MaxCommandBytes+1) },
	} {
		t.Run(name, func(t *testing.T) {
			s := indexedStore(t, maxListed+10)
			harness.Must(s.Capture().VerifiedHash(t.Context()))
			corruption(s, defaultGeneration(s))
			if _, err := s.Capture().VerifiedHash(t.Context()); !errors.Is(err, ErrCorrupt) {
				t.Errorf("got the error %v, want ErrCorrupt", err)
			}
		})
	}
}

// resultsOf describes what readers find in g at each revision, for the objects with the given names.
func resultsOf(s *Store, names []ObjectKey) string {
	var b []byte
	for rev := uint64(2); rev <= s.Revision(); rev++ {
		v, _ := s.View("default", rev)
		for _, name := range names {
			obj := v.FindObject(name.Type, name.ID)
			for shape := ShapeID(1); shape <= 4; shape++ {
				for _, it := range []Iter{v.Forward(obj, shape), v.Reverse(obj, shape)} {
					for it.Next() {
						x := it.Version()
						_, isFound := v.Find(x.Object, x.Shape, x.Subject)
						b = appendTuple(append(b, boolByte(isFound)), v.Tuple(x))
					}
				}
			}
		}
	}
	return string(b)
}

// A flipped bit must be reported, change the hash, or change no result.
func TestVerifiedHash_MissesNoFlippedBitThatMatters(t *testing.T) {
	seed, _ := harness.Simulation(t)
	random := rand.New(rand.NewPCG(seed, 0))
	s := indexedStore(t, maxScanned+2)
	g := defaultGeneration(s)
	var names []ObjectKey
	for obj := ObjectID(1); obj <= ObjectID(g.objects.len()); obj++ {
		typ, id := g.objectName(obj)
		names = append(names, ObjectKey{Type: typ, ID: id})
	}
	var regions [][]byte
	add := func(start unsafe.Pointer, size int) { regions = append(regions, unsafe.Slice((*byte)(start), size)) }
	p, _ := g.objects.at(1)
	add(unsafe.Pointer(&p.headers[0]), 8*headerWords*len(names))
	add(unsafe.Pointer(&p.headers[headerWords]), 8*headerWords*4)
	add(unsafe.Pointer(&p.body[0]), 8*p.used)
	add(unsafe.Pointer(g.versions.at(5)), 4*int(unsafe.Sizeof(storedVersion{})))
	add(unsafe.Pointer(g.metas.at(1)), 3*int(unsafe.Sizeof(versionMeta{})))
	add(unsafe.Pointer(&g.nameBytes(1)[0]), 4*textUnit)
	for _, index := range []*shardedTable{&g.objectIndex, &g.pairs} {
		slots := *(*index.shards.Load())[0].slots.Load()
		add(unsafe.Pointer(&slots[0]), 8*len(slots))
	}
	want, wantResults := harness.Must(s.Capture().VerifiedHash(t.Context())), resultsOf(s, names)
	for i := range 1500 {
		region := regions[i%len(regions)]
		at, bit := random.IntN(len(region)), byte(1)<<random.IntN(8)
		region[at] ^= bit
		got, err := s.Capture().VerifiedHash(t.Context())
		if err == nil && got == want && resultsOf(s, names) != wantResults {
			t.Fatalf("seed %d: bit %#x of byte %d in region %d changes an answer; got the same hash, want a difference", seed, bit, at, i%len(regions))
		}
		region[at] ^= bit
	}
}

// randomChange returns a command that writes or deletes tuples and records, or raises the horizon.
func randomChange(t testing.TB, random *rand.Rand, rev uint64) Command {
	if rev%40 == 0 {
		return Command{Kind: KindHorizon, Horizon: rev - 10}
	}
	c := write(t, OpTouch)
	for i := range 30 {
		u := Update{OpTouch, parse(t, fmt.Sprintf("doc:%d#r%d@user:%d", i%(1+random.IntN(30)), random.IntN(1+i%5), 30*random.IntN(5)+i))}
		switch random.IntN(4) {
		case 0:
			u.Op = OpDelete
		case 1:
			u.Tuple.ExpireTime = unixnano.Expiry(int64(rev))
		}
		c.Updates = append(c.Updates, u)
	}
	c.Records = []RecordUpdate{{Key: fmt.Sprint("k", random.IntN(50)), Delete: random.IntN(4) == 0}}
	return c
}

func TestVerifiedHash_IgnoresTheWriter(t *testing.T) {
	seed, _ := harness.Simulation(t)
	t.Logf("PEMBA_SEED=%d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	s := New(Options{CollectMin: 1, CollectPercent: 10, copyStep: 200})
	apply(t, s, 1, Command{Kind: KindInit, ClusterID: "c", Tenant: "default"})
	change := func() { apply(t, s, s.Revision()+1, randomChange(t, random, s.Revision()+1)) }
	first := defaultGeneration(s)
	for range 12 {
		_, want := s.Hash()
		// One hash is interleaved with the writer at every pause, and the other runs in parallel with it.
		interleaved, parallel := s.Capture(), s.Capture()
		interleaved.Pause = func() error {
			change()
			return nil
		}
		check := func(c *Capture) {
			if got, err := c.VerifiedHash(t.Context()); err != nil || got != want {
				t.Errorf("got the hash %x and the error %v at revision %d, want the hash %x", got, err, c.Revision(), want)
			}
		}
		var wg sync.WaitGroup
		wg.Go(func() {
			for range 5 {
				check(parallel)
			}
		})
		check(interleaved)
		change()
		wg.Wait()
	}
	if defaultGeneration(s) == first {
		t.Errorf("got no compaction up to revision %d, want some", s.Revision())
	}
}

func TestVerifiedHash_StopsWithItsContext(t *testing.T) {
	c := indexedStore(t, maxListed).Capture()
	ctx, cancel := context.WithCancel(t.Context())
	pauses := 0
	c.Pause = func() error {
		pauses++
		cancel()
		return nil
	}
	if _, err := c.VerifiedHash(ctx); !errors.Is(err, context.Canceled) || pauses != 1 {
		t.Errorf("got the error %v after %d pauses, want context.Canceled after 1", err, pauses)
	}
}
