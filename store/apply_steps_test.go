package store

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// maxStepsPerItem bounds the steps for each part of a command and each tuple that it changes. In the worst
// case, a search scans the maximum number of tuple sets, and each ends with an incomplete segment of expired
// tuples.
const maxStepsPerItem = scannedTupleSets*segmentLen + 500

// applyCounted applies c. It returns the outcome, the steps that c took, and the most that it may take.
func applyCounted(t testing.TB, s *Store, c Command) (out Outcome, steps, limit int) {
	t.Helper()
	var g *generation
	if ts := s.state.Load().tenant(c.Tenant); ts != nil {
		g = ts.gen.Load()
	} else {
		g = newGeneration(nil, 0)
	}
	before, credit, history := s.steps+g.steps+g.live.steps, g.scanCredit, s.Stats().Changes
	out = apply(t, s, s.Revision()+1, c)[0]
	steps = s.steps + g.steps + g.live.steps - before

	items := 1 + len(c.Updates) + len(c.Preconditions) + len(c.Facts.Tuples) + len(c.Records) + len(c.Counts) + len(c.Empty) + out.Counts.Deleted
	for _, p := range c.Preconditions {
		items += len(p.Params)
		if p.readsNewTuples() {
			limit += freeScan * segmentLen
		}
	}
	for _, u := range c.Updates {
		limit += len(u.Tuple.Context)
	}
	if out.Code == CodeTooManyReplaced {
		limit += MaxReplaced * segmentLen
	}
	if c.Kind == KindHorizon {
		limit += int(history-s.Stats().Changes) + maxImmediateWork
	}
	// Earlier writes earned the scan credit, and the command's own writes may have refilled it.
	limit += max(0, credit+scanPerUpdate*len(c.Updates)-g.scanCredit)
	return out, steps, limit + items*maxStepsPerItem
}

// many returns a write with n updates, whose tuples have the given texts.
func many(op Op, n int, text func(i int) string) Command {
	c := Command{Kind: KindWrite, Tenant: "default", Time: int64(time.Hour)}
	for i := range n {
		t, err := tuple.ParseTuple(text(i))
		if err != nil {
			panic(err)
		}
		c.Updates = append(c.Updates, Update{op, t})
	}
	return c
}

const (
	// hostileSize is the number of tuples of each kind in a hostile store. A step for each of them
	// would exceed maxStepsPerItem several times.
	hostileSize = 6400
	expired     = "[expiration:1970-01-01T00:30:00Z]"
	unexpired   = "[expiration:1970-01-02T00:00:00Z]"
)

// hostileStore returns a store that is a worst case for searches. Every tuple of the type doc is dead or
// expired. These tuples have many shapes and classes, and fill both long tuple sets and many tuple sets of
// one object, one subject and one pair.
func hostileStore(t testing.TB) *Store {
	s := New(Options{CollectMin: 1 << 30})
	apply(t, s, 1, Command{Kind: KindInit, ClusterID: "c", Tenant: "default"})
	run := func(op Op, text func(i int) string) {
		if out := apply(t, s, s.Revision()+1, many(op, hostileSize, text))[0]; out.Code != OK {
			t.Fatal(out.Err())
		}
	}
	for _, text := range []func(i int) string{
		func(i int) string { return fmt.Sprintf("doc:wide#r%d@user:ann#m%d", i, i%2) },
		func(i int) string { return fmt.Sprintf("doc:wide#viewer@user:ann#m%d", i) },
		func(i int) string { return fmt.Sprintf("doc:long#viewer@user:%d", i) },
		func(i int) string { return fmt.Sprintf("doc:%d#viewer@user:long", i) },
	} {
		run(OpTouch, func(i int) string { return text(i) + unexpired })
		run(OpTouch, func(i int) string { return text(i) + expired })
	}
	run(OpTouch, func(i int) string { return fmt.Sprintf("doc:classes#editor@user:%d[c%d]", i, i) })
	run(OpDelete, func(i int) string { return fmt.Sprintf("doc:classes#editor@user:%d", i) })
	run(OpTouch, func(i int) string { return fmt.Sprintf(`group:staff#member@user:%d[c:{"a":%d}]`, i, i) })
	return s
}

// hostileCommands returns commands for a hostile store, all of which succeed.
func hostileCommands(t testing.TB, now uint64) map[string]Command {
	guarded := func(preconditions ...Precondition) Command {
		return Command{Kind: KindWrite, Tenant: "default", Preconditions: preconditions}
	}
	repeated := many(OpDelete, 3000, func(i int) string { return fmt.Sprintf("doc:absent#viewer@user:%d", i) })
	for i := range MaxPreconditions {
		repeated.Preconditions = append(repeated.Preconditions, Precondition{Kind: PreUpdatesUnchanged, Since: uint64(2*MaxPreconditions - i)})
	}
	plainOfClasses := tuple.Filter{Type: "doc", ID: "classes", SubjectType: "user", SubjectRelation: tuple.NonUserset}
	empty := guarded()
	empty.Empty = []EmptyShape{
		{Type: "doc", Relation: "editor", SubjectType: "user", AnyCaveat: true, AnyExpiring: true},
		{Type: "doc", Relation: "editor", SubjectType: "user", Caveat: "c7"},
	}
	all := map[string]Command{
		"a tuple exists":            guarded(Precondition{Kind: PreTuplesMatch, Filter: tuple.Filter{Type: "group"}}),
		"a wide row is unchanged":   guarded(Precondition{Kind: PreRelationUnchanged, Object: tuple.Object{Type: "doc", ID: "wide"}, Relation: "viewer", Since: now}),
		"a long row is unchanged":   guarded(Precondition{Kind: PreRelationUnchanged, Object: tuple.Object{Type: "doc", ID: "long"}, Relation: "viewer", Since: now}),
		"records":                   guarded(Precondition{Kind: PreRecordUnchanged, Record: "a", Since: 1}, Precondition{Kind: PreRecordEquals, Record: "a"}),
		"parameters are unwritten":  guarded(Precondition{Kind: PreParamsUnwritten, Params: []Param{{"c", "b"}}, Since: 1}),
		"no tuple of an object":     guarded(Precondition{Kind: PreNoneWritten, Filter: plainOfClasses, Since: 1}),
		"no tuple with a prefix":    guarded(Precondition{Kind: PreNoneWritten, Filter: tuple.Filter{IDPrefix: "x"}, Since: 1}),
		"the updates are unchanged": repeated,
		"shapes are empty":          empty,
		"create":                    write(t, OpCreate, "doc:wide#r5000@user:ann#m0"+expired),
		"touch":                     write(t, OpTouch, "doc:wide#new@user:ann"+expired),
		"delete":                    write(t, OpDelete, "doc:wide#r6000@user:ann#m0", "doc:long#viewer@user:5"),
		"replace in a wide object":  write(t, OpReplace, "doc:wide#viewer@user:bob"+expired),
		"replace in a long row":     write(t, OpReplace, "doc:long#viewer@user:bob"+expired),
		"replace in a dead row":     write(t, OpReplace, "doc:classes#editor@user:bob#m0"+expired),
		"count":                     {Kind: KindWrite, Tenant: "default", Counts: []Count{{Record: "n", Add: 1, Limit: "max"}}},
		"create a tenant":           {Kind: KindCreateTenant, Tenant: "other"},
		"raise the incarnation":     {Kind: KindIncarnation, NewIncarnation: 2},
	}
	for _, text := range []string{
		"doc", "doc#viewer", "doc@user", "doc#viewer@user", "doc@user#m0", "doc@user#...", "doc#editor@user#...",
		"doc:wide", "doc:wide#viewer", "doc:wide@user", "doc:wide@user#m1", "doc:wide#viewer@user", "doc:long", "doc:long#viewer", "doc:classes",
		"@user:ann", "@user:ann#m0", "doc@user:ann", "doc@user:ann#m1", "#viewer@user:ann", "doc#viewer@user:ann", "@user:long",
		"doc:wide@user:ann", "doc:wide#viewer@user:ann", "doc:wide@user:ann#m0", "doc:wide#viewer@user:ann#m0",
	} {
		all["absent "+text] = guarded(Precondition{Kind: PreTuplesAbsent, Filter: harness.Must(tuple.ParseFilter(text))})
	}
	return all
}

func TestApply_StepsAreBoundedOnHostileData(t *testing.T) {
	harness.SkipUnderRace(t)
	if testing.Short() {
		t.Skip("builds large stores")
	}
	original := hostileStore(t)
	for origin, s := range map[string]*Store{"written": original, "restored": restored(t, original)} {
		commands := hostileCommands(t, 1000)
		for _, name := range slices.Sorted(maps.Keys(commands)) {
			c := commands[name]
			out, steps, limit := applyCounted(t, s, c)
			if name == "the updates are unchanged" {
				// The general limit would allow a lookup for each update and precondition.
				limit = 2 * len(c.Updates)
			}
			if out.Code != OK || steps > limit {
				t.Errorf("%s, %s: got %q after %d steps, want OK after at most %d", origin, name, out.Code, steps, limit)
			}
		}
		if out, steps, limit := applyCounted(t, s, Command{Kind: KindDeleteTenant, Tenant: "default"}); out.Code != OK || steps > limit {
			t.Errorf("%s, deleting the tenant: got %q after %d steps, want OK after at most %d", origin, out.Code, steps, limit)
		}
	}
}

func TestHorizon_VisitsOnlyTenantsWithHistory(t *testing.T) {
	s := ready(t)
	for i := range 100 {
		apply(t, s, s.Revision()+1, Command{Kind: KindCreateTenant, Tenant: fmt.Sprint("t", i)})
	}
	apply(t, s, s.Revision()+1, Command{Kind: KindHorizon, Horizon: s.Revision()})
	apply(t, s, s.Revision()+1, write(t, OpTouch, "doc:a#viewer@user:ann"))
	if _, steps, _ := applyCounted(t, s, Command{Kind: KindHorizon, Horizon: s.Revision()}); steps != 1 {
		t.Errorf("got %d steps, want 1 for the only tenant that has changed", steps)
	}
}

func TestHorizon_LeavesMostCompactionsToTheBackground(t *testing.T) {
	if testing.Short() {
		t.Skip("compacts many times")
	}
	s := ready(t)
	const tenants, tuples = 8, 100
	context := strings.Repeat("x", tuple.MaxContextLen/2)
	for i := range tenants {
		for _, c := range []Command{
			{Kind: KindCreateTenant},
			many(OpTouch, tuples, func(i int) string {
				return fmt.Sprintf(`doc:%d#viewer@user:ann[c:{"a":%q}]`, i, context[:1+i%2*(len(context)-1)])
			}),
			many(OpDelete, tuples/2, func(i int) string { return fmt.Sprintf("doc:%d#viewer@user:ann", 2*i) }),
		} {
			c.Tenant = fmt.Sprint("t", i)
			apply(t, s, s.Revision()+1, c)
		}
	}
	// Holding the lock stops background compaction until the tenants have been counted.
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	next := *s.state.Load()
	(&applier{store: s, state: &next, rev: next.revision + 1}).raiseHorizon(next.revision)
	s.publish(&next, nil)
	copied := (tenants - len(s.reclaiming)) * tuples / 2 * len(context)
	if copied == 0 || copied > maxImmediateWork*bytesPerElement {
		t.Errorf("Apply has compacted tenants with %d bytes, want some, but at most %d", copied, maxImmediateWork*bytesPerElement)
	}
}

func TestHorizonStep_LimitsTheHistoryThatOneCommandDiscards(t *testing.T) {
	s := New(Options{CollectMin: 1 << 30})
	apply(t, s, 1, Command{Kind: KindInit, ClusterID: "c", Tenant: "default"})
	for i := range 40 {
		apply(t, s, s.Revision()+1, many(OpTouch, 10, func(k int) string { return fmt.Sprintf("doc:%d#viewer@user:ann[c%d]", k, i) }))
	}
	const maxCount = 50
	for goal := s.Revision(); s.Horizon() < goal; {
		before, step := s.Stats().Changes, s.horizonStep(goal, maxCount)
		if step <= s.Horizon() || step > goal {
			t.Fatalf("got the step %d, want one above %d and at most %d", step, s.Horizon(), goal)
		}
		apply(t, s, s.Revision()+1, Command{Kind: KindHorizon, Horizon: step})
		if got := before - s.Stats().Changes; got > maxCount {
			t.Fatalf("the step to %d discarded %d changes, want at most %d", step, got, maxCount)
		}
	}
}

func TestDeletedBytes_CountsSkippedTupleSetsAndVersionsTowardItsLimit(t *testing.T) {
	s := ready(t)
	apply(t, s, 2, many(OpTouch, 1000, func(i int) string { return fmt.Sprintf("doc:wide#r%d@user:ann", i) }))
	for _, op := range []Op{OpTouch, OpDelete} {
		apply(t, s, s.Revision()+1, many(op, 1000, func(i int) string { return fmt.Sprintf("doc:dead#viewer@user:%d", i) }))
	}
	v := harness.Must(s.View("default", 0))
	const limit = 10_000
	for _, text := range []string{"doc:wide#viewer@user:ann", "doc:dead#viewer@user:ann"} {
		if got := v.DeletedBytes(write(t, OpReplace, text).Updates, limit); got != limit {
			t.Errorf("%s: got %d, want the limit %d", text, got, limit)
		}
	}
}

// A script decodes commands from the input of a fuzz target. A few bytes can describe thousands of tuples.
type script struct {
	data []byte
	now  int64
}

// next returns a number in [0, n). It returns 0 after the end of the input.
func (s *script) next(n int) int {
	if len(s.data) == 0 {
		return 0
	}
	b := s.data[0]
	s.data = s.data[1:]
	return int(b) % n
}

// names returns a function that generates the i-th name of a series. The names are all equal, all different,
// or repeat in one of two patterns that together produce all pairs.
func (s *script) names(prefix string) func(i int) string {
	mode := s.next(5)
	return func(i int) string { return fmt.Sprint(prefix, [...]int{0, 1, i, i % 33, i / 33}[mode]) }
}

// tuples returns a function that makes the i-th of many tuples.
func (s *script) tuples() func(i int) tuple.Tuple {
	typ, id, relation := s.names("t"), s.names(""), s.names("r")
	subjectType, subjectID, subjectRelation, caveat := s.names("s"), s.names(""), s.names("m"), s.names("c")
	kind, hasCaveat, expiry := s.next(3), s.next(2) == 1, s.next(4)
	return func(i int) tuple.Tuple {
		t := tuple.Tuple{Object: tuple.Object{Type: typ(i), ID: id(i)}, Relation: relation(i)}
		t.Subject = [...]tuple.Subject{
			{Type: subjectType(i), ID: subjectID(i)},
			{Type: subjectType(i), ID: subjectID(i), Relation: subjectRelation(i)},
			{Type: subjectType(i), ID: tuple.Wildcard},
		}[kind]
		if hasCaveat {
			t.Caveat, t.Context = caveat(i), fmt.Sprintf(`{%q:1}`, caveat(i))
		}
		t.ExpireTime = unixnano.Expiry([...]int64{0, 1, s.now + 1 + int64(i), s.now + 10_000 - int64(i)}[expiry])
		return t
	}
}

// command returns the next command for a store at the revision rev.
func (s *script) command(rev uint64) Command {
	s.now += int64(s.next(3)) * 6000
	c := Command{Kind: KindWrite, Tenant: "default", Time: s.now}
	since := rev - min(rev-1, uint64(s.next(8)))
	switch action := s.next(8); action {
	case 0, 1, 2, 3:
		n, nth := 1<<s.next(13), s.tuples()
		seen := map[tuple.Key]bool{}
		for i := range n {
			if t := nth(i); !seen[t.Key()] {
				seen[t.Key()] = true
				c.Updates = append(c.Updates, Update{OpCreate + Op(action), t})
			}
		}
	case 4:
		return Command{Kind: KindHorizon, Horizon: since}
	case 5:
		t := s.tuples()(0)
		c.Empty = []EmptyShape{{Type: t.Object.Type, Relation: t.Relation, SubjectType: t.Subject.Type, Caveat: t.Caveat, AnyCaveat: s.next(2) == 1}}
	default:
		kind, omitted, t := PreTuplesMatch+PreconditionKind(s.next(int(PreAllowed))), s.next(64), s.tuples()(0)
		f := t.Key().Filter()
		for i, field := range []*string{&f.Type, &f.ID, &f.Relation, &f.SubjectType, &f.SubjectID, &f.SubjectRelation} {
			if omitted>>i&1 == 1 {
				*field = ""
			}
		}
		p := Precondition{Kind: kind, Filter: f, Record: "a", Object: t.Object, Relation: t.Relation, Since: since, Params: []Param{{t.Caveat, t.Caveat}}}
		c.Preconditions = []Precondition{p}
		c.Facts = Facts{Until: maxTime, Tuples: []Fact{{Kind: FactStored + FactKind(omitted%3), Tuple: t}}}
	}
	return c
}

// slowness is written only to reward the fuzzer for inputs that come closer to the limit.
var slowness int

// FuzzApplySteps searches for a command that takes many steps for its size and its effect.
func FuzzApplySteps(f *testing.F) {
	// Each command begins with the time, a revision and the action. The first one writes 4,096 expired
	// tuples with the given patterns of names, and the others are preconditions and a replacement.
	for _, names := range []string{"\x00\x00\x03\x04\x00\x00", "\x00\x00\x00\x00\x02\x00", "\x00\x02\x00\x00\x00\x00", "\x00\x00\x03\x00\x04\x00"} {
		const zeros = "\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"
		seed := "\x01\x00\x01\x0c" + names + "\x00\x00\x00\x01"
		for _, omitted := range []string{"\x3e", "\x3c", "\x27", "\x24"} {
			seed += "\x00\x00\x06\x01" + omitted + zeros
		}
		f.Add([]byte(seed + "\x00\x07\x06\x07\x3d" + zeros + "\x00\x00\x03\x00" + zeros + "\x00\x00\x04"))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		s := New(Options{CollectMin: 64, copyStep: 512})
		apply(t, s, 1, Command{Kind: KindInit, ClusterID: "c", Tenant: "default"})
		in := script{data: data}
		const maxCommands, maxTuples = 16, 20_000
		for i, tuples := 0, 0; i < maxCommands && tuples < maxTuples && len(in.data) > 0; i++ {
			c := in.command(s.Revision())
			tuples += len(c.Updates)
			out, steps, limit := applyCounted(t, s, c)
			if steps > limit {
				t.Fatalf("command %d with %d updates and %+v: got %q after %d steps, want at most %d", i, len(c.Updates), c.Preconditions, out.Code, steps, limit)
			}
			for range 128 * steps / limit {
				slowness++
			}
		}
		if err := s.Verify(); err != nil {
			t.Fatal(err)
		}
	})
}

// Writing to several objects in turn must not cause their tuple sets and their page to be copied repeatedly.
func TestApply_CopiesPagesInProportionToTheirGrowth(t *testing.T) {
	harness.SkipUnderRace(t)
	if testing.Short() {
		t.Skip("builds large stores")
	}
	for name, text := range map[string]func(i int) string{
		"many rows": func(i int) string { return fmt.Sprintf("doc:%d#r%d@user:%d", i%8, i/8, i%8) },
		"long rows": func(i int) string { return fmt.Sprintf("doc:%d#viewer@user:%d", i%16, i/16) },
	} {
		s := ready(t)
		var last *page
		copied := 0
		const tuples, maxWordsPerTuple = 16_000, 200
		for i := range tuples {
			apply(t, s, s.Revision()+1, write(t, OpTouch, text(i)))
			p, _ := harness.Must(s.View("default", 0)).g.objects.at(1)
			if p != last {
				copied += len(p.body)
				last = p
			}
		}
		if copied > tuples*maxWordsPerTuple {
			t.Errorf("%s: got %d copied words for each tuple, want at most %d", name, copied/tuples, maxWordsPerTuple)
		}
		if err := s.Verify(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestEachTenant_LetsTheWriterRun(t *testing.T) {
	s := ready(t)
	const tenants = 4 * tenantsPerLock
	for i := 1; i < tenants; i++ {
		apply(t, s, s.Revision()+1, Command{Kind: KindCreateTenant, Tenant: fmt.Sprint("t", i)})
	}
	var isDone atomic.Bool
	var writer sync.WaitGroup
	defer writer.Wait()
	defer isDone.Store(true)
	writer.Go(func() {
		for !isDone.Load() {
			apply(t, s, s.Revision()+1, Command{Kind: KindWrite, Tenant: "default"})
			runtime.Gosched()
		}
	})
	for range 10_000 {
		var revisions []uint64
		s.eachTenant(func(*tenantState) { revisions = append(revisions, s.Revision()) })
		if len(revisions) != tenants {
			t.Fatalf("got %d visits, want %d", len(revisions), tenants)
		}
		if revisions[0] != revisions[tenants-1] {
			return
		}
	}
	t.Error("no command was applied during a pass over the tenants")
}
