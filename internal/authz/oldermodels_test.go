package authz

import (
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

const banningModel = `
definition user {}
caveat near(distance int, most int) { distance <= most }
definition doc {
	relation viewer: user | user:*
	relation barred: user | user with near
	permission view = viewer - barred
}`

// outcomesOf passes a tuple to each native call that validates tuples, and returns their outcomes.
func (w *storeWorld) outcomesOf(text string) []string {
	ctx, touch := w.t.Context(), updates(w.t, Touch, text)
	_, previewErr := w.PreviewWrite(ctx, w.id, touch, time.Minute)
	_, orderErr := w.OrderUpdates(ctx, OrderRequest{Tenant: w.id, Updates: touch})
	_, writeErr := w.Write(ctx, ann, WriteRequest{Tenant: w.id, Updates: touch})
	_, deleteErr := w.PreviewWrite(ctx, w.id, updates(w.t, Delete, text), time.Minute)
	must[int](w.t)(0, deleteErr)
	i := must[*Import](w.t)(w.Import(ctx, ann, ImportRequest{Tenant: w.id}))
	importErr := i.Add(ctx, 1, []tuple.Tuple{touch[0].Tuple})
	if importErr == nil {
		_, importErr = i.Next(ctx)
	}
	var outcomes []string
	for _, err := range []error{previewErr, orderErr, writeErr, importErr} {
		reason, _, _ := strings.Cut(outcomeOf(w.t, err), " ")
		outcomes = append(outcomes, reason)
	}
	return outcomes
}

func (w *storeWorld) wantOutcomes(wanted map[string]string) {
	w.t.Helper()
	for text, want := range wanted {
		w.want(text, []string{want, want, want, want}, w.outcomesOf(text))
	}
}

func TestStore_AcceptsWhatAnOlderModelAllows(t *testing.T) {
	w := newStoreWorld(t)
	old := w.model(banningModel)
	w.model(firstModel)
	w.model(secondModel)
	w.model(secondModel)
	w.wantOutcomes(map[string]string{
		"doc:a#viewer@user:*":                      "ok",
		"doc:a#editor@user:ann":                    "ok",
		"doc:a#barred@user:mal":                    "ok",
		`doc:a#barred@user:eve[near:{"most":1}]`:   "ok",
		`doc:a#barred@user:eve[near:{"most":"x"}]`: "NOT_IN_SCHEMA",
		"doc:a#bared@user:mal":                     "NOT_IN_SCHEMA",
		"doc:a#barred@user:*":                      "NOT_IN_SCHEMA",
	})
	w.want("the ban", "denied", w.decideBy(old, "doc:a", "user:mal", ""))
	w.want("everybody else", "allowed", w.decideBy(old, "doc:a", "user:ann", ""))
	order := must[*Order](t)(w.OrderUpdates(t.Context(), OrderRequest{Tenant: w.id, Updates: updates(t, Touch, "doc:b#editor@user:ann", "doc:b#barred@user:mal")}))
	w.want("steps", []schema.Step{schema.StepGrant, schema.StepRevoke}, []schema.Step{order.Updates[0].Step, order.Updates[1].Step})
	if got := w.change(StoreWrite{}, "doc:b#barred@user:mal"); got == "ok" {
		t.Error("OpenFGA's write with the newest model: got ok, want an error")
	}
}

func TestStore_AcceptsTheShapesOfItsCopy(t *testing.T) {
	w := newStoreWorld(t)
	w.restoreStore(secondModel, "doc:a#legacy@user:ann", `doc:a#viewer@user:ann[near:{"most":1}]`)
	w.wantOutcomes(map[string]string{
		"doc:b#legacy@user:ben":                    "ok",
		"doc:b#legacy@user:*":                      "NOT_IN_SCHEMA",
		`doc:b#viewer@user:ben[near:{"most":"x"}]`: "NOT_IN_SCHEMA",
	})
}

func TestPreviewWrite_ShowsThatATupleOfAnOlderModelReplacesAGrant(t *testing.T) {
	w := newStoreWorld(t)
	w.model(firstModel)
	w.model(banningModel)
	w.put("doc:a#viewer@user:ann")
	preview := must[*WritePreview](t)(w.PreviewWrite(t.Context(), w.id, updates(t, Touch, "doc:a#viewer@user:ann[near]"), time.Minute))
	if len(preview.Impact.Permissions) == 0 {
		t.Errorf("got %+v, want a loss of access", preview)
	}
}

func TestOrderUpdates_DeletesTheBansOfAnOlderModelLast(t *testing.T) {
	w := newStoreWorld(t)
	w.model(banningModel)
	w.model(firstModel)
	deletions := updates(t, Delete, "doc:a#viewer@user:mal", "doc:a#barred@user:mal")
	order := must[*Order](t)(w.OrderUpdates(t.Context(), OrderRequest{Tenant: w.id, Updates: deletions}))
	w.want("steps", []schema.Step{schema.StepRevoke, schema.StepGrant}, []schema.Step{order.Updates[0].Step, order.Updates[1].Step})
}

func TestDeleteMatching_DeletesTheBansOfAnOlderModelLast(t *testing.T) {
	w := newStoreWorld(t)
	deleteAtOnce(t, 2)
	old := w.model(banningModel)
	w.put("doc:a#barred@user:mal", "doc:a#barred@user:eve", "doc:a#viewer@user:ann", "doc:a#viewer@user:mal", "doc:a#viewer@user:eve")
	w.model(firstModel)
	err := w.DeleteMatching(t.Context(), ann, DeleteMatchingRequest{Tenant: w.id, Filter: tuple.Filter{Type: "doc", ID: "a"}}, func(Deletion) error {
		w.want("mal", "denied", w.decideBy(old, "doc:a", "user:mal", ""))
		w.want("eve", "denied", w.decideBy(old, "doc:a", "user:eve", ""))
		return nil
	})
	must[int](t)(0, err)
}
