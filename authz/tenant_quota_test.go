package authz

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// fillToQuota writes tuples of about a kilobyte until the tenant is full, and returns how many were accepted.
func (w *world) fillToQuota(relation string) int {
	w.t.Helper()
	for n := 0; n < 10_000; n += 50 {
		var texts []string
		for i := range 50 {
			texts = append(texts, fmt.Sprintf("doc:%s%d#%s@user:ann", strings.Repeat(relation[:1], 1000), n+i, relation))
		}
		if _, err := w.open().Write(w.t.Context(), ann, WriteRequest{Updates: updates(w.t, Touch, texts...)}); err != nil {
			if reasonOf(w.t, err) != "TENANT_QUOTA_EXCEEDED" {
				w.t.Fatal(err)
			}
			return n
		}
	}
	w.t.Fatalf("there is no limit for %s", relation)
	return 0
}

func (w *world) setQuota(tenant string, maxSize int64) {
	w.t.Helper()
	if _, err := w.SetTenantQuota(w.t.Context(), ann, tenant, maxSize); err != nil {
		w.t.Fatal(err)
	}
}

func TestTenantQuota_RejectsDataButNotRevocations(t *testing.T) {
	w := newWorld(t)
	w.setQuota(DefaultTenant, 3<<20)
	if n := w.fillToQuota("viewer"); n < 2000 || n > 3100 {
		t.Errorf("%d tuples fit into 3 MiB", n)
	}
	// The new quota is far below the tenant's size.
	w.setQuota(DefaultTenant, 100<<10)
	if n := w.fillToQuota("banned"); n != 50 {
		t.Errorf("%d bans fit into the reserve", n)
	}
	r := DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc"}, AllowBroadFilter: true}
	var token string
	if err := w.open().DeleteMatching(t.Context(), ann, r, func(d Deletion) error { token = d.Token; return nil }); err != nil {
		t.Fatal(err)
	}
	if n := w.fillToQuota("viewer"); n != 0 {
		t.Errorf("%d tuples fit beside the history", n)
	}
	w.forgetHistory(token)
	if n := w.fillToQuota("viewer"); n != 50 {
		t.Errorf("%d tuples fit into 100 KiB", n)
	}
	w.setQuota(DefaultTenant, NoQuota)
	w.touch("doc:" + strings.Repeat("x", 1000) + "#viewer@user:ann")
	if limit, err := w.TenantQuota(t.Context(), DefaultTenant); err != nil || limit.MaxSize != NoQuota || limit.IsDefault || limit.Size < 50_000 {
		t.Errorf("%+v, %v", limit, err)
	}
}

func TestTenantQuota_CountsWritesInFlight(t *testing.T) {
	w := newWorld(t)
	const limit = 500 << 10
	w.setQuota(DefaultTenant, limit)
	var writers sync.WaitGroup
	for writer := range 32 {
		var texts []string
		for i := range 100 {
			texts = append(texts, fmt.Sprintf("doc:%01000d#viewer@user:ann", 100*writer+i))
		}
		r := WriteRequest{Updates: updates(t, Touch, texts...)}
		writers.Go(func() {
			if _, err := w.open().Write(t.Context(), ann, r); err != nil && !hasReason(err, "TENANT_QUOTA_EXCEEDED") {
				t.Error(err)
			}
		})
	}
	writers.Wait()
	if got := w.own.tenantSize(DefaultTenant); got > limit*11/10 || got < 100<<10 {
		t.Errorf("got %d bytes, want one write or more, and at most about %d bytes", got, limit)
	}
}

func TestTenantQuota_DefaultsToTheOption(t *testing.T) {
	w := newWorld(t)
	w.opts.DefaultQuota = 200 << 10
	if n := w.fillToQuota("viewer"); n < 100 || n > 200 {
		t.Errorf("got %d tuples in 200 KiB, want 100 to 200", n)
	}
	w.setQuota(DefaultTenant, NoQuota)
	w.touch("doc:" + strings.Repeat("x", 1000) + "#viewer@user:ann")
}

func TestTenantQuota_CoversEmptyImports(t *testing.T) {
	w := newWorld(t)
	w.setQuota(DefaultTenant, 64<<10)
	var err error
	for i := 0; err == nil && i < 2000; i++ {
		var run *Import
		run, err = w.Import(t.Context(), ann, w.name, ImportRequest{ID: "empty"})
		if err == nil {
			err = run.Finish(t.Context())
		}
	}
	if !hasReason(err, "TENANT_QUOTA_EXCEEDED") {
		t.Errorf("got %v, want TENANT_QUOTA_EXCEEDED", err)
	}
}

// Recording a request ID takes memory, and every command takes space in the log.
func TestTenantQuota_NeverRejectsTheDeletionOfStoredTuples(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann", "doc:b#viewer@user:ann")
	w.setQuota(DefaultTenant, 200<<10)
	w.fillToQuota("viewer")
	w.fillToQuota("banned")
	remove := func(text string) error {
		_, err := w.open().Write(t.Context(), ann, WriteRequest{RequestID: w.own.newRequestID(), Updates: updates(t, Delete, text)})
		return err
	}
	// Deletions of absent tuples use up the allowance, and then succeed without an entry in the log.
	for _, absent := range []string{strings.Repeat("x", 1000), "x"} {
		for i, before := 0, uint64(0); before != w.own.Store().Revision(); i++ {
			before = w.own.Store().Revision()
			if err := remove("doc:" + absent + "#viewer@user:" + absent); err != nil || i == 1000 {
				t.Fatalf("deletion %d of an absent tuple: got %v, want success, and an end of its entries", i, err)
			}
		}
	}
	r := WriteRequest{RequestID: w.own.newRequestID(), Updates: updates(t, Delete, "doc:a#viewer@user:ann")}
	first, err := w.open().Write(t.Context(), ann, r)
	if err != nil {
		t.Errorf("a deletion with a request ID: got %v, want success", err)
	}
	if again, err := w.open().Write(t.Context(), ann, r); err != nil || again != first {
		t.Errorf("its repetition: got %+v and %v, want %+v", again, err, first)
	}
	err = w.open().DeleteMatching(t.Context(), ann, DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc"}, AllowBroadFilter: true},
		func(Deletion) error { return nil })
	if left := w.all(); err != nil || len(left) > 0 {
		t.Errorf("a deletion by filter: got %v and %d tuples left, want success and none", err, len(left))
	}
}

func TestCreateTenant_StopsAtMaxTenants(t *testing.T) {
	w := newWorld(t)
	ctx := WithPrivileges(t.Context(), &Privileges{Scopes: AllScopes, Tenants: []string{"shop-*"}, MaxTenants: 2})
	var created atomic.Int32
	var creators sync.WaitGroup
	for i := range 10 {
		creators.Go(func() {
			_, err := w.CreateTenant(ctx, ann, fmt.Sprint("shop-", i))
			if err == nil {
				created.Add(1)
			} else if !hasReason(err, "QUOTA_EXCEEDED") {
				t.Error(err)
			}
		})
	}
	creators.Wait()
	tenants, _, err := w.Tenants(ctx, "", 10)
	if err != nil || len(tenants) != 2 || created.Load() != 2 {
		t.Fatalf("got %v and %v after %d creations, want two tenants", tenants, err, created.Load())
	}
	if err := w.DeleteTenant(ctx, ann, tenants[0].Name); err != nil {
		t.Fatal(err)
	}
	if _, err := w.CreateTenant(ctx, ann, "shop-new"); err != nil {
		t.Errorf("after a deletion: got %v, want success", err)
	}
}

func TestCreation_OfEveryKindCountsAndGetsTheDefaultQuota(t *testing.T) {
	const storeID = "01ARZ3NDEKTSV4RRFFQ69G5FAV"
	for kind, create := range map[string]func(ctx context.Context, w *world) error{
		"tenant": func(ctx context.Context, w *world) error {
			_, err := w.CreateTenant(ctx, ann, "shop")
			return err
		},
		"store": func(ctx context.Context, w *world) error {
			_, err := w.OpenFGAStores().Create(ctx, ann, "shop")
			return err
		},
		"store with an ID": func(ctx context.Context, w *world) error {
			_, err := w.OpenFGAStores().CreateWithID(ctx, ann, storeID, "shop")
			return err
		},
		"restore": func(ctx context.Context, w *world) error {
			return w.BeginRestore(ctx, ann, RestoreRequest{Tenant: "shop", Source: "archive"})
		},
	} {
		t.Run(kind, func(t *testing.T) {
			w := newWorld(t)
			withMax := func(n int) context.Context {
				return WithPrivileges(t.Context(), &Privileges{Scopes: AllScopes, MaxTenants: n})
			}
			// The default tenant counts, too.
			w.wantReason(create(withMax(1), w), "QUOTA_EXCEEDED/tenants")
			w.opts.DefaultQuota = 1
			w.wantReason(create(withMax(2), w), "TENANT_QUOTA_EXCEEDED")
			w.opts.DefaultQuota = 1 << 20
			w.wantReason(create(withMax(2), w), "")
			_, err := w.CreateTenant(withMax(2), ann, "third")
			w.wantReason(err, "QUOTA_EXCEEDED/tenants")
		})
	}
}

// withDroppedQuotas is a directory that has dropped the data of QuotasTenant, as happens if its log is
// corrupt.
type withDroppedQuotas struct{ commitlog.Directory }

func (d withDroppedQuotas) Peek(tenant string) commitlog.Log {
	if tenant == QuotasTenant {
		return droppedLog{d.Directory.Peek(tenant)}
	}
	return d.Directory.Peek(tenant)
}

type droppedLog struct{ commitlog.Log }

func (droppedLog) Store() *store.Store {
	s := store.New(store.Options{})
	s.Drop(store.SystemTenant)
	return s
}

func TestTenantQuota_UnreadableQuotasRejectDataButNotRevocations(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann")
	w.opts.Directory = withDroppedQuotas{w.opts.Directory}
	_, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, "doc:a#viewer@user:bob")})
	if err == nil || reasonOf(t, err) != "NODE_NOT_READY" {
		t.Errorf("a grant returned %v, want NODE_NOT_READY", err)
	}
	w.touch("doc:a#banned@user:eve")
	if _, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Delete, "doc:a#viewer@user:ann")}); err != nil {
		t.Errorf("a deletion returned %v, want success", err)
	}
}

// A write to one tenant must cost nothing for the watches of others.
func TestWatch_SleepsThroughOtherTenants(t *testing.T) {
	w := newWorld(t)
	if _, err := w.CreateTenant(t.Context(), ann, "quiet"); err != nil {
		t.Fatal(err)
	}
	watch, err := w.Watch(t.Context(), "quiet", WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := watch.Next(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	signal := watch.signal
	w.forgetHistory(w.touch("doc:a#viewer@user:ann")) // the horizon passes the position of the watch
	if _, isWoken := signal.Quiet(); isWoken {
		t.Error("a write to another tenant wakes the watch")
	}
	token, _, err := w.in("quiet").open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: docs})
	if err != nil {
		t.Fatal(err)
	}
	if r, err := watch.Next(t.Context(), DefaultMaxStaleness); err != nil || !r.Schema || r.Token != token {
		t.Errorf("%+v, %v", r, err)
	}
}

// Deleting a tenant is exempt from all quotas, so a deletion without effect must not reach the log.
func TestDeleteTenant_ReachesTheLogOnlyIfTheTenantExists(t *testing.T) {
	w := newWorld(t)
	limited := WithPrivileges(t.Context(), &Privileges{Scopes: AllScopes, Tenants: []string{"shop-*"}})
	before := w.own.Store().Revision()
	const rounds = 20
	for range rounds {
		w.wantReason(w.DeleteTenant(limited, ann, "shop-absent"), "TENANT_NOT_FOUND")
		w.wantReason(w.DeleteTenant(limited, ann, DefaultTenant), "TENANT_NOT_FOUND")
	}
	// The node may write an entry of its own in the meantime.
	if got := w.own.Store().Revision() - before; got >= rounds {
		t.Errorf("got %d entries in the log, want none", got)
	}
}

// A recordingNode remembers the last command that was proposed through it.
type recordingNode struct {
	Node
	last store.Command
}

func (n *recordingNode) Propose(ctx context.Context, c store.Command) (store.Outcome, error) {
	n.last = c
	return n.Node.Propose(ctx, c)
}

func TestDeleteTenant_ALateAttemptSparesTheNextTenantOfThatName(t *testing.T) {
	w := newWorld(t)
	node := &recordingNode{Node: w.cluster}
	harness.Must(w.CreateTenant(t.Context(), ann, "shop"))
	harness.NoError(t, New(node, w.checker, Options{}).DeleteTenant(t.Context(), ann, "shop"))
	harness.Must(w.CreateTenant(t.Context(), ann, "shop"))

	out := harness.Must(w.cluster.Propose(t.Context(), node.last))
	if _, exists := w.own.Store().Tenant("shop"); !exists || node.last.Kind != store.KindDeleteTenant {
		t.Errorf("got the outcome %+v of the late command %+v, want a deletion that leaves the new tenant alone", out, node.last)
	}
}

func TestTenantQuota_SaysWhatWouldMakeADeletionPass(t *testing.T) {
	w := newWorld(t)
	const grant, ban = "doc:a#viewer@user:ann", "doc:a#banned@user:bob"
	w.touch(grant, ban)
	w.setQuota(DefaultTenant, 1<<20)
	w.fillToQuota("viewer")
	w.setQuota(DefaultTenant, 64<<10)
	w.fillToQuota("banned")
	metadata := fmt.Sprintf(`{"why":"%030000d"}`, 0)
	write := func(r WriteRequest) error {
		_, err := w.open().Write(t.Context(), ann, r)
		return err
	}

	for _, text := range []string{grant, ban} {
		deletion := updates(t, Delete, text)
		err := write(WriteRequest{Updates: deletion, Metadata: metadata})
		if !hasReason(err, "TENANT_QUOTA_EXCEEDED") || !strings.Contains(err.Error(), "will pass without its metadata") {
			t.Errorf("%s: got %v, want TENANT_QUOTA_EXCEEDED with the advice to omit the metadata", text, err)
		}
		harness.NoError(t, write(WriteRequest{Updates: deletion}))
	}
	if err := write(WriteRequest{Updates: updates(t, Touch, grant), Metadata: metadata}); !strings.Contains(fmt.Sprint(err), "delete data") {
		t.Errorf("a grant: got %v, want the advice to delete data", err)
	}
}
