package authz

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"testing"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/store"
)

// archive returns the data that a backup of w would contain.
func (w *world) archive() []byte {
	w.t.Helper()
	var b bytes.Buffer
	if _, err := w.cluster.Store().Capture().WriteTo(&b); err != nil {
		w.t.Fatal(err)
	}
	return b.Bytes()
}

// restored returns a new cluster with the data of an archive. Its revision is higher than that of every
// other world in the test.
func (w *world) restored(archive []byte, o Options) *world {
	w.t.Helper()
	c := cluster.Config{DataDir: w.t.TempDir(), MinFreeDisk: -1, Logger: slog.New(slog.NewTextHandler(io.Discard, nil))}
	_, err := cluster.Restore(c, func(s *store.Store, _ string) ([]store.Command, error) {
		return nil, s.Restore(bytes.NewReader(archive))
	})
	if err != nil {
		w.t.Fatal(err)
	}
	node, err := cluster.Open(w.t.Context(), c)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { node.Close() })
	next := &world{New(node, w.checker, o), w.t, ""}
	for i := 0; node.Store().Revision() <= w.cluster.Store().Revision()+2; i++ {
		next.touch(fmt.Sprintf("doc:other#viewer@user:u%d", i))
	}
	return next
}

// restoreTenant restores the default tenant of an archive, without its tuples.
func (w *world) restoreTenant(archive []byte, name string) {
	w.t.Helper()
	data := store.New(store.Options{})
	if err := data.RestoreTenant(bytes.NewReader(archive), DefaultTenant); err != nil {
		w.t.Fatal(err)
	}
	v, err := data.View(DefaultTenant, 0)
	if err == nil {
		err = w.BeginRestore(w.t.Context(), ann, RestoreRequest{Tenant: name, Source: "s", Schema: docs, Tokens: NewestTokens(data, v)})
	}
	if err == nil {
		_, err = w.FinishRestore(w.t.Context(), ann, RestoreEnd{Tenant: name, Source: "s"})
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

// wantAtLeast runs a check at AtLeast with the token, and verifies the outcome. The outcome "denied" means
// that the token was accepted.
func (w *world) wantAtLeast(tenant, token, want string) {
	w.t.Helper()
	r := newCheckRequest("doc:none", "view", "user:ann")
	r.Consistency = Consistency{AtLeast, token}
	if got := w.in(tenant).decide(r); got != want {
		w.t.Errorf("%s, want %s", got, want)
	}
}

func TestPredecessors_ChainOfRestores(t *testing.T) {
	a := newWorld(t)
	first := a.touch("doc:a#viewer@user:u1")
	early := a.archive()
	second := a.touch("doc:a#viewer@user:u2")
	late := a.archive()
	third := a.touch("doc:a#viewer@user:u3")

	b, twin, later := a.restored(early, Options{}), a.restored(early, Options{}), a.restored(late, Options{})
	ofB, ofTwin := b.touch("doc:a#viewer@user:b"), twin.touch("doc:a#viewer@user:twin")
	archive := b.archive()
	lostOfB := b.touch("doc:a#viewer@user:lost")
	c := b.restored(archive, Options{})

	for _, w := range []*world{b, twin, c} {
		w.wantAtLeast("", first, "denied")
		w.wantAtLeast("", second, "CLUSTER_MISMATCH")
		w.wantAtLeast("", third, "CLUSTER_MISMATCH")
	}
	later.wantAtLeast("", second, "denied")
	later.wantAtLeast("", third, "CLUSTER_MISMATCH")
	c.wantAtLeast("", ofB, "denied")
	c.wantAtLeast("", lostOfB, "CLUSTER_MISMATCH")
	c.wantAtLeast("", ofTwin, "CLUSTER_MISMATCH")
	twin.wantAtLeast("", ofB, "CLUSTER_MISMATCH")
	a.wantAtLeast("", ofB, "CLUSTER_MISMATCH")
	if rejected, latest := c.ForeignTokens(); rejected != 4 || latest != 0 {
		t.Errorf("%d refused, %d latest", rejected, latest)
	}

	r := newCheckRequest("doc:a", "view", "user:u1")
	r.Consistency = Consistency{Exactly, first}
	if got := b.decide(r); got != "CLUSTER_MISMATCH" {
		t.Error("exactly:", got)
	}
	if _, err := b.Watch(t.Context(), b.name, WatchRequest{StartToken: first}); err == nil {
		t.Error("a watch resumes in another history")
	}
}

func TestPredecessors_Tenants(t *testing.T) {
	a := newWorld(t)
	first := a.touch("doc:a#viewer@user:u1")
	early := a.archive()
	second := a.touch("doc:a#viewer@user:u2")
	b := a.restored(a.archive(), Options{})
	ofB := b.touch("doc:a#viewer@user:b")
	archive := b.archive()
	lostOfB := b.touch("doc:a#viewer@user:lost")
	remove := func() {
		t.Helper()
		if err := b.DeleteTenant(t.Context(), ann, "shop"); err != nil {
			t.Fatal(err)
		}
	}

	b.restoreTenant(archive, "shop")
	b.wantAtLeast("shop", second, "denied")
	b.wantAtLeast("shop", ofB, "denied")
	b.wantAtLeast("shop", lostOfB, "CLUSTER_RESTORED")
	c := b.restored(b.archive(), Options{})
	c.wantAtLeast("shop", ofB, "denied")
	// The restored tenant lacks this write, although the rest of the cluster contains it.
	c.wantAtLeast("shop", lostOfB, "CLUSTER_MISMATCH")
	c.wantAtLeast("", lostOfB, "denied")

	remove()
	b.restoreTenant(early, "shop")
	b.wantAtLeast("shop", first, "denied")
	b.wantAtLeast("shop", second, "CLUSTER_MISMATCH")

	remove()
	if _, err := b.CreateTenant(t.Context(), ann, "shop"); err != nil {
		t.Fatal(err)
	}
	b.wantAtLeast("shop", first, "TENANT_MISMATCH")
	b.wantAtLeast("shop", ofB, "TENANT_MISMATCH")

	err := b.BeginRestore(t.Context(), ann, RestoreRequest{Tenant: "new", Source: "s", Tokens: []string{""}})
	if reasonOf(t, err) != "INVALID_CONSISTENCY_TOKEN" {
		t.Error(err)
	}
}

func TestForeignTokensLatest_AppliesToLostWritesAndOtherClusters(t *testing.T) {
	a := newWorld(t)
	kept := a.touch("doc:a#viewer@user:u1")
	ofShop, err := a.CreateTenant(t.Context(), ann, "shop")
	if err != nil {
		t.Fatal(err)
	}
	archive := a.archive()
	lost := a.touch("doc:a#viewer@user:u2")
	b := a.restored(archive, Options{ForeignTokensLatest: true})
	b.wantAtLeast("", kept, "denied")
	b.wantAtLeast("", lost, "denied")
	b.wantAtLeast("", newWorld(t).touch("doc:a#viewer@user:u3"), "denied")
	b.wantAtLeast("", ofShop, "TENANT_MISMATCH")
	b.wantAtLeast("shop", b.touch("doc:a#viewer@user:u4"), "TENANT_MISMATCH")
	b.wantAtLeast("", "x", "INVALID_CONSISTENCY_TOKEN")
	r := newCheckRequest("doc:a", "view", "user:u2")
	r.Consistency = Consistency{Exactly, lost}
	if got := b.decide(r); got != "CLUSTER_MISMATCH" {
		t.Error("exactly:", got)
	}
	if rejected, latest := b.ForeignTokens(); rejected != 0 || latest != 2 {
		t.Errorf("%d refused, %d latest", rejected, latest)
	}
}
