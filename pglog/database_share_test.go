//go:build external

package pglog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

// briefly returns a context for a call that is expected to wait until its deadline.
func briefly(ctx context.Context, t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

func TestWithinShare_OnlyTheCallerWithManyStatementsWaits(t *testing.T) {
	n := openNode(t, Config{URL: newDatabaseForTest(t).OwnerURL})
	greedy := asCaller(t, "greedy")
	for range n.db.maxCallerConnections() {
		n.callerConnections.Force(work.Of(greedy).Owner(), 1)
	}
	for name, request := range map[string]func(context.Context) error{
		"list": func(ctx context.Context) error {
			_, err := n.List(ctx, "", 10)
			return err
		},
		"read of the audit trail": func(ctx context.Context) error {
			_, err := n.Audit(ctx, audit.Query{Tenant: "nobody"})
			return err
		},
		"creation": func(ctx context.Context) error {
			_, err := n.Propose(ctx, store.Command{Kind: store.KindCreateTenant, Tenant: "shop"})
			return err
		},
	} {
		if err := request(briefly(greedy, t)); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, commitlog.ErrUnknownOutcome) {
			t.Errorf("a %s beyond the caller's share returned %v, want it to wait and to have no effect", name, err)
		}
		if err := request(asCaller(t, "modest")); err != nil {
			t.Errorf("a %s of another caller returned %v", name, err)
		}
	}
}

func TestAppend_OnlyTheLargeEntriesOfACallerWithManyStatementsWait(t *testing.T) {
	db := newDatabaseForTest(t)
	createMany(t, db, 2, 1)
	n := openNode(t, Config{URL: db.OwnerURL})
	greedy := asCaller(t, "greedy")
	own, other := open(greedy, t, n, "t0"), open(asCaller(t, "modest"), t, n, "t1")
	var leave func()
	for range n.db.maxCallerConnections() {
		leave, _ = n.callerConnections.Acquire(t.Context(), work.Of(greedy).Owner())
	}
	large := func(tenant string) store.Command {
		return store.Command{Kind: store.KindWrite, Tenant: tenant, Records: []store.RecordUpdate{{Key: "large", Value: make([]byte, maxSharedBytes)}}}
	}
	before := touch(t, own, "ann")
	if _, err := own.Submit(t.Context(), large("t0")); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		propose(t, other, large("t1"), store.OK)
	}
	if got := own.Store().Revision(); got != before {
		t.Errorf("beyond its caller's share, the log has advanced to revision %d, want %d", got, before)
	}
	leave()
	harness.Eventually(t, "the caller can write again", func() bool {
		_, err := own.Propose(t.Context(), large("t0"))
		return err == nil
	})
}

func TestWithinShare_ACallerCannotCancelItsStatement(t *testing.T) {
	n := openNode(t, Config{URL: newDatabaseForTest(t).OwnerURL})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := n.withinShare(ctx, func(ctx context.Context) error {
		cancel()
		return n.db.query(ctx, n.db.other, nil, `SELECT 1`)
	})
	if err != nil {
		t.Errorf("the statement of a caller that has left returned %v, want it to finish", err)
	}
}

func TestNode_KeepsItsLeaseAndItsTimeWhileTheOtherPoolIsBusy(t *testing.T) {
	n := openNode(t, Config{URL: newDatabaseForTest(t).OwnerURL})
	for range n.db.poolSize / 2 {
		conn, err := n.db.other.Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer n.db.other.Release(conn)
	}
	if err := n.sendHeartbeat(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestRequestLog_ACallerWaitsForFewNamesAtATime(t *testing.T) {
	db := newDatabaseForTest(t)
	n := openNode(t, Config{URL: db.OwnerURL, MemoryLimit: 128 * createMany(t, db, 1, 2000)})
	greedy := asCaller(t, "greedy")
	owner := work.Of(greedy).Owner()
	for range maxCallerLoads - 1 {
		n.callerLoads.Force(owner, 1)
	}
	// Give the caller's last slot to a load that is blocked.
	leave, _ := n.largeLoads.Acquire(t.Context(), owner)
	if _, _, err := n.requestLog(greedy, "t0"); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Open(briefly(greedy, t), "unknown"); !errors.Is(err, context.DeadlineExceeded) || n.find("unknown") != nil {
		t.Errorf("asking for one name too many returned %v, want it to wait without a log", err)
	}
	open(asCaller(t, "modest"), t, n, "unknown")
	leave()
	for i := range 3 {
		open(greedy, t, n, fmt.Sprint("unknown", i))
	}
}

func TestAdmitLoad_OneCallerCannotReserveAllTheMemory(t *testing.T) {
	n := openNode(t, Config{URL: newDatabaseForTest(t).OwnerURL, MemoryLimit: 100 << 30})
	// In a closed node, a load fails instead of waiting.
	n.Close()
	admit := func(caller string, percent int64) (*Log, error) {
		l := n.newLog(asCaller(t, caller), "shop")
		l.copy.load = &load{memory: n.memory, ctx: n.running, charge: &charge{}}
		return l, l.admitLoad(n.memory.part(percent))
	}
	var first *Log
	for i, step := range []struct {
		caller       string
		percent      int64
		wantAdmitted bool
	}{{"greedy", 29, true}, {"greedy", 29, false}, {"greedy", 5, false}, {"modest", 20, true}} {
		l, err := admit(step.caller, step.percent)
		if (err == nil) != step.wantAdmitted {
			t.Errorf("load %d, of %d %% for %s, returned %v, want admitted = %v", i, step.percent, step.caller, err, step.wantAdmitted)
		}
		first = cmp.Or(first, l)
	}
	first.endLoad()
	if _, err := admit("greedy", 29); err != nil {
		t.Errorf("after its first load has ended, the caller's next one returned %v", err)
	}
}

func TestReserve_OnlySmallLoadsPassAHugeOneThatWaits(t *testing.T) {
	first := work.Tenant("first")
	isWaiting, hasMemory := make(chan struct{}), make(chan struct{})
	m := newMemory(100<<30, func(caller work.Owner, _ int64) {
		if caller == first {
			close(isWaiting)
			<-hasMemory
		}
	})
	// With this context, a load fails instead of waiting.
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	reserve := func(caller work.Owner, c *charge, percent int64) error {
		return m.reserve(ended, caller, c, m.part(percent))
	}
	result := make(chan error, 1)
	go func() { result <- reserve(first, &charge{}, 30) }()
	<-isWaiting
	later, begun := work.Tenant("later"), &charge{}
	if err := reserve(later, &charge{}, 10); err == nil {
		t.Error("a huge load has passed one that waits")
	}
	if err := errors.Join(reserve(later, begun, 1), reserve(later, begun, 10)); err != nil {
		t.Errorf("a small load that then grows returned %v, want it to pass", err)
	}
	close(hasMemory)
	if err := errors.Join(<-result, reserve(later, &charge{}, 10)); err != nil {
		t.Errorf("in the order of their arrival, the huge loads returned %v", err)
	}
}

func TestPinnedTenants_NamesOnlyTheEvictedDataThatIsStillHeld(t *testing.T) {
	n := &Node{memory: newMemory(100<<20, func(work.Owner, int64) {})}
	evict := func(tenant string, bytes int64) *charge {
		l := &Log{node: n, tenant: tenant, usage: usage{charge: &charge{kind: forEvictable}}}
		n.memory.resize(l.usage.charge, bytes)
		l.chargeAsEvicted()
		return l.usage.charge
	}
	n.memory.release(evict("collected", 1<<20))
	held := evict("held", 40<<20)
	result := make(chan error, 1)
	go func() {
		err := commitlog.ErrInsufficientMemory
		for errors.Is(err, commitlog.ErrInsufficientMemory) {
			err = n.memory.reserve(t.Context(), work.Owner{}, &charge{}, 30<<20)
		}
		result <- err
	}()
	var pinned []string
	harness.Eventually(t, "the node asks to end slow readers", func() bool {
		pinned = n.PinnedTenants()
		return len(pinned) > 0
	})
	if !slices.Equal(pinned, []string{"held"}) {
		t.Errorf("the pinned tenants are %q, want only the one that is held", pinned)
	}
	n.memory.release(held)
	if err := <-result; err != nil || len(n.PinnedTenants()) > 0 {
		t.Errorf("after the readers have ended, the load returned %v, and %q are pinned, want no error and no tenant", err, n.PinnedTenants())
	}
}

func TestOpen_ChargesTheLoadToItsCaller(t *testing.T) {
	db := newDatabaseForTest(t)
	createMany(t, db, 1, 2000)
	n := openNode(t, Config{URL: db.OwnerURL})
	scheduler := work.NewScheduler(2)
	// This task never begins, so only the load can be charged.
	task := new(work.Task)
	task.Init(scheduler, work.TaskConfig{Owner: work.Tenant("t0")})
	open(work.With(t.Context(), task), t, n, "t0")
	if load := scheduler.Load(); load.Charged == 0 || load.Running != 0 {
		t.Errorf("after a load, %v have been charged and %d slots are held, want some time and no slot", load.Charged, load.Running)
	}
}
