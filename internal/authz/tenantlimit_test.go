package authz

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// fillToLimit writes tuples of about a kilobyte until the tenant is full, and returns how many were accepted.
func (w *world) fillToLimit(relation string) int {
	w.t.Helper()
	for n := 0; n < 10_000; n += 50 {
		var texts []string
		for i := range 50 {
			texts = append(texts, fmt.Sprintf("doc:%s%d#%s@user:ann", strings.Repeat(relation[:1], 1000), n+i, relation))
		}
		if _, err := w.Write(w.t.Context(), ann, WriteRequest{Updates: updates(w.t, Touch, texts...)}); err != nil {
			if reasonOf(w.t, err) != "TENANT_FULL" {
				w.t.Fatal(err)
			}
			return n
		}
	}
	w.t.Fatalf("there is no limit for %s", relation)
	return 0
}

func (w *world) setLimit(tenant string, maxSize int64) {
	w.t.Helper()
	if _, err := w.SetTenantLimit(w.t.Context(), ann, tenant, maxSize); err != nil {
		w.t.Fatal(err)
	}
}

func TestTenantLimit_RefusesDataButNotRevocations(t *testing.T) {
	w := newWorld(t)
	w.setLimit("", 3<<20)
	if n := w.fillToLimit("viewer"); n < 2000 || n > 3100 {
		t.Errorf("%d tuples fit into 3 MiB", n)
	}
	// The new limit is far below the tenant's size.
	w.setLimit(DefaultTenant, 100<<10)
	if n := w.fillToLimit("banned"); n < 700 || n > 1100 {
		t.Errorf("%d bans fit into the reserve", n)
	}
	r := DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc"}, All: true}
	var token string
	if err := w.DeleteMatching(t.Context(), ann, r, func(d Deletion) error { token = d.Token; return nil }); err != nil {
		t.Fatal(err)
	}
	if n := w.fillToLimit("viewer"); n != 0 {
		t.Errorf("%d tuples fit beside the history", n)
	}
	w.forgetHistory(token)
	if n := w.fillToLimit("viewer"); n != 50 {
		t.Errorf("%d tuples fit into 100 KiB", n)
	}
	w.setLimit(DefaultTenant, NoLimit)
	w.touch("doc:" + strings.Repeat("x", 1000) + "#viewer@user:ann")
	if limit, err := w.TenantLimit(t.Context(), DefaultTenant); err != nil || limit.MaxSize != NoLimit || limit.IsDefault || limit.Size < 50_000 {
		t.Errorf("%+v, %v", limit, err)
	}
}

// withDroppedLimits is a directory that has dropped the data of LimitsTenant, as it does with a damaged log.
type withDroppedLimits struct{ Directory }

func (d withDroppedLimits) Peek(tenant string) Log {
	if tenant == LimitsTenant {
		return droppedLog{d.Directory.Peek(tenant)}
	}
	return d.Directory.Peek(tenant)
}

type droppedLog struct{ Log }

func (droppedLog) Store() *store.Store {
	s := store.New(store.Options{})
	s.Drop(store.SystemTenant)
	return s
}

func TestTenantLimit_UnreadableLimitsRefuseDataButNotRevocations(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann")
	w.opts.Directory = withDroppedLimits{w.opts.Directory}
	_, err := w.Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, "doc:a#viewer@user:bob")})
	if err == nil || reasonOf(t, err) != "NOT_READY" {
		t.Errorf("a grant returned %v, want NOT_READY", err)
	}
	w.touch("doc:a#banned@user:eve")
	if _, err := w.Write(t.Context(), ann, WriteRequest{Updates: updates(t, Delete, "doc:a#viewer@user:ann")}); err != nil {
		t.Errorf("a deletion returned %v, want success", err)
	}
}

// A write to one tenant must cost nothing for the watches of others.
func TestWatch_SleepsThroughOtherTenants(t *testing.T) {
	w := newWorld(t)
	if _, err := w.CreateTenant(t.Context(), ann, "quiet"); err != nil {
		t.Fatal(err)
	}
	watch, err := w.Watch(t.Context(), WatchRequest{Tenant: "quiet"})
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
	token, _, err := w.WriteSchema(t.Context(), ann, WriteSchemaRequest{Tenant: "quiet", Source: docs})
	if err != nil {
		t.Fatal(err)
	}
	if r, err := watch.Next(t.Context(), DefaultMaxStaleness); err != nil || !r.Schema || r.Token != token {
		t.Errorf("%+v, %v", r, err)
	}
}
