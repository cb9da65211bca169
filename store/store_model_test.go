package store

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sort"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// A model is a simple reference implementation of one tenant. It keeps a complete copy of the tuples after
// each revision, the last change of each object's relation and of each record, and every write to a record.
type model struct {
	at        map[uint64]map[tuple.Key]tuple.Tuple
	now       map[tuple.Key]tuple.Tuple
	relations map[string]uint64
	records   map[string][]recordWrite // oldest first
	created   int                      // number of tuple versions
	// ended holds the revision at which each deleted or overwritten version ended.
	ended []uint64
}

type recordWrite struct {
	rev uint64
	// value is nil if the write deleted the record.
	value []byte
}

func newModel() *model {
	return &model{
		at:  map[uint64]map[tuple.Key]tuple.Tuple{},
		now: map[tuple.Key]tuple.Tuple{}, relations: map[string]uint64{}, records: map[string][]recordWrite{},
	}
}

// record returns the last write of key up to rev.
func (m *model) record(key string, rev uint64) recordWrite {
	var last recordWrite
	for _, w := range m.records[key] {
		if w.rev <= rev {
			last = w
		}
	}
	return last
}

// expect returns the expected code of a write without a request ID.
func (m *model) expect(c Command, horizon uint64, now int64) Code {
	live := func(t tuple.Tuple) bool { return !unixnano.HasPassed(t.ExpireTime, now) }
	for _, p := range c.Preconditions {
		matches := false
		for _, t := range m.now {
			matches = matches || (p.Filter.Matches(t) && live(t))
		}
		switch {
		case p.Kind == PreTuplesMatch && !matches, p.Kind == PreTuplesAbsent && matches:
			return CodePrecondition
		case (p.Kind == PreRecordUnchanged || p.Kind == PreRelationUnchanged) && p.Since < horizon:
			return CodeHorizon
		case p.Kind == PreRecordUnchanged && m.record(p.Record, now64).rev > p.Since,
			p.Kind == PreRecordEquals && !equalRecord(m.record(p.Record, now64).value, p.Value),
			p.Kind == PreRelationUnchanged && m.relations[relationOf(tuple.Key{Object: p.Object, Relation: p.Relation})] > p.Since:
			return CodePrecondition
		}
	}
	for _, e := range c.Empty {
		for _, t := range m.now {
			if t.Object.Type == e.Type && t.Relation == e.Relation && t.Subject.Type == e.SubjectType &&
				t.Subject.IsWildcard() == e.Wildcard && t.ExpireTime.IsZero() {
				return CodeShapeInUse
			}
		}
	}
	for _, u := range c.Updates {
		if t, ok := m.now[u.Tuple.Key()]; u.Op == OpCreate && ok && live(t) {
			return CodeAlreadyExists
		}
	}
	if !m.hasCapacity(c, horizon) {
		return CodeExhausted
	}
	return OK
}

// modelVersions is the tests' value for Options.MaxVersions. It is so low that tenants are sometimes full.
const modelVersions = reservedShare

func (m *model) hasCapacity(c Command, horizon uint64) bool {
	versions, creates := m.created, 0
	for _, rev := range m.ended {
		if rev <= horizon {
			versions--
		}
	}
	for _, u := range c.Updates {
		if u.Op != OpDelete {
			creates++
		}
	}
	if c.Revokes {
		return versions+creates <= modelVersions || creates == 0
	}
	return versions+creates <= modelVersions-1 || creates == 0
}

// updateAll applies updates to tuples. OpReplace also deletes expired tuples.
func updateAll(tuples map[tuple.Key]tuple.Tuple, updates []Update) {
	for _, u := range updates {
		if u.Op == OpReplace {
			maps.DeleteFunc(tuples, func(k tuple.Key, _ tuple.Tuple) bool { return relationOf(k) == relationOf(u.Tuple.Key()) })
		}
	}
	for _, u := range updates {
		if u.Op == OpDelete {
			delete(tuples, u.Tuple.Key())
		} else {
			tuples[u.Tuple.Key()] = u.Tuple
		}
	}
}

func (m *model) apply(rev uint64, c Command) {
	before := maps.Clone(m.now)
	updateAll(m.now, c.Updates)
	for k, t := range before {
		if m.now[k] != t {
			m.relations[relationOf(k)] = rev
			m.ended = append(m.ended, rev)
		}
	}
	for k, t := range m.now {
		if before[k] != t {
			m.relations[relationOf(k)] = rev
			m.created++
		}
	}
	for _, r := range c.Records {
		w := recordWrite{rev: rev}
		if !r.Delete {
			w.value = append([]byte{}, r.Value...)
		}
		if w.value != nil || m.record(r.Key, rev).value != nil {
			m.records[r.Key] = append(m.records[r.Key], w)
		}
	}
}

func relationOf(k tuple.Key) string { return k.Object.String() + "#" + k.Relation }

// now64 is greater than every revision.
const now64 = ^uint64(0)

func equalRecord(a, b []byte) bool { return (a == nil) == (b == nil) && bytes.Equal(a, b) }

// A source generates random commands. It uses few names, so that commands often affect the same tuples.
type source struct {
	r   *rand.Rand
	now int64
	// sent holds earlier commands with request IDs, so that they can be retried.
	sent []Command
}

func (s *source) tuple() tuple.Tuple {
	n := func(maxCount int) int { return s.r.IntN(maxCount) }
	t := tuple.Tuple{
		Object:   tuple.Object{Type: []string{"doc", "folder"}[n(2)], ID: fmt.Sprint(n(6))},
		Relation: []string{"viewer", "editor"}[n(2)],
	}
	switch n(4) {
	case 0:
		t.Subject = tuple.Subject{Type: "group", ID: fmt.Sprint(n(3)), Relation: "member"}
	case 1:
		t.Subject = tuple.Subject{Type: "user", ID: tuple.Wildcard}
	default:
		t.Subject = tuple.Subject{Type: "user", ID: fmt.Sprint(n(8))}
	}
	if n(4) == 0 {
		t.Caveat = []string{"ip", "hours"}[n(2)]
		t.Context = []string{"", `{"a":1}`, `{"a":2}`}[n(3)]
	}
	if n(4) == 0 {
		t.ExpireTime = unixnano.Expiry(max(s.now+int64(n(20)-5)*int64(time.Second), 1))
	}
	return t
}

func (s *source) command(rev uint64) Command {
	s.now += int64(s.r.IntN(int(2 * time.Second)))
	c := Command{Kind: KindWrite, Tenant: []string{"default", "other"}[s.r.IntN(2)], Actor: "a", Time: s.now}
	c.Watermark.Time = s.now
	seen := map[tuple.Key]bool{}
	for range 1 + s.r.IntN(4) {
		u := Update{Op: Op(1 + s.r.IntN(4)), Tuple: s.tuple()}
		if !seen[u.Tuple.Key()] {
			seen[u.Tuple.Key()] = true
			c.Updates = append(c.Updates, u)
		}
	}
	if s.r.IntN(3) == 0 {
		c.RequestID = uuid7(s.now-int64(s.r.IntN(30))*int64(time.Minute)/2, s.r.Uint64N(1<<48))
		if n := len(s.sent); n > 0 && s.r.IntN(2) == 0 {
			again := s.sent[n-1-s.r.IntN(min(n, 5))]
			if s.r.IntN(2) == 0 {
				again.Time, again.Watermark = c.Time, c.Watermark
				return again
			}
			c.RequestID = again.RequestID
		}
		defer func() { s.sent = append(s.sent, c) }()
	}
	if s.r.IntN(4) == 0 {
		c.Preconditions = append(c.Preconditions, s.precondition(rev))
	}
	if s.r.IntN(4) == 0 {
		c.Records = append(c.Records, RecordUpdate{Key: s.record(), Value: s.value(), Delete: s.r.IntN(3) == 0})
	}
	if s.r.IntN(20) == 0 {
		c.Empty = append(c.Empty, EmptyShape{Type: "doc", Relation: "viewer", SubjectType: "user", Wildcard: true, AnyCaveat: true})
	}
	return c
}

func (s *source) precondition(rev uint64) Precondition {
	t := s.tuple()
	f := tuple.Filter{Type: t.Object.Type}
	if s.r.IntN(2) == 0 {
		f.ID = t.Object.ID
	}
	if s.r.IntN(2) == 0 {
		f.Relation = t.Relation
	}
	if s.r.IntN(2) == 0 {
		f.SubjectType = t.Subject.Type
		if s.r.IntN(2) == 0 {
			f.SubjectID = t.Subject.ID
			if f.ID == "" && s.r.IntN(2) == 0 {
				f.Type = ""
			}
		}
		if s.r.IntN(2) == 0 {
			f.SubjectRelation = t.Subject.Relation
			if f.SubjectRelation == "" {
				f.SubjectRelation = tuple.NonUserset
			}
		}
	}
	since := rev - uint64(s.r.Int64N(int64(min(rev, 20))))
	p := Precondition{Kind: PreconditionKind(1 + s.r.IntN(5)), Filter: f, Record: s.record(), Object: t.Object, Relation: t.Relation, Since: since}
	if p.Kind == PreRecordEquals && s.r.IntN(2) == 0 {
		p.Value = append([]byte{}, s.value()...)
	}
	return p
}

func (s *source) record() string { return []string{SchemaRecord, "1", "2"}[s.r.IntN(3)] }

// value returns a random record value. There are only three, so a write often leaves a record unchanged.
func (s *source) value() []byte { return [][]byte{nil, []byte("x"), []byte("y")}[s.r.IntN(3)] }

// uuid7 makes a request id with the given creation time.
func uuid7(ns int64, n uint64) string {
	ms := uint64(max(ns, 0)) / uint64(time.Millisecond)
	return fmt.Sprintf("%08x-%04x-7000-8000-%012x", ms>>16, ms&0xffff, n)
}

func sorted(tuples []tuple.Tuple) []tuple.Tuple {
	sort.Slice(tuples, func(i, j int) bool { return tuples[i].String() < tuples[j].String() })
	return tuples
}

func content(t testing.TB, s *Store, tenant string, rev uint64) []tuple.Tuple {
	t.Helper()
	v := harness.Must(s.View(tenant, rev))
	var out []tuple.Tuple
	for _, typ := range []string{"doc", "folder"} {
		out = slices.AppendSeq(out, v.Tuples(tuple.Filter{Type: typ}))
	}
	return sorted(out)
}

// TestStore_AgreesWithModel applies one random log to two stores, one of which
// is restored from a snapshot from time to time. It compares outcomes and all
// readable views with the model, compares the hashes, and calls Verify.
func TestStore_AgreesWithModel(t *testing.T) {
	harness.SkipUnderRace(t)
	seen, collected := map[Code]int{}, 0
	// The thresholds make sure that the random commands reach every outcome.
	seeds, minCollected, minSeen := uint64(8), 20, 10
	if testing.Short() {
		seeds, minCollected, minSeen = 2, 5, 1
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { collected += runModel(t, seed, 150, seen) })
	}
	if collected < minCollected {
		t.Errorf("the store was compacted %d times, want at least %d to cover compaction", collected, minCollected)
	}
	for _, c := range []Code{OK, CodeAlreadyExists, CodePrecondition, CodeShapeInUse, CodeRequestReused, CodeRequestTooOld, CodeHorizon, CodeExhausted} {
		if seen[c] < minSeen {
			t.Errorf("outcome %q occurred %d times, want at least %d to cover it", c, seen[c], minSeen)
		}
	}
}

// runModel checks one random log against the model and counts the outcomes in seen. It returns how
// often the first store was compacted.
func runModel(t *testing.T, seed uint64, entries int, seen map[Code]int) (collected int) {
	src := &source{r: rand.New(rand.NewPCG(seed, 1)), now: int64(time.Hour)}
	a := New(Options{CollectMin: 1, CollectPercent: 1, MaxVersions: modelVersions, copyStep: int(seed%3) * 2})
	b := New(Options{CollectMin: 1 << 30, MaxVersions: modelVersions})
	m := map[string]*model{"default": newModel(), "other": newModel()}
	rev := uint64(1)
	setup := []Command{{Kind: KindInit, ClusterID: "c", Tenant: "default"}, {Kind: KindCreateTenant, Tenant: "other"}}
	apply(t, a, 1, setup...)
	apply(t, b, 1, setup...)
	generation := func() *generation { return a.state.Load().tenant("default").gen.Load() }
	for range entries {
		before := generation()
		rev += 1 + uint64(src.r.IntN(2))
		cmds := entry(src, rev)
		outcomes, horizon := apply(t, a, rev, cmds...), b.Horizon()
		if diff := cmp.Diff(outcomes, apply(t, b, rev, cmds...)); diff != "" {
			t.Fatalf("revision %d: outcomes differ: %s", rev, diff)
		}
		if generation() != before {
			collected++
		}
		for i, c := range cmds {
			if c.Kind != KindWrite {
				continue
			}
			mo, out := m[c.Tenant], outcomes[i]
			seen[out.Code]++
			if want := mo.expect(c, horizon, c.Time); c.RequestID == "" && out.Code != want {
				t.Fatalf("revision %d, command %d: %q, want %q", rev, i, out.Code, want)
			}
			if out.Code == OK && !out.Replayed {
				mo.apply(rev, c)
			}
		}
		for _, mo := range m {
			mo.at[rev] = maps.Clone(mo.now)
		}
		if src.r.IntN(25) == 0 {
			b = restored(t, b)
		}
		if src.r.IntN(40) == 0 {
			compare(t, a, b, m)
		}
	}
	compare(t, a, b, m)
	return collected
}

func entry(src *source, rev uint64) []Command {
	var cmds []Command
	for range 1 + src.r.IntN(3) {
		cmds = append(cmds, src.command(rev))
	}
	if src.r.IntN(10) == 0 {
		back := uint64(src.r.IntN(40))
		cmds = append(cmds, Command{Kind: KindHorizon, Horizon: rev - min(rev, back)})
	}
	return cmds
}

func restored(t *testing.T, s *Store) *Store {
	t.Helper()
	var buf bytes.Buffer
	if _, err := s.Capture().WriteTo(&buf); err != nil {
		t.Fatal(err)
	}
	n := New(Options{CollectMin: 1 << 30, MaxVersions: s.opts.MaxVersions})
	if err := n.Restore(&buf); err != nil {
		t.Fatal(err)
	}
	return n
}

func compare(t *testing.T, a, b *Store, m map[string]*model) {
	t.Helper()
	for _, s := range []*Store{a, b} {
		if err := s.Verify(); err != nil {
			t.Fatal(err)
		}
		for name, mo := range m {
			compareViews(t, s, name, mo)
		}
	}
	_, ha := a.Hash()
	_, hb := b.Hash()
	if ha != hb {
		t.Fatalf("hashes differ at revision %d", a.Revision())
	}
}

func compareViews(t *testing.T, s *Store, tenant string, m *model) {
	t.Helper()
	for rev, want := range m.at {
		if rev < s.Horizon() {
			if _, err := s.View(tenant, rev); err == nil {
				t.Fatalf("got a view at revision %d, below the horizon %d, want an error", rev, s.Horizon())
			}
			continue
		}
		var tuples []tuple.Tuple
		for _, tp := range want {
			tuples = append(tuples, tp)
		}
		if diff := cmp.Diff(sorted(tuples), content(t, s, tenant, rev)); diff != "" {
			t.Fatalf("tenant %s at revision %d: %s", tenant, rev, diff)
		}
		compareTupleSets(t, harness.Must(s.View(tenant, rev)), tuples)
	}
}

// compareTupleSets checks that reading v by object, by subject and by key gives the tuples in want.
func compareTupleSets(t *testing.T, v View, want []tuple.Tuple) {
	t.Helper()
	for _, tp := range want {
		y := v.Symbols()
		o, s := v.FindObject(y.Lookup(tp.Object.Type), tp.Object.ID), v.FindObject(y.Lookup(tp.Subject.Type), tp.Subject.ID)
		f, ok := v.Find(o, y.LookupShape(shapeOf(y.Lookup, tp)), s)
		if !ok || v.Tuple(f) != tp {
			t.Fatalf("%s is not found in its view at %d", tp, v.Revision())
		}
	}
	for _, f := range []tuple.Filter{
		{Type: "doc", ID: "1"},
		{Type: "doc", ID: "2", Relation: "viewer", SubjectType: "group"},
		{Type: "doc", SubjectType: "user", SubjectID: "3"},
		{Type: "folder", Relation: "editor", SubjectType: "user", SubjectID: "*"},
		{Type: "folder", SubjectType: "user", SubjectRelation: tuple.NonUserset},
		{Type: "doc", ID: "3", SubjectType: "group", SubjectID: "1", SubjectRelation: "member"},
		{SubjectType: "user", SubjectID: "3"},
		{Relation: "viewer", SubjectType: "group", SubjectID: "1"},
	} {
		var filtered []tuple.Tuple
		for _, tp := range want {
			if f.Matches(tp) {
				filtered = append(filtered, tp)
			}
		}
		if diff := cmp.Diff(sorted(filtered), sorted(slices.Collect(v.Tuples(f)))); diff != "" {
			t.Fatalf("filter %+v at %d: %s", f, v.Revision(), diff)
		}
	}
}
