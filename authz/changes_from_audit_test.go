package authz

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// drain describes each revision that a watch delivers up to the newest one, and then the reason of its error, if any.
func drain(t *testing.T, w *Watch) (lines []string) {
	t.Helper()
	for w.deliveredRevision < w.tenant.log.Store().Revision() {
		r, err := w.Next(t.Context(), 0)
		if err != nil {
			return append(lines, reasonOf(t, err))
		}
		var words []string
		for _, c := range r.Tuples {
			words = append(words, map[bool]string{false: "+", true: "-"}[c.Deleted]+c.Tuple.String())
		}
		slices.Sort(words)
		if r.Schema {
			words = append(words, "schema")
		}
		if len(words) > 0 {
			lines = append(lines, strings.Join(append(words, r.Metadata), " "))
		}
	}
	return lines
}

// writeRandomly makes random changes to few tuples. It submits several commands at a time, so that they often share
// a revision. It returns the revisions of the commands.
func (w *openFGAWorld) writeRandomly(seed uint64) (revisions []uint64) {
	w.t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	for round := range 12 {
		w.pass(700 * time.Millisecond)
		var all []commitlog.Pending
		for range 6 {
			c := store.Command{Kind: store.KindWrite, Tenant: []string{w.id, w.id, DefaultTenant}[r.IntN(3)]}
			for _, id := range r.Perm(6)[:1+r.IntN(4)] {
				traits := []string{"", `[near:{"most":1}]`, `[near:{"most":"\"#é]"}]`, "[expiration:2031-01-01T00:00:00.000000001Z]"}[r.IntN(4)]
				op := []Op{Touch, Touch, Delete}[r.IntN(3)]
				if op == Delete {
					traits = ""
				}
				c.Updates = append(c.Updates, updates(w.t, op, fmt.Sprintf("doc:%d#viewer@user:ann%s", id, traits))...)
			}
			if r.IntN(8) == 0 {
				c.Records = []store.RecordUpdate{{Key: store.MetadataRecord, Value: fmt.Appendf(nil, `{"round":%d}`, round)}}
			}
			all = append(all, harness.Must(w.cluster.Submit(w.t.Context(), c)))
		}
		for _, p := range all {
			out := harness.Must(p.Wait(w.t.Context()))
			harness.Must(0, out.Err())
			revisions = append(revisions, out.Revision)
		}
		if round == 5 {
			w.model(secondModel)
		}
	}
	return revisions
}

func TestOldChanges_EqualThoseOfTheHistory(t *testing.T) {
	w := newOpenFGAWorld(t)
	w.model(firstModel)
	from := w.own.tokenAt(w.incarnationOf(w.id), w.cluster.Store().Revision())
	start := w.pass(time.Second)
	revisions := w.writeRandomly(1)
	readAll := func() map[string][]string {
		all := map[string][]string{}
		all["watch"] = drain(t, w.in(w.id).watch(WatchRequest{StartToken: from}))
		all["filtered watch"] = drain(t, w.in(w.id).watch(WatchRequest{StartToken: from, AnyOf: []tuple.Filter{{Type: "doc", ID: "1"}}}))
		all["differences"] = harness.Must(w.world.in(w.id).changes(t.Context(), ChangesRequest{StartToken: from}))
		slices.Sort(all["differences"])
		for _, offset := range []time.Duration{-time.Hour, 1500 * time.Millisecond, 5 * time.Second} {
			all[offset.String()], _ = w.changes(OpenFGAChangesRequest{Start: start.Add(offset), Limit: 7})
		}
		return all
	}
	want := readAll()

	// Keep a token for each position, also within revisions.
	var tokens []string
	for r := (OpenFGAChangesRequest{Start: start, Limit: 1}); len(tokens) < len(want["-1h0m0s"]); tokens = append(tokens, r.Token) {
		_, next, err := w.store(t.Context()).ReadChanges(t.Context(), r)
		r.Token = harness.Must(next, err)
	}
	for _, horizon := range []uint64{revisions[0], revisions[30], w.cluster.Store().Revision()} {
		harness.Must(w.own.propose(t.Context(), store.Command{Kind: store.KindHorizon, Horizon: horizon}))
		if diff := cmp.Diff(want, readAll()); diff != "" {
			t.Errorf("horizon %d (-history +trail): %s", horizon, diff)
		}
	}
	for i, token := range tokens {
		got, _ := w.changes(OpenFGAChangesRequest{Token: token, Limit: 100})
		w.want(fmt.Sprint("after change ", i), strings.Join(want["-1h0m0s"][i+1:], "\n"), strings.Join(got, "\n"))
	}
}

func TestOldChanges_NetEffectOfOneRevision(t *testing.T) {
	var old oldRevision
	old.live = map[tuple.Key]int{}
	const same, brief, changed = "doc:same#viewer@user:ann", "doc:brief#viewer@user:ann", "doc:changed#viewer@user:ann"
	for _, r := range []audit.Record{
		{Deleted: []string{same, changed}, Written: []string{brief, changed + "[first]"}},
		{Deleted: []string{brief, changed + "[first]"}, Written: []string{same, changed + "[second]"}},
	} {
		harness.Must(0, old.add(&r))
	}
	got := old.differences()
	if len(got) != 1 || got[0].Before.String() != changed || got[0].After.String() != changed+"[second]" {
		t.Errorf("got %v, want only the change of %s", got, changed)
	}
}

func TestWatch_StopsAtMetadataThatTheTrailHasCut(t *testing.T) {
	w := newWorld(t)
	from := w.currentToken()
	w.touch("doc:a#viewer@user:ann")
	long := WriteRequest{Updates: updates(t, Touch, "doc:b#viewer@user:ann"), Metadata: `{"note":"` + strings.Repeat("x", 5000) + `"}`}
	harness.Must(w.open().Write(t.Context(), ann, long))
	w.forgetHistory(w.touch("group:g#member@user:ann"))
	if diff := cmp.Diff([]string{"+doc:a#viewer@user:ann ", "CONSISTENCY_TOKEN_EXPIRED"}, drain(t, w.watch(WatchRequest{StartToken: from}))); diff != "" {
		t.Errorf("all types: %s", diff)
	}
	if diff := cmp.Diff([]string{"+group:g#member@user:ann "}, drain(t, w.watch(WatchRequest{StartToken: from, Types: []string{"group"}}))); diff != "" {
		t.Errorf("another type: %s", diff)
	}
	if got, err := w.changes(t.Context(), ChangesRequest{StartToken: from}); err != nil || len(got) != 3 {
		t.Errorf("ReadChanges, which has no metadata: got %q and %v, want 3 changes", got, err)
	}
}

func TestOldChanges_NeverComeFromAnotherTenantOfTheSameName(t *testing.T) {
	w := newOpenFGAWorld(t)
	w.model(firstModel)
	start := w.pass(time.Second)
	watch := w.in(w.id).watch(WatchRequest{})
	w.put("doc:first#viewer@user:ann")
	_, token := w.changes(OpenFGAChangesRequest{Start: start, Limit: 10})
	harness.Must(0, w.DeleteTenant(t.Context(), ann, w.id))
	record := harness.Must((&OpenFGAStoreInfo{ID: w.id, Name: "again", Created: start}).record())
	harness.Must(w.own.propose(t.Context(), store.Command{Kind: store.KindCreateTenant, Tenant: w.id, Records: []store.RecordUpdate{record}}))
	w.model(firstModel)
	w.put("doc:second#viewer@user:ann")
	w.forget()
	w.want("watch", []string{"TENANT_NOT_FOUND"}, drain(t, watch))
	got, _ := w.changes(OpenFGAChangesRequest{Token: token, Limit: 10})
	w.want("token", []string{"TENANT_MISMATCH cursor"}, got)
	got, _ = w.changes(OpenFGAChangesRequest{Start: start, Limit: 10})
	w.want("start time", []string{"00:00:01 doc:second#viewer@user:ann"}, got)
}

func TestReadOpenFGAStoreChanges_RejectsAStartBeforeARestore(t *testing.T) {
	w := newOpenFGAWorld(t)
	start := w.pass(time.Second)
	w.restoreStore(firstModel, "doc:copied#viewer@user:ann")
	w.pass(time.Second)
	w.put("doc:later#viewer@user:ann")
	w.forget()
	got, _ := w.changes(OpenFGAChangesRequest{Start: start, Limit: 10})
	w.want("before", []string{"HISTORY_EXPIRED/start_time start_time"}, got)
	got, _ = w.changes(OpenFGAChangesRequest{Start: start.Add(time.Second), Limit: 10})
	w.want("after", []string{"00:00:02 doc:later#viewer@user:ann"}, got)
}

// restoreStore replaces w's store by a restored one with a model and tuples.
func (w *openFGAWorld) restoreStore(model string, texts ...string) {
	ctx := w.t.Context()
	harness.Must(0, w.DeleteTenant(ctx, ann, w.id))
	harness.Must(0, w.BeginRestore(ctx, ann, RestoreRequest{
		Tenant: w.id, Source: "copy", OpenFGAStore: &OpenFGAStoreInfo{ID: w.id, Name: "copy", Created: w.pass(0)},
	}))
	r := OpenFGAImportRequest{Tenant: w.id, Restoring: true, Model: &Model{ID: w.id, Original: []byte("original"), Schema: model}}
	for _, u := range updates(w.t, Touch, texts...) {
		r.Writes = append(r.Writes, u.Tuple)
	}
	harness.Must(w.OpenFGAStores().Import(ctx, ann, r))
	harness.Must(w.FinishRestore(ctx, ann, RestoreEnd{Tenant: w.id, Source: "copy", Tuples: int64(len(texts))}))
}

// A search of the trail must make progress in every call, even if it has no time and finds nothing.
func TestReadOpenFGAStoreChanges_ALongSearchContinues(t *testing.T) {
	defer func(d time.Duration) { maxPageTime = d }(maxPageTime)
	maxPageTime = 0
	w := newOpenFGAWorld(t)
	w.model(firstModel + "definition folder { relation viewer: user }")
	start := w.pass(time.Second)
	var many []string
	for i := range 2000 {
		many = append(many, fmt.Sprintf("doc:%d#viewer@user:ann", i))
	}
	w.put(many...)
	w.put("folder:f#viewer@user:ann")
	w.forget()
	first, next, err := w.store(t.Context()).ReadChanges(t.Context(), OpenFGAChangesRequest{Type: "folder", Start: start, Limit: 10})
	if err != nil || len(first) > 0 {
		t.Fatalf("got %v and %v, want an empty page", first, err)
	}
	got, _ := w.changes(OpenFGAChangesRequest{Type: "folder", Token: next, Limit: 10})
	w.want("the following pages", []string{"00:00:01 folder:f#viewer@user:ann"}, got)
}

func TestWatch_OldChangesAreChargedAndReadInBatches(t *testing.T) {
	w := newWorld(t)
	from := w.currentToken()
	for round := range 4 {
		var texts []string
		for i := range 2000 {
			texts = append(texts, fmt.Sprintf("doc:%d-%d#viewer@user:ann", round, i))
		}
		w.touch(texts...)
	}
	w.forgetHistory(w.currentToken())
	ctx := w.stream(t.Context())
	watch := harness.Must(w.Watch(ctx, w.name, WatchRequest{StartToken: from}))
	before := w.scheduler.Load().Charged
	r := harness.Must(watch.Next(ctx, time.Minute))
	if len(r.Tuples) != 2000 || len(watch.ready) > 0 || watch.permit.releaseFunc == nil {
		t.Errorf("got %d changes and %d buffered revisions, want 2000, none, and a place for large watches", len(r.Tuples), len(watch.ready))
	}
	if after := w.scheduler.Load().Charged; after <= before {
		t.Errorf("got the charge %v, want more than %v", after, before)
	}
	harness.Eventually(t, "no slot is held", func() bool { return w.scheduler.Load().Running == 0 })
}
