package authz

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// These are two models of one OpenFGA store. Only the first allows editors and wildcards, and their caveats
// differ.
const (
	firstModel = `
definition user {}
caveat near(distance int, most int) { distance <= most }
definition doc {
	relation editor: user
	relation viewer: user | user:* | user with near
	permission view = viewer + editor
}`
	secondModel = `
definition user {}
caveat near(distance int, most int) { distance > most }
definition doc {
	relation viewer: user | user with near
	permission view = viewer
}`
)

// An openFGAWorld is a world with an OpenFGA store, and with a clock that only the test advances.
type openFGAWorld struct {
	*world
	id    string
	clock *atomic.Int64
}

func newOpenFGAWorld(t testing.TB) *openFGAWorld {
	clock := new(atomic.Int64)
	clock.Store(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano())
	w := newWorldOf(t, cluster.Config{Now: clock.Load})
	return &openFGAWorld{w, harness.Must(w.OpenFGAStores().Create(t.Context(), ann, "shop")).ID, clock}
}

// store returns the world's OpenFGA store for the caller of ctx.
func (w *openFGAWorld) store(ctx context.Context) *OpenFGAStore {
	return new(harness.Must(w.OpenFGAStores().Open(ctx, w.id)))
}

func modelOf(text string) Model { return Model{Original: []byte("original of " + text), Schema: text} }

func (w *openFGAWorld) model(text string) string {
	w.t.Helper()
	return harness.Must(w.store(w.t.Context()).WriteModel(w.t.Context(), ann, modelOf(text)))
}

// change writes the tuples in texts, and deletes those that begin with "-". It returns "ok", or the reason
// and the field of the error.
func (w *openFGAWorld) change(r OpenFGAWriteRequest, texts ...string) string {
	w.t.Helper()
	for _, text := range texts {
		text, isDelete := strings.CutPrefix(text, "-")
		if t := harness.Must(tuple.ParseTuple(text)); isDelete {
			r.Deletes = append(r.Deletes, t.Key())
		} else {
			r.Writes = append(r.Writes, t)
		}
	}
	_, err := w.store(w.t.Context()).Write(w.t.Context(), ann, r)
	return outcomeOf(w.t, err)
}

func outcomeOf(t testing.TB, err error) string {
	t.Helper()
	var e *Error
	if !errors.As(err, &e) {
		harness.Must(0, err)
		return "ok"
	}
	return strings.TrimSpace(reasonOf(t, err) + " " + e.Field)
}

func (w *openFGAWorld) put(texts ...string) {
	w.t.Helper()
	w.want("write", "ok", w.change(OpenFGAWriteRequest{}, texts...))
}

func (w *openFGAWorld) want(what string, want, got any) {
	w.t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		w.t.Errorf("%s: %s", what, diff)
	}
}

func (w *openFGAWorld) decideBy(model, object, subject, context string, contextual ...string) string {
	w.t.Helper()
	q := newCheckRequest(object, "view", subject).Query
	q.Context, _ = tuple.DecodeContext([]byte(context))
	var tuples []tuple.Tuple
	for _, u := range updates(w.t, Touch, contextual...) {
		tuples = append(tuples, u.Tuple)
	}
	a, err := w.Check(w.t.Context(), w.id, CheckRequest{Model: ModelSelector{ID: model, RequireOpenFGAStore: true}, Query: q, Contextual: tuples})
	if err != nil {
		return reasonOf(w.t, err)
	}
	return a.Decision.String()
}

func TestOpenFGAStores_AreListedByNameAndPrivileges(t *testing.T) {
	w, ctx := newOpenFGAWorld(t), t.Context()
	all := []string{w.id}
	for i := range 12 {
		all = append(all, harness.Must(w.OpenFGAStores().Create(ctx, ann, fmt.Sprint("name ", i/10))).ID)
	}
	// This tenant's name is a ULID, but the tenant is not an OpenFGA store.
	const plain = "01ARZ3NDEKTSV4RRFFQ69G5FAV"
	harness.Must(w.CreateTenant(ctx, ann, plain))
	list := func(ctx context.Context, name string, limit int) (ids []string) {
		for from := ""; ; {
			stores, next, err := w.OpenFGAStores().List(ctx, name, from, limit)
			if err != nil || len(stores) > limit {
				t.Fatal(stores, err)
			}
			for _, st := range stores {
				ids = append(ids, st.ID)
			}
			from = next
			if next == "" {
				return ids
			}
		}
	}
	limited := WithPrivileges(ctx, &Privileges{Scopes: AllScopes, Tenants: []string{all[3], "0*x"}})
	w.want("all", all, list(ctx, "", 5))
	w.want("by name", all[11:], list(ctx, "name 1", 1))
	w.want("of a limited caller", all[3:4], list(limited, "", 1))
	_, next, _ := w.OpenFGAStores().List(ctx, "", "", 1)
	_, _, err := w.OpenFGAStores().List(ctx, "shop", next, 1)
	w.want("token of another request", "INVALID_CURSOR cursor", outcomeOf(t, err))

	_, err = w.OpenFGAStores().Create(limited, ann, "mine")
	w.want("create", "TENANT_OUT_OF_SCOPE", outcomeOf(t, err))
	w.want("delete another's store", "TENANT_NOT_FOUND tenant", outcomeOf(t, w.OpenFGAStores().Delete(limited, ann, w.id)))
	w.want("delete a tenant", "TENANT_NOT_FOUND tenant", outcomeOf(t, w.OpenFGAStores().Delete(ctx, ann, plain)))
	_, err = w.store(limited).Write(limited, ann, OpenFGAWriteRequest{})
	w.want("write to another's store", "TENANT_NOT_FOUND tenant", outcomeOf(t, err))
	w.want("store", OpenFGAStoreInfo{w.id, "shop", time.Unix(0, w.clock.Load()).UTC()}, harness.Must(w.store(ctx).Describe(ctx)))
	tenants, _, _ := w.Tenants(ctx, "", 2)
	w.want("names", []string{"", "shop"}, []string{tenants[0].OpenFGAStoreName, tenants[1].OpenFGAStoreName})
	w.want("delete", "ok", outcomeOf(t, w.OpenFGAStores().Delete(ctx, ann, w.id)))
	w.want("rest", all[1:], list(ctx, "", 100))
}

func TestWriteModel_IDsGrowAndContentIsStoredOnce(t *testing.T) {
	w, ctx := newOpenFGAWorld(t), t.Context()
	w.want("no model", "SCHEMA_NOT_FOUND/model", w.decideBy("", "doc:a", "user:ann", ""))

	future := modelOf(secondModel)
	// The model comes from a server whose clock is ahead.
	future.ID = "0AAAAAAAAAZZZZZZZZZZZZZZZZ"
	importFuture := func() string {
		_, err := w.OpenFGAStores().Import(ctx, ann, OpenFGAImportRequest{Tenant: w.id, Model: &future})
		return outcomeOf(t, err)
	}
	w.want("import", "ok", importFuture())

	large := Model{Original: make([]byte, 256<<10), Schema: firstModel + "\n//" + strings.Repeat("x", 50_000)}
	harness.Must(w.store(ctx).WriteModel(ctx, ann, large))
	before := w.cluster.Store().OwnerSize(w.id, work.Tenant(w.id))

	// This handle does not retry writes, so no request IDs add to the tenant's size.
	st := &OpenFGAStore{*w.in(w.id).open()}
	ids := make([]string, 20)
	var wg sync.WaitGroup
	for i := range ids {
		wg.Go(func() {
			var err error
			if ids[i], err = st.WriteModel(ctx, ann, large); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if grown := w.cluster.Store().OwnerSize(w.id, work.Tenant(w.id)) - before; grown > 20_000 {
		t.Errorf("20 equal models take %d bytes", grown)
	}

	var listed []string
	pages := 0
	for from := ""; pages == 0 || from != ""; pages++ {
		models, next, err := w.store(ctx).Models(ctx, from, 100)
		from = next
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range models {
			listed = append(listed, m.ID)
		}
	}

	slices.Sort(ids)
	slices.Reverse(listed)
	w.want("pages of 3 MiB", 2, pages)
	w.want("order of commits", ids, listed[2:])
	w.want("ascending", true, slices.IsSorted(listed))
	w.want("oldest", future, harness.Must(w.store(ctx).Model(ctx, listed[0])))

	future.Original = []byte("other")
	w.want("other content", "INVALID_STATE/model_conflict model.id", importFuture())
}

func TestWriteModel_HasLimits(t *testing.T) {
	w, ctx := newOpenFGAWorld(t), t.Context()
	id := w.model(firstModel)
	write := func(m Model) string {
		_, err := w.store(ctx).WriteModel(ctx, ann, m)
		return outcomeOf(t, err)
	}
	assert := func(model string, n int) string {
		return outcomeOf(t, w.store(ctx).WriteAssertions(ctx, ann, model, make([]byte, n)))
	}
	w.want("invalid", "INVALID_SCHEMA schema", write(modelOf("definition doc { relation a: nobody }")))
	w.want("too large", "REQUEST_TOO_LARGE/model_size model", write(Model{Original: make([]byte, MaxModelBytes+1), Schema: firstModel}))
	w.want("assertions of no model", "RESOURCE_NOT_FOUND/model model", assert(w.id, 1))
	w.want("assertions", "ok", assert(id, 6000))
	w.want("assertions again", "ok", assert(id, 7000))
	w.want("read", 7000, len(harness.Must(w.store(ctx).Assertions(ctx, id))))
	w.want("no assertions", "ok", assert(id, 0))
	w.setQuota(w.id, 200<<10)
	w.want("full", "TENANT_QUOTA_EXCEEDED tenant", write(Model{Original: make([]byte, MaxModelBytes), Schema: firstModel}))
}

// Even if the cache keeps every result, checks that differ only in their model, context or contextual caveat
// must not get each other's results.
func TestModelSelector_ModelsAndContextsShareNoCachedResults(t *testing.T) {
	w := newOpenFGAWorld(t)
	checker := harness.Must(check.New(check.Options{Eager: true}))
	defer checker.Close()
	w.Service = New(w.cluster, checker, Options{})
	first := w.model(firstModel)
	w.put("doc:a#editor@user:ann", "doc:b#viewer@user:*", `doc:c#viewer@user:ann[near:{"most":5}]`)
	second := w.model(secondModel)
	for range 3 {
		for model, want := range map[string]string{
			first:  "allowed allowed allowed denied conditional allowed denied denied",
			second: "denied denied denied allowed conditional denied allowed denied",
			"":     "denied denied denied allowed conditional denied allowed denied",
		} {
			w.want("model "+model, want, strings.Join([]string{
				w.decideBy(model, "doc:a", "user:ann", ""),
				w.decideBy(model, "doc:b", "user:ann", ""),
				w.decideBy(model, "doc:c", "user:ann", `{"distance":1}`),
				w.decideBy(model, "doc:c", "user:ann", `{"distance":9}`),
				w.decideBy(model, "doc:c", "user:ann", ""),
				w.decideBy(model, "doc:c", "user:bob", `{"distance":5}`, `doc:c#viewer@user:bob[near:{"most":9}]`),
				w.decideBy(model, "doc:c", "user:bob", `{"distance":5}`, `doc:c#viewer@user:bob[near:{"most":1}]`),
				w.decideBy(model, "doc:c", "user:bob", `{"distance":5}`),
			}, " "))
			checker.Wait()
		}
	}
	if checker.Stats().Hits == 0 {
		t.Error("the cache has answered nothing")
	}
	w.want("unknown", "RESOURCE_NOT_FOUND/model", w.decideBy(w.id, "doc:a", "user:ann", ""))
}

// The stored value of "most" does not fit the first two models, so the tuple is invisible to them. If
// only "distance" were checked, they would allow it.
func TestModelSelector_ContextsThatDoNotFitAreInvisible(t *testing.T) {
	w := newOpenFGAWorld(t)
	model := func(params string) string {
		return w.model("use openfga\ndefinition user {}\ndefinition doc { relation view: user with near }\ncaveat near(" + params + ") { distance < 5 }")
	}
	fitting := model("distance int, most int")
	w.put(`doc:a#view@user:ann[near:{"distance":1,"most":9}]`)
	for id, want := range map[string]string{model("distance int"): "denied", model("distance int, most bool"): "denied", fitting: "allowed"} {
		w.want("check", want, w.decideBy(id, "doc:a", "user:ann", `{"most":true}`))
		list := harness.Must(w.ListSubjects(t.Context(), w.id, ListSubjectsRequest{
			Model: ModelSelector{ID: id}, Object: tuple.Object{Type: "doc", ID: "a"}, Permission: "view", Type: "user",
		}))
		listed := "denied"
		err := list.Each(t.Context(), func(Listed) bool {
			listed = "allowed"
			return true
		})
		w.want("list", want+" ok", listed+" "+outcomeOf(t, err))
	}
}

func TestWriteOpenFGAStore_DecidesAboutDuplicatesAndModels(t *testing.T) {
	w := newOpenFGAWorld(t)
	const a, near = "doc:a#viewer@user:ann", `doc:a#viewer@user:ann[near:{"most":5}]`
	plain, lenient := OpenFGAWriteRequest{}, OpenFGAWriteRequest{IgnoreExisting: true, IgnoreMissing: true}
	w.want("no model", "SCHEMA_NOT_FOUND/model", w.change(plain, a))
	w.want("deletion without a model", "ok", w.change(lenient, "-"+a))
	first := w.model(firstModel)
	w.model(secondModel)
	w.put(near)
	w.want("exists", "TUPLE_ALREADY_EXISTS writes[1]", w.change(plain, "doc:b#viewer@user:ann", near))
	w.want("nothing of it was written", "TUPLE_NOT_FOUND deletes[1]", w.change(plain, "-"+a, "-doc:b#viewer@user:ann"))
	w.want("identical", "ok", w.change(lenient, near))
	w.want("another condition", "TUPLE_CONDITION_MISMATCH writes[0]", w.change(lenient, "-doc:b#viewer@user:ann", a))
	w.want("twice", "DUPLICATE_UPDATE writes[0]", w.change(lenient, "-"+a, a))
	w.want("newest model", "SCHEMA_VIOLATION writes[0].relation", w.change(plain, "doc:a#editor@user:ann"))
	w.want("older model", "ok", w.change(OpenFGAWriteRequest{Model: first}, "doc:a#editor@user:ann"))
	w.want("unknown model", "RESOURCE_NOT_FOUND/model model", w.change(OpenFGAWriteRequest{Model: w.id}, "-"+a))
	w.want("deletion that no model allows", "ok", w.change(plain, "-doc:a#editor@user:ann"))

	var wg sync.WaitGroup
	var created atomic.Int32
	for range 8 {
		wg.Go(func() {
			if w.change(plain, "doc:race#viewer@user:ann") == "ok" {
				created.Add(1)
			}
		})
	}
	wg.Wait()
	w.want("concurrent creations", int32(1), created.Load())
}

func TestOpenFGAStore_OtherAPIsUseTheNewestModel(t *testing.T) {
	w, ctx := newOpenFGAWorld(t), t.Context()
	_, _, err := w.in(w.id).openFor(ctx).Schemas().Write(ctx, ann, WriteSchemaRequest{Source: firstModel})
	w.want("schema", "INVALID_STATE/openfga_store tenant", outcomeOf(t, err))
	w.model(firstModel)
	w.put("doc:a#editor@user:ann", "doc:b#editor@user:ann", "doc:c#editor@user:ann")
	w.model(secondModel)
	read, _ := w.in(w.id).openFor(ctx).Schemas().Read(ctx, Consistency{})
	w.want("newest text", secondModel, read.Source)
	r := newCheckRequest("doc:a", "view", "user:ann")
	w.want("check", "denied", w.in(w.id).decide(r))
	_, err = w.in(w.id).openFor(ctx).Write(ctx, ann, WriteRequest{Updates: updates(t, Touch, "doc:d#owner@user:ann")})
	w.want("write", "SCHEMA_VIOLATION updates[0].tuple.relation", outcomeOf(t, err))
	deletion := updates(t, Delete, "doc:a#editor@user:ann")
	harness.Must(w.in(w.id).openFor(ctx).OrderUpdates(ctx, OrderRequest{Updates: deletion}))
	harness.Must(w.in(w.id).openFor(ctx).Write(ctx, ann, WriteRequest{Updates: deletion}))
	var done Deletion
	request := DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc", Relation: "editor"}, AllowBroadFilter: true}
	w.want("delete by filter", "ok", outcomeOf(t, w.in(w.id).open().DeleteMatching(ctx, ann, request, func(d Deletion) error { done = d; return nil })))
	w.want("deleted", uint64(2), done.Deleted)
}

// forget moves the horizon to the newest revision.
func (w *openFGAWorld) forget() {
	w.t.Helper()
	harness.Must(w.own.propose(w.t.Context(), store.Command{Kind: store.KindHorizon, Horizon: w.cluster.Store().Revision()}))
}

// The largest model takes three commands, and is invisible until the last one. Only one such model fits into
// a page.
func TestWriteModel_AcceptsTheLargestModel(t *testing.T) {
	w, ctx := newOpenFGAWorld(t), t.Context()
	for _, fill := range []string{"a", "b"} {
		m := Model{Original: []byte(strings.Repeat(fill, MaxModelBytes)), Schema: firstModel + "\n//"}
		m.Schema += strings.Repeat(fill, schema.MaxSourceLen-len(m.Schema))
		before := NewestModelAt(harness.Must(w.in(w.id).open().latestView()))
		m.ID = harness.Must(w.store(ctx).WriteModel(ctx, ann, m))
		previous := harness.Must(w.cluster.Store().View(w.id, w.cluster.Store().Revision()-1))
		w.want("newest model before the last command", before, NewestModelAt(previous))
		page, _, err := w.store(ctx).Models(ctx, "", 100)
		if err != nil || len(page) != 1 || page[0].ID != m.ID || page[0].Schema != m.Schema || string(page[0].Original) != string(m.Original) {
			t.Fatalf("got %d models and the error %v, want only the model that was written", len(page), err)
		}
	}
	w.put("doc:a#editor@user:ann")
}

// A fullNode rejects all commands, like a cluster whose memory or disks are full.
type fullNode struct{ Node }

func (fullNode) Propose(context.Context, store.Command) (store.Outcome, error) {
	return store.Outcome{}, errors.New("the cluster is full")
}

// A node makes these calls on every start, so they must not fail in a full cluster that can still serve
// checks.
func TestLoadOpenFGAStore_NeedsNoWriteIfTheStoreExists(t *testing.T) {
	w, ctx := newOpenFGAWorld(t), t.Context()
	w.model(firstModel)
	s := New(fullNode{w.cluster}, w.checker, Options{})
	_, err := s.OpenFGAStores().CreateWithID(ctx, ann, w.id, "shop")
	w.want("creation", "TENANT_ALREADY_EXISTS", strings.Fields(outcomeOf(t, err))[0])
	loaded, err := s.OpenFGAStores().Load(ctx, ann, w.id, "shop", Model{Original: []byte("original"), Schema: secondModel}, nil)
	if loaded || err != nil {
		t.Errorf("got %v and the error %v, want false and no error", loaded, err)
	}
}

func TestWatch_RejectsAnUnknownTypeInAnOpenFGAStore(t *testing.T) {
	w := newOpenFGAWorld(t)
	w.model("definition doc {}")
	harness.Must(w.Watch(t.Context(), w.id, WatchRequest{Types: []string{"doc"}, RequireKnownNames: true}))
	_, err := w.Watch(t.Context(), w.id, WatchRequest{Types: []string{"dok"}, RequireKnownNames: true})
	if err == nil || strings.Contains(err.Error(), "filter") {
		t.Errorf("got %v, want an error about object_types", err)
	}
}
