//go:build external

package pglog

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/admission"
	"github.com/pemba-authz/pemba/internal/system/gc"
	"github.com/pemba-authz/pemba/internal/telemetry/recorded"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

// asCaller returns the context of a request of the named caller.
func asCaller(t testing.TB, name string) context.Context {
	task := new(work.Task)
	task.Init(work.NewScheduler(2), work.TaskConfig{Owner: work.Owner{Kind: "caller", Name: name}})
	return work.With(t.Context(), task)
}

// createMany creates the tenants t0, t1 and so on, and returns the memory size of one tenant.
func createMany(t testing.TB, db *pgtest.Database, count, tuples int) (size int64) {
	t.Helper()
	n := openNode(t, Config{URL: db.OwnerURL})
	defer n.Close()
	for i := range count {
		l := create(t, n, fmt.Sprint("t", i))
		fill(t, l, tuples)
		size = l.usage.size.Load()
	}
	awaitSnapshots(n)
	return size
}

func open(ctx context.Context, t testing.TB, n *Node, tenant string) *Log {
	t.Helper()
	l, err := n.Open(ctx, tenant)
	if err != nil {
		t.Fatalf("open tenant %s: %v", tenant, err)
	}
	return l
}

func TestOpen_EvictsTheLeastRecentlyUsedButNotPreloadedTenants(t *testing.T) {
	db := newDatabaseForTest(t)
	size := createMany(t, db, 20, 1000)
	n := openNode(t, Config{URL: db.OwnerURL, MemoryLimit: 16 * size, PreloadTenants: []string{"t0"}})
	kept := n.find("t0")
	if kept == nil || !kept.Ready() {
		t.Fatal("the node is open, but has not loaded the tenant that it keeps")
	}
	followed, err := n.Follow(t.Context(), "t1")
	if err != nil {
		t.Fatal(err)
	}
	busy := open(t.Context(), t, n, "t2")
	for i := 3; i < 20; i++ {
		busy.usedAt.Store(monotonic())
		if !has(open(t.Context(), t, n, fmt.Sprint("t", i)), "filler7") {
			t.Errorf("tenant %d lacks its tuples", i)
		}
		if got, want := n.DataSize(), n.memory.part(targetPercent); got > want {
			t.Fatalf("the tenants take %d bytes, want at most %d", got, want)
		}
	}
	if n.find("t0") != kept || n.find("t1") != followed || n.find("t2") != busy || n.find("t3") != nil || n.find("t19") == nil {
		t.Error("the node has not evicted the least recently used of the tenants that are neither kept nor followed")
	}
}

func TestOpen_ACallerThatScansReplacesItsOwnTenants(t *testing.T) {
	db := newDatabaseForTest(t)
	n := openNode(t, Config{URL: db.OwnerURL, MemoryLimit: 16 * createMany(t, db, 20, 1000)})
	first, second := open(asCaller(t, "modest"), t, n, "t0"), open(asCaller(t, "modest"), t, n, "t1")
	var oldest *Log
	var signal *store.Signal
	for i := 2; i < 20; i++ {
		// Even followed logs are evicted once their caller exceeds its share.
		l, err := n.Follow(asCaller(t, "scanner"), fmt.Sprint("t", i))
		if err != nil {
			t.Fatal(err)
		}
		if oldest == nil {
			oldest = l
			signal, _ = l.Store().NextChange(l.tenant)
		}
	}
	if n.find("t0") != first || n.find("t1") != second {
		t.Error("one caller has evicted the tenants of another that is below its share")
	}
	<-signal.Done()
	_, viewErr := oldest.Store().View(oldest.tenant, 0)
	_, err := oldest.Propose(t.Context(), change(oldest.tenant, store.OpTouch, "ann"))
	if oldest.Ready() || !errors.Is(viewErr, store.ErrDropped) || !errors.Is(err, commitlog.ErrEvicted) || !errors.Is(err, commitlog.ErrNotProposed) {
		t.Errorf("the evicted log of a follower returned %v for a view and %v for a write, want ErrDropped and ErrEvicted", viewErr, err)
	}
}

func TestEvict_FreesEverythingOnceNoViewIsLeft(t *testing.T) {
	db := newDatabaseForTest(t)
	createMany(t, db, 1, 1000)
	n := openNode(t, Config{URL: db.OwnerURL})
	harness.Eventually(t, "the logs of the start are released", func() bool {
		runtime.GC()
		return n.memory.sum(forEvicted) == 0
	})
	before := n.DataSize()
	l := open(t.Context(), t, n, "t0")
	size := l.usage.size.Load()
	view, err := l.Store().View("t0", 0)
	if err != nil {
		t.Fatal(err)
	}
	n.evict(l)
	for range 3 {
		runtime.GC()
		latest(t, n, store.SystemTenant)
	}
	if got := n.memory.sum(forEvicted); got != size || n.DataSize() != before {
		t.Errorf("while a view is held, %d bytes count as evicted and %d as loaded, want %d and %d", got, n.DataSize(), size, before)
	}
	runtime.KeepAlive(view)
	harness.Eventually(t, "the memory and the symbols are released", func() bool {
		runtime.GC()
		return n.memory.sum(forEvicted, forLoad, forCopy) == 0 && n.symbols.Lookup("viewer") == 0
	})
}

func TestUsage_CoversTheHeapOfSmallTenants(t *testing.T) {
	const count = 100
	db := newDatabaseForTest(t)
	createMany(t, db, count, 3)
	n := openNode(t, Config{URL: db.OwnerURL})
	for i := range count {
		open(asCaller(t, "anybody"), t, n, fmt.Sprint("t", i))
	}
	collect := func() int64 {
		runtime.GC()
		runtime.GC()
		return gc.LiveHeap()
	}
	charged, heap := n.memory.sum(forEvictable)-count*fragmentationOverhead, collect()
	for l := range n.loaded() {
		n.evict(l)
	}
	freed := heap - collect()
	t.Logf("a tenant is charged %d bytes, and its eviction frees %d", charged/count, freed/count)
	// Garbage from other tests may be freed at the same time, so check only the lower bound.
	if freed < charged/2 {
		t.Errorf("the eviction has freed %d bytes, want about the %d that were charged", freed, charged)
	}
}

func TestOpen_RejectsWhatDoesNotFit(t *testing.T) {
	db := newDatabaseForTest(t)
	size := createMany(t, db, 2, 2000)
	n := openNode(t, Config{URL: db.OwnerURL, MemoryLimit: size})
	other := latest(t, n, commitlog.DefaultTenant)
	if _, err := n.Open(t.Context(), "t0"); !errors.Is(err, commitlog.ErrStoreFull) || n.find(other.tenant) != other {
		t.Errorf("opening a tenant that is too large returned %v, want ErrStoreFull and no eviction", err)
	}
	db.Exec(t, `UPDATE pemba_log.entries SET size = 0`)
	if _, err := n.Open(t.Context(), "t1"); !errors.Is(err, commitlog.ErrStoreFull) || n.memory.sum(forLoad) != 0 {
		t.Errorf("opening a tenant that is larger than its estimate returned %v, want ErrStoreFull and no reservation", err)
	}
	propose(t, n.Log, store.Command{Kind: store.KindDeleteTenant, Tenant: "t0"}, store.OK)
}

func TestOpen_LargeLoadsWaitOnlyForThoseOfTheirCaller(t *testing.T) {
	db := newDatabaseForTest(t)
	n := openNode(t, Config{URL: db.OwnerURL, MemoryLimit: 128 * createMany(t, db, 2, 2000)})
	ctx := asCaller(t, "busy")
	leave, _ := n.largeLoads.Acquire(t.Context(), work.Of(ctx).Owner())
	waiting, result, err := n.requestLog(ctx, "t0")
	if err != nil {
		t.Fatal(err)
	}
	open(ctx, t, n, commitlog.DefaultTenant)
	open(asCaller(t, "other"), t, n, "t1")
	if waiting.Ready() {
		t.Error("a caller has more large loads than it may have")
	}
	const longAgo = -int64(time.Minute)
	waiting.usedAt.Store(longAgo)
	leave()
	if err := waiting.awaitLoad(ctx, result); err != nil {
		t.Error(err)
	}
	if waiting.usedAt.Load() == longAgo {
		t.Error("the log counts as last used before its load, so it would be evicted first")
	}
}

func TestReserve_EvictsMoreWhileRequestsHoldEvictedLogs(t *testing.T) {
	db := newDatabaseForTest(t)
	n := openNode(t, Config{URL: db.OwnerURL, MemoryLimit: 16 * createMany(t, db, 20, 1000)})
	var held []*Log
	for i := range 20 {
		l := open(t.Context(), t, n, fmt.Sprint("t", i))
		if i < 6 {
			held = append(held, l)
		}
		if got, want := n.memory.sum(forKept, forEvictable, forEvicted), n.memory.part(ceilingPercent); got > want {
			t.Fatalf("loaded and evicted tenants take %d bytes, want at most %d", got, want)
		}
	}
	runtime.KeepAlive(held)
}

func TestRankLogs_TheCallerWithTheMostLosesItsLogsFirst(t *testing.T) {
	const count, own, limit = 60, 10, 2 << 20
	db := newDatabaseForTest(t)
	createMany(t, db, count, 1)
	n := openNode(t, Config{URL: db.OwnerURL, MemoryLimit: limit})
	for i := range count {
		caller := "scanner"
		if i < own {
			caller = "modest"
		}
		open(asCaller(t, caller), t, n, fmt.Sprint("t", i))
	}
	if n.find("t0") == nil || n.find(fmt.Sprint("t", own)) != nil {
		t.Error("the node has not evicted the tenants of the caller that holds the most")
	}
}

// fillUp writes tuples for an owner until the tenant is full, and returns the number of tuples.
func fillUp(t *testing.T, l *Log, owner string) (count int) {
	t.Helper()
	for ; count < 1_000_000; count += 100 {
		c := change(l.tenant, store.OpTouch)
		for i := range 100 {
			c.Updates = append(c.Updates, store.Update{Op: store.OpTouch, Tuple: viewer(fmt.Sprint(owner, count+i))})
		}
		c.Organization = owner
		if _, err := l.Propose(t.Context(), c); errors.Is(err, commitlog.ErrStoreFull) && errors.Is(err, commitlog.ErrNotProposed) {
			return count
		} else if err != nil {
			t.Fatal(err)
		}
	}
	t.Fatal("the tenant grows without limit")
	return 0
}

func TestPropose_RejectsGrowthBeyondTheSmallestNode(t *testing.T) {
	db := newDatabaseForTest(t)
	small := openNode(t, Config{URL: db.OwnerURL, MemoryLimit: 2 << 20})
	l := create(t, openNode(t, Config{URL: db.OwnerURL, MemoryLimit: 1 << 30}), "shop")
	count := fillUp(t, l, "")
	if !has(latest(t, small, "shop"), fmt.Sprint(count-1)) || count < 2000 || l.Retention() != admission.MinRetention {
		t.Errorf("the full tenant has %d tuples and a retention of %v, want thousands on the small node and %v", count, l.Retention(), admission.MinRetention)
	}

	users := make([]string, 200)
	for i := range users {
		users[i] = fmt.Sprint("banned", i)
	}
	ban := change("shop", store.OpTouch, users...)
	if _, err := l.Propose(t.Context(), ban); !errors.Is(err, commitlog.ErrStoreFull) {
		t.Errorf("an ordinary write returned %v, want ErrStoreFull", err)
	}
	exempt := change("shop", store.OpTouch, "operator")
	exempt.IsExempt = true
	propose(t, l, exempt, store.OK)
	ban.Revokes = true
	propose(t, l, ban, store.OK)
	propose(t, l, change("shop", store.OpDelete, "1"), store.OK)

	tenants, err := small.Describe(t.Context(), []string{"shop"})
	if size := l.usage.size.Load(); err != nil || tenants[0].Size < size/10*9 || tenants[0].Size > size/10*11 {
		t.Errorf("Describe returned %+v and %v, want a size of about %d", tenants, err, size)
	}
}

func TestPropose_AnOrganizationLeavesCapacityForOthers(t *testing.T) {
	db := newDatabaseForTest(t)
	l := create(t, openNode(t, Config{URL: db.OwnerURL, MemoryLimit: 4 << 20, Reserved: []string{"_iam"}}), "_iam")
	modest := change("_iam", store.OpTouch, "ann")
	modest.Organization = "modest"
	propose(t, l, modest, store.OK)
	fillUp(t, l, "greedy")
	if count := fillUp(t, l, "modest"); count == 0 {
		t.Error("one organization has taken all room of another")
	}
}

func TestOpen_LoadsAFullTenantBesideAFullIAMAndKeptTenants(t *testing.T) {
	db := newDatabaseForTest(t)
	c := Config{URL: db.OwnerURL, MemoryLimit: 4 << 20, Reserved: []string{"_iam"}, PreloadTenants: []string{"kept-*"}}
	n := openNode(t, c)
	tenants := []string{"bank", "kept-1", "kept-2"}
	for _, tenant := range tenants {
		fillUp(t, create(t, n, tenant), "")
	}
	fillUp(t, create(t, n, "_iam"), "greedy")
	for _, n := range []*Node{n, openNode(t, c)} {
		for _, tenant := range tenants {
			propose(t, open(t.Context(), t, n, tenant), change(tenant, store.OpDelete, "1"), store.OK)
		}
	}
}

// Deleting tuples that do not exist takes no memory, but fills the database.
func TestPropose_ALimitCoversTheLog(t *testing.T) {
	n := openNode(t, Config{URL: newDatabaseForTest(t).OwnerURL})
	create(t, n, "shop")
	flood := change("shop", store.OpDelete)
	for i := range 100 {
		flood.Updates = append(flood.Updates, store.Update{Op: store.OpDelete, Tuple: viewer(fmt.Sprintf("%01000d", i))})
	}
	flood.Limit = 1 << 20
	var err error
	for i := 0; err == nil && i < 100; i++ {
		// Reopening the log must not reset the usage count.
		l := open(t.Context(), t, n, "shop")
		_, err = l.Propose(t.Context(), flood)
		n.evict(l)
	}
	if got := latest(t, n, "shop").currentHead().logBytes; !errors.Is(err, commitlog.ErrStoreFull) || got > flood.Limit*2*9/8 {
		t.Errorf("got %v after %d bytes of entries, want ErrStoreFull after at most 2.25 MiB", err, got)
	}
}

func TestOpen_TracesOnlyTheLoad(t *testing.T) {
	db := newDatabaseForTest(t)
	createMany(t, db, 1, 10)
	n := openNode(t, Config{URL: db.OwnerURL})
	for _, want := range []bool{true, false} {
		tracer, spans := recorded.New(1)
		ctx, span := tracer.Start(t.Context(), "request")
		open(ctx, t, n, "t0")
		span.End()
		if _, got := spans.Below(recorded.Root)["request"]["load tenant"]; got != want {
			t.Errorf("got the spans %v, want a load: %v", spans.Below(recorded.Root), want)
		}
	}
}
