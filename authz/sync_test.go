package authz

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// register registers the sync "shop" for the plain viewers of documents, and returns the fence of its first write.
func (w *world) register() SyncFence {
	w.t.Helper()
	registration, _, err := w.open().Syncs().Register(w.t.Context(), ann, RegisterSyncRequest{Name: "shop", Shapes: []string{"doc#viewer@user"}, Source: "main"})
	if err != nil {
		w.t.Fatal(err)
	}
	return SyncFence{Name: "shop", Registration: registration, Sequence: 1}
}

// wantReason fails the test unless err has the reason want. The reason "" stands for no error.
func (w *world) wantReason(err error, want string) {
	w.t.Helper()
	if (err == nil) != (want == "") || (err != nil && reasonOf(w.t, err) != want) {
		w.t.Errorf("got %v, want the reason %q", err, want)
	}
}

func (w *world) writeAs(fence SyncFence, op Op, text string) error {
	_, err := w.open().Write(w.t.Context(), ann, WriteRequest{Updates: updates(w.t, op, text), SyncFence: fence})
	return err
}

func TestSync_OthersCannotWriteItsShapes(t *testing.T) {
	w := newWorld(t)
	const expired = "doc:old#viewer@user:ann[expiration:2001-01-01T00:00:00Z]"
	w.touch("doc:a#viewer@user:ann", "doc:a#banned@user:ann", expired)
	w.register()
	others := SyncFence{}
	w.wantReason(w.writeAs(others, Touch, "doc:a#viewer@user:bob[near]"), "MANAGED_RELATION")
	w.wantReason(w.writeAs(others, Delete, "doc:a#viewer@user:ann"), "MANAGED_RELATION")
	w.wantReason(w.writeAs(others, Replace, "doc:a#viewer@group:g#member"), "MANAGED_RELATION")
	w.wantReason(w.writeAs(others, Touch, "doc:a#viewer@user:*"), "")
	w.wantReason(w.writeAs(others, Touch, "doc:a#viewer@group:g#member"), "")

	deletion := DeleteMatchingRequest{Filter: tuple.Filter{SubjectType: "user", SubjectID: "ann"}}
	ignore := func(Deletion) error { return nil }
	w.wantReason(w.open().DeleteMatching(t.Context(), ann, deletion, ignore), "MANAGED_RELATION")
	if got := w.all(); !slices.Contains(got, "doc:a#banned@user:ann") || !slices.Contains(got, "doc:a#viewer@user:ann") {
		t.Errorf("got %v, want both of Ann's live tuples", got)
	}
}

func TestSync_AWriteThatRacesWithTheRegistrationIsRejected(t *testing.T) {
	w := newWorld(t)
	w.setNode(&racingNode{w.cluster, func() { w.register() }})
	w.wantReason(w.writeAs(SyncFence{}, Touch, "doc:a#viewer@user:ann"), "MANAGED_RELATION")
}

func TestSync_OnlyTheNextFenceWrites(t *testing.T) {
	w := newWorld(t)
	const viewer = "doc:a#viewer@user:ann"
	first := w.register()
	second := SyncFence{Name: first.Name, Registration: first.Registration, Sequence: 2}
	w.wantReason(w.writeAs(second, Touch, viewer), "SYNC_FENCED")
	w.wantReason(w.writeAs(first, Touch, viewer), "")
	w.wantReason(w.writeAs(first, Delete, viewer), "SYNC_FENCED")
	if syncs, _, err := w.open().Syncs().List(t.Context()); err != nil || len(syncs) != 1 || syncs[0].Registration != first.Registration ||
		syncs[0].Sequence != 1 {
		t.Errorf("got %+v, %v; want the registration %s with one write", syncs, err, first.Registration)
	}

	successor := w.register()
	w.wantReason(w.writeAs(second, Delete, viewer), "SYNC_FENCED")
	w.wantReason(w.writeAs(successor, Delete, viewer), "")
}

func TestSync_ARepairWritesOnlyUnmanagedShapes(t *testing.T) {
	w := newWorld(t)
	w.register()
	registration, _, err := w.open().Syncs().Register(t.Context(), Caller{}, RegisterSyncRequest{Name: "repair", Source: "list"})
	w.wantReason(err, "")
	fence := SyncFence{Name: "repair", Registration: registration, Sequence: 1}
	w.wantReason(w.writeAs(fence, Touch, "doc:a#viewer@user:ann"), "MANAGED_RELATION")
	w.wantReason(w.writeAs(fence, Touch, "doc:a#banned@user:ann"), "")
}

func TestSync_AConditionalRegistrationLosesARace(t *testing.T) {
	w := newWorld(t)
	request := RegisterSyncRequest{Name: "repair", Source: "list"}
	register := func() (token string, err error) {
		_, token, err = w.open().Syncs().Register(t.Context(), Caller{}, request)
		return token, err
	}
	token, err := register()
	w.wantReason(err, "")
	request.IfUnchangedSince = token
	w.setNode(&racingNode{w.cluster, func() {
		_, err := register()
		w.wantReason(err, "")
	}})
	_, err = register()
	w.wantReason(err, "SYNC_FENCED")
}

func TestSync_AConditionalRegistrationNoticesOneThatWasReleased(t *testing.T) {
	w := newWorld(t)
	_, token, err := w.open().Syncs().List(t.Context())
	w.wantReason(err, "")
	w.wantReason(w.writeAs(w.register(), Delete, "doc:a#viewer@user:ann"), "")
	w.wantReason(w.open().Syncs().Release(t.Context(), ann, "shop"), "")
	_, _, err = w.open().Syncs().Register(t.Context(), ann, RegisterSyncRequest{Name: "shop", Source: "main", IfUnchangedSince: token})
	w.wantReason(err, "SYNC_FENCED")
}

func TestSync_ReleaseAndResume(t *testing.T) {
	w := newWorld(t)
	fence := w.register()
	register := func(name, source string, allowNewSource bool) error {
		request := RegisterSyncRequest{Name: name, Shapes: []string{"doc#viewer@user"}, Source: source, AllowNewSource: allowNewSource}
		_, _, err := w.open().Syncs().Register(t.Context(), ann, request)
		return err
	}
	w.wantReason(register("other", "main", false), "SYNC_CONFLICT")
	w.wantReason(register("shop", "staging", false), "SYNC_SOURCE_CHANGED")
	w.wantReason(register(strings.Repeat("x", 100), "main", false), "INVALID_FIELD")
	w.wantReason(w.open().Syncs().Resume(t.Context(), ann, "shop"), "RESOURCE_NOT_FOUND/sync")
	w.wantReason(w.open().Syncs().Release(t.Context(), ann, "shops"), "RESOURCE_NOT_FOUND/sync")

	w.wantReason(w.open().Syncs().Release(t.Context(), ann, "shop"), "")
	w.wantReason(w.writeAs(fence, Touch, "doc:a#viewer@user:ann"), "SYNC_FENCED")
	w.wantReason(w.writeAs(SyncFence{}, Touch, "doc:a#viewer@user:ann"), "")
	w.wantReason(register("shop", "main", false), "SYNC_RELEASED")

	w.wantReason(register("other", "main", false), "")
	w.wantReason(w.open().Syncs().Resume(t.Context(), ann, "shop"), "SYNC_CONFLICT")
	w.wantReason(w.open().Syncs().Remove(t.Context(), ann, "other"), "")
	w.wantReason(w.open().Syncs().Resume(t.Context(), ann, "shop"), "")
	w.wantReason(w.writeAs(SyncFence{}, Delete, "doc:a#viewer@user:ann"), "MANAGED_RELATION")
	w.wantReason(register("shop", "staging", false), "SYNC_SOURCE_CHANGED")
	w.wantReason(register("shop", "main", false), "")
	w.wantReason(register("shop", "staging", true), "")
}

func TestSync_KeepsAShapeUntilItIsReleased(t *testing.T) {
	w := newWorld(t)
	w.register()
	syncs := w.open().Syncs()
	_, _, err := syncs.Register(t.Context(), ann, RegisterSyncRequest{Name: "shop", Source: "main", Shapes: []string{"doc#banned@user"}})
	w.wantReason(err, "")
	w.wantReason(w.writeAs(SyncFence{}, Touch, "doc:a#viewer@user:ann"), "MANAGED_RELATION")
	w.wantReason(syncs.ReleaseShapes(t.Context(), ann, "shop", []string{"doc#viewers@user"}), "INVALID_FIELD")
	w.wantReason(syncs.ReleaseShapes(t.Context(), ann, "shop", []string{"doc#viewer@user"}), "")
	w.wantReason(w.writeAs(SyncFence{}, Touch, "doc:a#viewer@user:ann"), "")
	w.wantReason(w.writeAs(SyncFence{}, Touch, "doc:a#banned@user:ann"), "MANAGED_RELATION")
}

func TestSync_IsLaggingUnlessItsRegistrationReports(t *testing.T) {
	w := newWorld(t)
	now := time.Now()
	w.opts.Now = func() int64 { return now.UnixNano() }
	register := func() SyncFence {
		fence := w.register()
		fence.Sequence = 0
		return fence
	}
	want := func(what string, age time.Duration, faults ...string) {
		t.Helper()
		list, _, err := w.open().Syncs().List(t.Context())
		w.wantReason(err, "")
		for _, got := range []SyncHealth{list[0].Health, w.OldestSyncs(t.Context())[0].SyncHealth} {
			if got.Age != age || got.IsLagging() != (age > time.Minute) || !slices.Equal(got.Faults, faults) {
				t.Errorf("%s: got %+v, want the age %v and the faults %q", what, got, age, faults)
			}
		}
	}
	old := register()
	now = now.Add(2 * time.Minute)
	fence := register()
	want("after two registrations", 2*time.Minute, "no follower has reported for 2m0s", "no follower has reported yet")
	w.wantReason(w.open().Syncs().Report(t.Context(), ann, old, now, nil), "SYNC_FENCED")
	w.wantReason(w.open().Syncs().Report(t.Context(), ann, fence, now.Add(time.Hour), nil), "")
	want("after a report from the future", 0)
	now = now.Add(61 * time.Second)
	w.wantReason(w.open().Syncs().Report(t.Context(), ann, fence, time.Time{}, []string{"a query fails"}), "")
	want("after a report without a time", 61*time.Second, "a query fails")
	w.wantReason(w.open().Syncs().Report(t.Context(), ann, fence, now.Add(-time.Second), nil), "")
	want("after a complete round", time.Second)
	if got := w.OldestSyncs(WithPrivileges(t.Context(), &Privileges{Tenants: []string{"other"}})); len(got) > 0 {
		t.Errorf("got %v for the key of another tenant, want nothing", got)
	}
}

func TestSync_WithoutShapesOnlyRecordsItsSource(t *testing.T) {
	w := newWorld(t)
	record := func(source string) error {
		_, _, err := w.open().Syncs().Register(t.Context(), ann, RegisterSyncRequest{Name: "shop", Source: source})
		return err
	}
	w.wantReason(record(""), "MISSING_FIELD")
	w.wantReason(record("staging"), "")
	w.wantReason(record("main"), "SYNC_SOURCE_CHANGED")
	w.wantReason(w.writeAs(SyncFence{}, Touch, "doc:a#viewer@user:ann"), "")

	w.wantReason(w.open().Syncs().Remove(t.Context(), ann, "shop"), "")
	fence := w.register()
	w.wantReason(record("main"), "SYNC_CONFLICT")
	w.wantReason(w.writeAs(fence, Delete, "doc:a#viewer@user:ann"), "")
}

func TestSync_RegistersAndDeletesInAFullTenant(t *testing.T) {
	w := newWorld(t)
	w.setQuota(DefaultTenant, 256<<10)
	w.fillToQuota("viewer")
	w.setQuota(DefaultTenant, 128<<10)
	registration, _, err := w.open().Syncs().Register(t.Context(), ann, RegisterSyncRequest{Name: "shop", Shapes: []string{"doc#viewer@user", "doc#banned@user"}})
	w.wantReason(err, "")
	fence := SyncFence{Name: "shop", Registration: registration, Sequence: 1}
	w.wantReason(w.writeAs(fence, Touch, "doc:a#viewer@user:ann"), "TENANT_QUOTA_EXCEEDED")
	w.wantReason(w.writeAs(fence, Delete, "doc:a#banned@user:ann"), "")
}

func TestSync_ImportsAndFirstLoadsRespectIt(t *testing.T) {
	w := newWorld(t)
	viewers := []tuple.Tuple{updates(t, Touch, "doc:a#viewer@user:ann")[0].Tuple}
	w.register()
	i, err := w.Import(t.Context(), ann, w.name, ImportRequest{})
	if err != nil {
		t.Fatal(err)
	}
	w.wantReason(i.Add(t.Context(), 1, viewers), "MANAGED_RELATION")

	_, err = w.CreateTenant(t.Context(), ann, "new")
	w.wantReason(err, "")
	_, _, err = w.in("new").open().Syncs().Register(t.Context(), ann, RegisterSyncRequest{Name: "shop", Shapes: []string{"doc#viewer@user"}})
	w.wantReason(err, "")
	_, err = w.in("new").open().Load(t.Context(), ann, docs, Constraints{}, viewers)
	w.wantReason(err, "MANAGED_RELATION")
}

func TestSync_OnlyOneOfTwoRacingSyncsGetsAShape(t *testing.T) {
	w := newWorld(t)
	w.setNode(&racingNode{w.cluster, func() { w.register() }})
	_, _, err := w.open().Syncs().Register(t.Context(), ann, RegisterSyncRequest{Name: "other", Shapes: []string{"doc#viewer@user"}})
	w.wantReason(err, "SYNC_CONFLICT")
}

func TestManagers_FindsExactlyTheManagedShapes(t *testing.T) {
	m := syncTable{
		"a":   {Shapes: []string{"doc#view@user", "doc#viewer@user:*", "zone#owner@user"}},
		"b":   {Shapes: []string{"doc#viewer@group#member", "doc#viewer@users"}},
		"old": {Shapes: []string{"doc#banned@user"}, IsReleased: true},
	}.managers()
	for _, c := range []struct {
		op          Op
		tuple, want string
	}{
		{Touch, "doc:1#view@user:u", "a"}, {Touch, "doc:1#viewer@user:*", "a"}, {Delete, "zone:1#owner@user:u", "a"},
		{Touch, "doc:1#viewer@group:g#member", "b"}, {Touch, "doc:1#viewer@users:u", "b"}, {Replace, "doc:1#viewer@bot:b", "b"},
		{Touch, "doc:1#viewer@user:u", ""}, {Touch, "doc:1#viewer@group:g", ""}, {Touch, "doc:1#banned@user:u", ""},
		{Touch, "area:1#owner@user:u", ""}, {Touch, "zone:1#owner@users:u", ""}, {Replace, "doc:1#vie@user:u", ""},
	} {
		if _, got := m.of(&updates(t, c.op, c.tuple)[0]); got != c.want {
			t.Errorf("%v %s: got the sync %q, want %q", c.op, c.tuple, got, c.want)
		}
	}
}

// Otherwise a tenant could make each of its small writes cost milliseconds.
func TestSync_ManyShapesDoNotSlowDownAWrite(t *testing.T) {
	w := newWorld(t)
	request := RegisterSyncRequest{Name: "shop"}
	for i := range maxSyncShapes {
		request.Shapes = append(request.Shapes, fmt.Sprintf("doc#r%d@user", i))
	}
	_, _, err := w.open().Syncs().Register(t.Context(), ann, request)
	w.wantReason(err, "")
	v, err := w.open().latestView()
	if err != nil {
		t.Fatal(err)
	}
	c := store.Command{Updates: updates(t, Touch, "doc:a#viewer@user:ann")}
	if got := testing.AllocsPerRun(100, func() { w.wantReason(requireWriter(v, &c, ""), "") }); got > 100 {
		t.Errorf("comparing one update with the syncs allocates %v times, want at most 100", got)
	}
}

func TestSync_IsLaggingInARestoredTenant(t *testing.T) {
	w := newWorld(t)
	shapes := []string{"doc#viewer@user"}
	shop := Sync{Name: "shop", Shapes: shapes, Source: "main", Health: SyncHealth{Age: time.Hour}}
	begin := func(syncs ...Sync) error {
		return w.BeginRestore(t.Context(), ann, RestoreRequest{Tenant: "copy", Source: "backup", Syncs: syncs})
	}
	w.wantReason(begin(shop, shop), "INVALID_FIELD")
	w.wantReason(begin(shop, Sync{Name: "two words"}), "INVALID_FIELD")
	w.wantReason(begin(shop, Sync{Name: "second", Shapes: shapes}), "SYNC_CONFLICT")
	w.wantReason(begin(shop, Sync{Name: "older", Shapes: shapes, IsReleased: true}), "")
	_, err := w.FinishRestore(t.Context(), ann, RestoreEnd{Tenant: "copy", Source: "backup"})
	w.wantReason(err, "")
	if got := w.OldestSyncs(t.Context()); len(got) != 2 || got[0].Tenant != "copy" || got[0].Name != "shop" || !got[0].IsLagging() {
		t.Errorf("got %+v, want two syncs of the tenant copy, of which shop is late", got)
	}
}
