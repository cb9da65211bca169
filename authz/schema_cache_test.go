package authz

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/tuple"
)

func TestSchemaCache_EntriesBelongToOneHistory(t *testing.T) {
	w, other := newWorld(t), newWorld(t)
	open := strings.Replace(docs, "viewer - banned", "viewer + banned", 1)
	w.schema(docs)
	other.schema(open)
	w.touch("doc:a#viewer@user:ann", "doc:a#banned@user:ann")
	other.touch("doc:a#viewer@user:ann", "doc:a#banned@user:ann")
	for range 2 {
		if got := other.decide(newCheckRequest("doc:a", "view", "user:ann")); got != "allowed" {
			t.Fatal(got)
		}
	}
	old := other.touch("doc:b#viewer@user:ann")
	other.restore(w)
	for range 2 {
		if got := other.decide(newCheckRequest("doc:a", "view", "user:ann")); got != "denied" {
			t.Fatalf("the schema of another history answers: %s", got)
		}
	}
	r := newCheckRequest("doc:a", "view", "user:ann")
	r.Consistency = Consistency{Exactly, old}
	if got := other.decide(r); got != "CLUSTER_MISMATCH" {
		t.Fatal(got)
	}
}

// restore replaces the data of w with the data of the world from.
func (w *world) restore(from *world) {
	w.t.Helper()
	var snapshot bytes.Buffer
	if _, err := from.own.Store().Capture().WriteTo(&snapshot); err != nil {
		w.t.Fatal(err)
	}
	if err := w.cluster.Store().Restore(&snapshot); err != nil {
		w.t.Fatal(err)
	}
}

// tenant creates a tenant with a schema.
func (w *world) tenant(name, schema string) {
	w.t.Helper()
	if _, err := w.CreateTenant(w.t.Context(), ann, name); err != nil {
		w.t.Fatal(err)
	}
	if _, _, err := w.in(name).open().Schemas().Write(w.t.Context(), ann, WriteSchemaRequest{Source: schema}); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) graphAt(tenant string) *graph.Graph {
	w.t.Helper()
	p, err := w.in(tenant).open().Evaluator(w.t.Context(), ModelSelector{}, Consistency{})
	if err != nil {
		w.t.Fatal(err)
	}
	return p.graph
}

func TestSchemaCache_TenantsShareACompiledText(t *testing.T) {
	w := newWorld(t)
	w.tenant("a", docs)
	w.tenant("b", docs)
	w.tenant("other", docs+"\n")
	a, b, other := w.graphAt("a"), w.graphAt("b"), w.graphAt("other")
	if a != b || a == other {
		t.Errorf("a has graph %d, b %d, other %d", a.ID(), b.ID(), other.ID())
	}
	if w.graphAt("a") != a {
		t.Error("a has another graph the second time")
	}
}

// The tenants have the same schema and the same names, but different members and viewers, so equal internal
// IDs stand for different objects. While tuples change, each tenant must make the same decisions as a twin
// that has the same tuples but does not share its schema.
func TestSchemaCache_TenantsShareNoCachedResults(t *testing.T) {
	const tenants, users, groups = 4, 5, 5
	w := newWorld(t)
	eager, err := check.New(check.Options{Eager: true})
	if err != nil {
		t.Fatal(err)
	}
	defer eager.Close()
	w.Service = New(w.cluster, eager, Options{})

	write := func(tenant string, op Op, texts ...string) {
		t.Helper()
		if _, err := w.in(tenant).open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, op, texts...)}); err != nil {
			t.Fatal(err)
		}
	}

	for i := range tenants {
		var names []string
		for g := range groups {
			names = append(names, fmt.Sprintf("doc:d#viewer@group:g%d#member", g))
		}
		for u := range users { // reverse order in every second tenant
			names = append(names, fmt.Sprintf("group:g0#member@user:u%d", (u+i/2)%users))
		}

		w.tenant(fmt.Sprint("t", i), docs)
		w.tenant(fmt.Sprint("twin", i), docs+strings.Repeat("\n", i+1))
		for _, name := range []string{fmt.Sprint("t", i), fmt.Sprint("twin", i)} {
			write(name, Touch, names...)
			write(name, Delete, names...)
		}
	}

	const seed = 1
	rng := rand.New(rand.NewPCG(seed, 0))
	decide := func(tenant string, user int) Decision {
		t.Helper()
		q := graph.Query{
			Object: tuple.Object{Type: "doc", ID: "d"}, Permission: "view", Subjects: []tuple.Subject{{Type: "user", ID: fmt.Sprint("u", user)}}, Now: w.now(),
		}
		if user == 0 {
			q.Subjects = append(q.Subjects, tuple.Subject{Type: "user", ID: "u1"})
		}

		p, err := w.in(tenant).open().Evaluator(t.Context(), ModelSelector{}, Consistency{})
		if err != nil {
			t.Fatal(err)
		}
		a, err := eager.Check(t.Context(), p.graph, p.view, &q)
		if err != nil {
			t.Fatal(err)
		}
		return a.Decision
	}

	decisions := map[Decision]int{}
	for range 60 {
		i := rng.IntN(tenants)
		var texts []string
		for range 3 {
			texts = append(texts, []string{
				fmt.Sprintf("doc:d#viewer@group:g%d#member", rng.IntN(groups)),
				fmt.Sprintf("group:g%d#member@group:g%d#member", rng.IntN(groups), rng.IntN(groups)),
				fmt.Sprintf("group:g%d#member@user:u%d", rng.IntN(groups), rng.IntN(users)),
				fmt.Sprintf("doc:d#banned@user:u%d", rng.IntN(users)),
			}[rng.IntN(4)])
		}

		op := []Op{Touch, Touch, Delete}[rng.IntN(3)]
		for _, name := range []string{fmt.Sprint("t", i), fmt.Sprint("twin", i)} {
			for _, text := range texts {
				write(name, op, text)
			}
		}

		for range 2 { // the second round uses cached results
			for u := range users {
				for i := range tenants {
					got, want := decide(fmt.Sprint("t", i), u), decide(fmt.Sprint("twin", i), u)
					if got != want {
						t.Fatalf("seed %d: user:u%d is %s in tenant %d, want %s", seed, u, got, i, want)
					}
					decisions[got]++
				}
			}
			eager.Wait()
		}
	}

	if decisions[Allowed] < 200 || decisions[Denied] < 200 || eager.Stats().Hits < 200 {
		t.Errorf("%v, %d from the cache", decisions, eager.Stats().Hits)
	}
}

// Tenants with different texts are evicted when memory is short, and compiled again.
func TestSchemaCache_EvictsAndRecompiles(t *testing.T) {
	w := newWorld(t)
	if got := w.decide(newCheckRequest("doc:a", "view", "user:ann")); got != "denied" {
		t.Fatal(got)
	}
	w.compiler.cache.maxBytes = w.compiler.cache.size * 9 / 2
	var tokens []string
	for i := range 10 {
		tokens = append(tokens, w.schema(docs+strings.Repeat("\n", i)))
	}
	for range 2 {
		for _, token := range tokens {
			r := newCheckRequest("doc:a", "view", "user:ann")
			r.Consistency = Consistency{Exactly, token}
			if got := w.decide(r); got != "denied" {
				t.Fatal(got)
			}
		}
	}
	// The share of one tenant is three quarters.
	w.compiler.cache.check(t, 3)
}

// check verifies the size accounting of the cache, which must hold the given number of schemas.
func (sc *schemaCache) check(t *testing.T, schemas int) {
	t.Helper()
	var size int64
	texts := map[*schemaText]int{}
	for e := sc.order.Front(); e != nil; e = e.Next() {
		c := e.Value.(*tenantSchema)
		size += c.size()
		texts[c.text]++
		if found, _ := sc.inUse.Load(recordID(c.source)); found != c {
			t.Errorf("%q is not found", c.source)
		}
	}
	for text, tenants := range texts {
		size += text.size
		if text.tenants != tenants || sc.texts[text.key] != text {
			t.Errorf("a text has %d tenants, want %d", text.tenants, tenants)
		}
	}
	found := 0
	sc.inUse.Range(func(_, _ any) bool { found++; return true })
	if sc.order.Len() != schemas || found != schemas || len(sc.texts) != len(texts) || sc.size != size {
		t.Errorf("%d schemas, %d to be found, %d texts of %d bytes; want %d schemas, %d texts of %d bytes",
			sc.order.Len(), found, len(sc.texts), sc.size, schemas, len(texts), size)
	}
}

func newGraphs() *schemaCache {
	return &schemaCache{maxBytes: 4 * tenantBytes, texts: map[textKey]*schemaText{}}
}

func TestSchemaCache_ATextIsCompiledOnceForAllWhoWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, made := newGraphs(), new(graph.Graph)
		var compiles atomic.Int32
		open := make(chan struct{})
		compile := func(func() bool) (*graph.Graph, int, error) {
			compiles.Add(1)
			<-open
			return made, 1, nil
		}
		var all sync.WaitGroup
		// Eight callers ask for the same text, on behalf of two tenants.
		for i := range 8 {
			record := [][]byte{[]byte("one"), []byte("two")}[i%2]
			all.Go(func() {
				if got, err := g.get(t.Context(), schemaOrigin{}, record, textKey{}, compile); got == nil || err != nil {
					t.Error(got, err)
				}
			})
		}
		synctest.Wait()
		// The compilation of another text does not wait for the first.
		if got, err := g.get(t.Context(), schemaOrigin{}, []byte("three"), textKey{digest: [32]byte{1}}, func(func() bool) (*graph.Graph, int, error) {
			return new(graph.Graph), 1, nil
		}); got == nil || err != nil {
			t.Error(got, err)
		}
		close(open)
		all.Wait()
		if n := compiles.Load(); n != 1 {
			t.Errorf("compiled %d times", n)
		}
	})
}

// If one caller stops waiting for a compilation, the others still get its result.
func TestSchemaCache_CancelingOneWaiterKeepsTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, record := newGraphs(), []byte("schema")
		open := make(chan struct{})
		first := func(func() bool) (*graph.Graph, int, error) { <-open; return new(graph.Graph), 1, nil }
		again := func(func() bool) (*graph.Graph, int, error) { t.Error("compiled again"); return nil, 0, nil }

		leaver, leave := context.WithCancelCause(t.Context())
		left := make(chan error, 1)
		go func() { _, err := g.get(leaver, schemaOrigin{}, record, textKey{}, first); left <- err }()
		synctest.Wait()
		stayed := make(chan *graph.Graph, 1)
		go func() { got, _ := g.get(t.Context(), schemaOrigin{}, record, textKey{}, again); stayed <- got }()
		synctest.Wait()
		why := errors.New("in a hurry")
		leave(why)
		if err := <-left; !errors.Is(err, why) {
			t.Error(err)
		}
		close(open)
		got := <-stayed
		if found := g.find(record); got == nil || found != got {
			t.Errorf("%p is found, want %p", found, got)
		}
	})
}

// A compilation is aborted when its last caller has left. A caller that arrives during the abort gets a new
// compilation.
func TestSchemaCache_AnUnawaitedCompilationIsStartedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, record := newGraphs(), []byte("schema")
		step := make(chan struct{})
		first := func(isAwaited func() bool) (*graph.Graph, int, error) {
			before := isAwaited()
			<-step
			if after := isAwaited(); !before || after {
				t.Errorf("awaited: got %v and then %v, want true and then false", before, after)
			}
			<-step
			return nil, 0, errUnawaited
		}
		leaver, leave := context.WithCancel(t.Context())
		go func() { _, _ = g.get(leaver, schemaOrigin{}, record, textKey{}, first) }()
		synctest.Wait()
		leave()
		synctest.Wait()
		step <- struct{}{}
		synctest.Wait()
		second := make(chan error)
		go func() {
			_, err := g.get(t.Context(), schemaOrigin{}, record, textKey{}, func(func() bool) (*graph.Graph, int, error) { return new(graph.Graph), 1, nil })
			second <- err
		}()
		synctest.Wait()
		step <- struct{}{}
		if err := <-second; err != nil {
			t.Errorf("the later caller: got %v, want a graph", err)
		}
	})
}

func TestSchemaCache_ErrorsAreNotCached(t *testing.T) {
	g := newGraphs()
	for _, fails := range []compileFunc{
		func(func() bool) (*graph.Graph, int, error) { return nil, 0, errors.New("of no use") },
		func(func() bool) (*graph.Graph, int, error) { panic("of no use") },
	} {
		if _, err := g.get(t.Context(), schemaOrigin{}, []byte("schema"), textKey{}, fails); err == nil || !strings.Contains(err.Error(), "of no use") {
			t.Error(err)
		}
	}
	if got, err := g.get(t.Context(), schemaOrigin{}, []byte("schema"), textKey{}, func(func() bool) (*graph.Graph, int, error) {
		return new(graph.Graph), 1, nil
	}); got == nil || err != nil {
		t.Error(got, err)
	}
	g.check(t, 1)
}

// Tenants with shared and unshared texts are added and evicted concurrently.
func TestSchemaCache_AccountsForItsMemory(t *testing.T) {
	g := newGraphs()
	var all sync.WaitGroup
	for k := range 4 {
		all.Go(func() {
			rng := rand.New(rand.NewPCG(1, uint64(k)))
			for range 2000 {
				text := byte(rng.IntN(8))
				key := textKey{digest: [32]byte{text}}
				got, err := g.get(t.Context(), schemaOrigin{}, []byte{text}, key, func(func() bool) (*graph.Graph, int, error) { return new(graph.Graph), 10, nil })
				if got == nil || err != nil {
					t.Error(got, err)
				}
			}
		})
	}
	all.Wait()
	g.check(t, g.order.Len())
	if g.size > g.maxBytes {
		t.Errorf("%d bytes, at most %d", g.size, g.maxBytes)
	}
}

// Whatever the memory limit, the cache keeps two schemas, because running queries may still use the previous
// one.
func TestSchemaCache_KeepsTwoSchemas(t *testing.T) {
	g := newGraphs()
	for i := range 10 {
		made := 0
		record := []byte{byte(i)}
		for range 2 {
			if _, err := g.get(t.Context(), schemaOrigin{}, record, textKey{digest: [32]byte{byte(i)}}, func(func() bool) (*graph.Graph, int, error) {
				made++
				return new(graph.Graph), 1 << 20, nil
			}); err != nil {
				t.Fatal(err)
			}
		}
		if made != 1 {
			t.Fatalf("the newest was compiled %d times", made)
		}
	}
	g.check(t, 2)
}

// A schema in use stays cached while others come and go.
func TestSchemaCache_EvictsTheLeastRecentlyUsed(t *testing.T) {
	g := newGraphs()
	get := func(record []byte) (made bool) {
		if _, err := g.get(t.Context(), schemaOrigin{}, record, textKey{digest: [32]byte{record[0]}}, func(func() bool) (*graph.Graph, int, error) {
			made = true
			return new(graph.Graph), 1, nil
		}); err != nil {
			t.Fatal(err)
		}
		return made
	}
	used := []byte{0}
	get(used)
	for i := range byte(50) {
		get([]byte{i + 1})
		if g.find(used) == nil {
			t.Fatalf("evicted for schema %d", i)
		}
	}
	if !get([]byte{1}) {
		t.Error("an unused schema is still there")
	}
}
