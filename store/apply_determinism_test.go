package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// A mixedLog generates entries with every kind of command and precondition. Its tuples are numerous enough to
// fill segments and overflow tuple sets.
type mixedLog struct {
	r *rand.Rand
	// s is a store that has applied all earlier entries.
	s *Store
	// sent holds the earlier writes with request IDs.
	sent []Command
}

func (l *mixedLog) entry() []Command {
	r := l.r
	watermark := l.s.Watermark()
	watermark.Time += r.Int64N(int64(40 * time.Second))
	now := watermark.Time
	if r.IntN(8) == 0 {
		now += r.Int64N(int64(3 * time.Hour))
	}
	tenant := []string{"default", "default", "default", "other", tenantname.Name("other").Restoring()}[r.IntN(5)]
	commands := []Command{l.write(tenant, now)}
	for range r.IntN(3) {
		c := Command{Tenant: tenant, Actor: fmt.Sprint("a", r.IntN(3))}
		switch n := r.IntN(16); {
		case n < 3:
			c.Kind, c.Horizon = KindHorizon, l.s.Revision()-min(l.s.Revision(), r.Uint64N(25))
		case n < 5:
			c.Kind = KindResetTime
			watermark.Resets++
			watermark.Time = max(watermark.Time+int64(time.Duration(r.IntN(60)-20)*time.Minute), 0)
			now = watermark.Time
		case n < 8:
			c.Kind, c.Records = KindCreateTenant, []RecordUpdate{{Key: StoreRecord}}
		case n < 9:
			c.Kind, c.Tenant = []Kind{KindDeleteTenant, KindOpenTenant}[r.IntN(2)], "other"
		case n < 12 && len(l.sent) > 0:
			c = l.sent[r.IntN(len(l.sent))]
		default:
			c = l.write(tenant, now)
		}
		commands = append(commands, c)
	}
	for i := range commands {
		commands[i].Time, commands[i].Watermark = now, watermark
	}
	return commands
}

func (l *mixedLog) write(tenant string, now int64) Command {
	r := l.r
	c := Command{Kind: KindWrite, Tenant: tenant, Organization: []string{"", "org1", "org2"}[r.IntN(3)]}
	seen := map[tuple.Key]bool{}
	for range []int{0, 1, 5, 150}[r.IntN(4)] {
		u := Update{Op: []Op{OpTouch, OpTouch, OpDelete}[r.IntN(3)], Tuple: crowdedTuple(r, 0)}
		if !u.Tuple.ExpireTime.IsZero() {
			u.Tuple.ExpireTime = unixnano.Expiry(now + u.Tuple.ExpireTime.UnixNano()*int64(20*time.Second))
		}
		if r.IntN(100) == 0 {
			u.Op = []Op{OpCreate, OpReplace}[r.IntN(2)]
		}
		if !seen[u.Tuple.Key()] {
			seen[u.Tuple.Key()] = true
			c.Updates = append(c.Updates, u)
		}
	}
	record := fmt.Sprint("r", r.IntN(3))
	c.Records = []RecordUpdate{{Key: record, Value: []byte{byte(r.IntN(2))}, Delete: r.IntN(3) == 0}}
	if r.IntN(20) == 0 {
		// The tuples that already break the rule make no difference here.
		single := NewSingleRelations([]string{fmt.Sprint("o1#r", r.IntN(12))})
		c.Records = append(c.Records, RecordUpdate{Key: SingleRecord, Value: single, Delete: r.IntN(2) == 0})
	}
	if len(c.Updates) <= 5 {
		example := crowdedTuple(r, 0)
		c.Preconditions = []Precondition{{
			Kind: PreTuplesMatch + PreconditionKind(r.IntN(int(PreAllowed))), Filter: filterFor(r, example), Record: record,
			Object: example.Object, Relation: example.Relation, Params: []Param{{"c0", "p1"}}, Since: l.s.Revision() - min(l.s.Revision(), r.Uint64N(20)),
		}}
		c.Facts = Facts{Until: maxTime, Tuples: []Fact{{Kind: FactStored + FactKind(r.IntN(3)), Tuple: example, Count: r.IntN(3)}}}
	}
	if r.IntN(2) == 0 {
		c.RequestID = uuid7(now+int64(r.IntN(13)-11)*int64(time.Minute), r.Uint64N(1<<48))
		l.sent = append(l.sent, c)
	}
	return c
}

// initWithTimeline returns the commands that create a cluster whose tenant "default" is an OpenFGA store.
func initWithTimeline(now int64) []Command {
	return []Command{
		{Kind: KindInit, ClusterID: "c", Tenant: "default", Time: now},
		{Kind: KindWrite, Tenant: "default", Records: []RecordUpdate{{Key: StoreRecord}}},
	}
}

// One store never compacts, one compacts in small steps between the entries, and one is often restored from
// the snapshot of another. A difference in an outcome or in the hash would make a cluster isolate a healthy
// node.
func TestApply_DoesNotDependOnCompactionsOrRestores(t *testing.T) {
	harness.SkipUnderRace(t)
	seeds := uint64(2)
	if testing.Short() {
		seeds = 1
	}
	seen := map[Code]int{}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			const maxRequests = 12
			compacting := Options{CollectMin: 1, CollectPercent: 5, MaxRequests: maxRequests, copyStep: 150}
			stores := []*Store{New(Options{CollectMin: 1 << 30, MaxRequests: maxRequests}), New(compacting), New(compacting)}
			log := mixedLog{r: rand.New(rand.NewPCG(seed, 11)), s: stores[0]}
			commands := initWithTimeline(int64(1000 * time.Hour))
			for rev := uint64(1); rev <= 400; rev++ {
				want := apply(t, stores[0], rev, commands...)
				for _, out := range want {
					seen[out.Code]++
				}
				for i, s := range stores[1:] {
					if got := apply(t, s, rev, commands...); !slices.Equal(got, want) {
						t.Fatalf("store %d, revision %d (-want +got): %s", i+1, rev, cmp.Diff(want, got))
					}
				}
				if rev%10 == 0 {
					compare(t, stores[0], stores[1], nil)
					compare(t, stores[0], stores[2], nil)
					var snapshot bytes.Buffer
					harness.Must(stores[log.r.IntN(len(stores))].Capture().WriteTo(&snapshot))
					stores[2] = New(compacting)
					if err := stores[2].Restore(&snapshot); err != nil {
						t.Fatal(err)
					}
				}
				commands = log.entry()
			}
		})
	}
	for _, code := range []Code{OK, CodePrecondition, CodeHorizon, CodeRequestTooOld, CodeAlreadyExists, CodeNotSingle, CodeFactsChanged} {
		if seen[code] < 5 {
			t.Errorf("got the outcomes %v, want %q at least 5 times to cover it", seen, code)
		}
	}
}

func TestApply_SetsTheTimeBackInAnUnfinishedCompaction(t *testing.T) {
	stores := []*Store{New(Options{CollectMin: 1 << 30}), New(Options{CollectMin: 1, CollectPercent: 1, copyStep: 4})}
	tuples := many(OpTouch, 10, func(i int) string { return fmt.Sprintf("doc:%d#viewer@user:ann", i) })
	tuples.Time = int64(10 * time.Hour)
	earlier := write(t, OpTouch, "doc:10#viewer@user:ann")
	earlier.Time = int64(5 * time.Hour)
	for _, s := range stores {
		apply(t, s, 1, initWithTimeline(0)...)
		apply(t, s, 2, tuples, write(t, OpDelete, "doc:9#viewer@user:ann"))
		apply(t, s, 3, Command{Kind: KindHorizon, Horizon: 2})
		apply(t, s, 4, earlier)
		for range 5 {
			apply(t, s, s.Revision()+1, Command{Kind: KindHorizon})
		}
	}
	if got := stores[1].Stats().Versions; got != 10 {
		t.Fatalf("got %d versions, want 10 after the compaction", got)
	}
	compare(t, stores[0], stores[1], nil)
}
