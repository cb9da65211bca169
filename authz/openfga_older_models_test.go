package authz

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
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
func (w *openFGAWorld) outcomesOf(text string, allowOlderModels bool) []string {
	ctx, touch := w.t.Context(), updates(w.t, Touch, text)
	_, previewErr := w.in(w.id).openFor(ctx).PreviewWrite(ctx, PreviewRequest{Updates: touch, AllowOlderModels: allowOlderModels}, time.Minute)
	_, orderErr := w.in(w.id).openFor(ctx).OrderUpdates(ctx, OrderRequest{Updates: touch, AllowOlderModels: allowOlderModels})
	_, writeErr := w.in(w.id).openFor(ctx).Write(ctx, ann, WriteRequest{Updates: touch, AllowOlderModels: allowOlderModels})
	_, deleteErr := w.in(w.id).openFor(ctx).PreviewWrite(ctx, PreviewRequest{Updates: updates(w.t, Delete, text)}, time.Minute)
	harness.Must(0, deleteErr)
	i := harness.Must(w.Import(ctx, ann, w.id, ImportRequest{AllowOlderModels: allowOlderModels}))
	importErr := i.Add(ctx, 1, []tuple.Tuple{touch[0].Tuple})
	if importErr == nil {
		_, importErr = i.Next(ctx)
	}
	var outcomes []string
	for _, err := range []error{previewErr, orderErr, writeErr, importErr} {
		reason, _, _ := strings.Cut(outcomeOf(w.t, err), " ")
		if e, ok := errors.AsType[*Error](err); ok && strings.Contains(e.Fix, "allow_older_models") {
			reason = onRequest
		}
		outcomes = append(outcomes, reason)
	}
	return outcomes
}

// onRequest is the outcome of a call that rejects a tuple, and mentions allow_older_models.
const onRequest = "on request"

// wantOutcomes checks that ordinary calls reject all tuples with the same hint, and that AllowOlderModels accepts
// only those marked onRequest.
func (w *openFGAWorld) wantOutcomes(wanted map[string]string) {
	w.t.Helper()
	for text, want := range wanted {
		w.want(text, []string{onRequest, onRequest, onRequest, onRequest}, w.outcomesOf(text, false))
		if want == onRequest {
			want = "ok"
		}
		w.want(text+" with older models", []string{want, want, want, want}, w.outcomesOf(text, true))
	}
}

func TestOpenFGAStore_AcceptsWhatAnOlderModelAllowsOnlyOnRequest(t *testing.T) {
	w := newOpenFGAWorld(t)
	old := w.model(banningModel)
	w.model(firstModel)
	w.model(secondModel)
	w.model(secondModel)
	w.wantOutcomes(map[string]string{
		"doc:a#viewer@user:*":                      onRequest,
		"doc:a#editor@user:ann":                    onRequest,
		"doc:a#barred@user:mal":                    onRequest,
		`doc:a#barred@user:eve[near:{"most":1}]`:   onRequest,
		`doc:a#barred@user:eve[near:{"most":"x"}]`: "SCHEMA_VIOLATION",
		"doc:a#bared@user:mal":                     "SCHEMA_VIOLATION",
		"doc:a#barred@user:*":                      "SCHEMA_VIOLATION",
	})
	w.want("the ban", "denied", w.decideBy(old, "doc:a", "user:mal", ""))
	w.want("everybody else", "allowed", w.decideBy(old, "doc:a", "user:ann", ""))
	touches := updates(t, Touch, "doc:b#editor@user:ann", "doc:b#barred@user:mal")
	order := harness.Must(w.in(w.id).open().OrderUpdates(t.Context(), OrderRequest{Updates: touches, AllowOlderModels: true}))
	w.want("steps", []schema.Step{schema.StepGrant, schema.StepRevoke}, []schema.Step{order.Updates[0].Step, order.Updates[1].Step})
	if got := w.change(OpenFGAWriteRequest{}, "doc:b#barred@user:mal"); got == "ok" {
		t.Error("OpenFGA's write with the newest model: got ok, want an error")
	}
}

func TestOpenFGAStore_RejectsATupleWithoutCompilingOlderModels(t *testing.T) {
	w := newOpenFGAWorld(t)
	w.model(banningModel)
	w.model(firstModel)
	v := harness.Must(w.in(w.id).open().view(t.Context(), Consistency{}))
	w.compiler.cache.forget(tenantIDOf(v))

	for _, allowOlderModels := range []bool{false, true} {
		w.outcomesOf("doc:a#viewer@doc:b", allowOlderModels)

		isCompiled := false
		for text := range olderModelTexts(v) {
			isCompiled = isCompiled || w.compiler.cache.find(text) != nil
		}
		w.want("an older model is compiled", allowOlderModels, isCompiled)
	}
}

func TestOpenFGAStore_AcceptsTheShapesOfItsImport(t *testing.T) {
	w := newOpenFGAWorld(t)
	w.restoreStore(secondModel, "doc:a#legacy@user:ann", `doc:a#viewer@user:ann[near:{"most":1}]`)
	w.wantOutcomes(map[string]string{
		"doc:b#legacy@user:ben":                    onRequest,
		"doc:b#legacy@user:*":                      "SCHEMA_VIOLATION",
		`doc:b#viewer@user:ben[near:{"most":"x"}]`: "SCHEMA_VIOLATION",
	})
}

func TestOpenFGAStore_RemembersEveryShapeOfALargeImport(t *testing.T) {
	w := newOpenFGAWorld(t)
	texts := make([]string, 2*store.MaxRecords)
	for i := range texts {
		texts[i] = fmt.Sprintf("doc:a#legacy%d@user:ann", i)
	}
	w.restoreStore(secondModel, texts...)
	harness.Must(w.in(w.id).open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Delete, texts...)}))
	harness.Must(w.in(w.id).open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, texts...), AllowOlderModels: true}))
}

// SpiceDB's bulk import uses CreateAll, and cannot ask for older models.
func TestCreateAll_RejectsTheBanOfAnOlderModel(t *testing.T) {
	w := newOpenFGAWorld(t)
	w.model(banningModel)
	w.model(firstModel)
	ban := updates(t, Create, "doc:a#barred@user:mal")[0].Tuple
	_, err := w.in(w.id).open().CreateAll(t.Context(), ann, func(yield func(tuple.Tuple, error) bool) { yield(ban, nil) })
	w.want("reason", "SCHEMA_VIOLATION", string(reasonOf(t, err)))
}

func TestPreviewWrite_ReportsALiftedBanOfAnOlderModel(t *testing.T) {
	w := newOpenFGAWorld(t)
	w.model(banningModel)
	w.put("doc:a#viewer@user:mal", "doc:a#barred@user:mal")
	w.model(firstModel)
	request := PreviewRequest{Updates: updates(t, Delete, "doc:a#viewer@user:mal", "doc:a#barred@user:mal")}
	w.want("lifted bans", []int{1}, harness.Must(w.in(w.id).open().PreviewWrite(t.Context(), request, time.Minute)).LiftedBans)
}

func TestOpenFGAStore_ReportsTheUnsafeRelationsOfAnOlderModel(t *testing.T) {
	w := newOpenFGAWorld(t)
	deleteAtOnce(t, 1)
	w.model(strings.Replace(banningModel, "viewer - barred", "(viewer - barred) + (barred - viewer)", 1))
	texts := []string{"doc:a#barred@user:mal", "doc:a#barred@user:eve"}
	w.put(texts...)
	w.model(firstModel)
	want := []string{"doc#barred"}
	order := harness.Must(w.in(w.id).open().OrderUpdates(t.Context(), OrderRequest{Updates: updates(t, Delete, texts...)}))
	w.want("the order", want, order.Unsafe)
	err := w.in(w.id).open().DeleteMatching(t.Context(), ann, DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc", ID: "a"}}, func(d Deletion) error {
		w.want("the deletion", want, d.Unsafe)
		return nil
	})
	harness.Must(0, err)
}

func TestPreviewWrite_ShowsThatATupleOfAnOlderModelReplacesAGrant(t *testing.T) {
	w := newOpenFGAWorld(t)
	w.model(firstModel)
	w.model(banningModel)
	w.put("doc:a#viewer@user:ann")
	request := PreviewRequest{Updates: updates(t, Touch, "doc:a#viewer@user:ann[near]"), AllowOlderModels: true}
	preview := harness.Must(w.in(w.id).open().PreviewWrite(t.Context(), request, time.Minute))
	if len(preview.Impact.Permissions) == 0 {
		t.Errorf("got %+v, want a loss of access", preview)
	}
}

func TestOrderUpdates_DeletesTheBansOfAnOlderModelLast(t *testing.T) {
	w := newOpenFGAWorld(t)
	w.model(banningModel)
	w.model(firstModel)
	deletions := updates(t, Delete, "doc:a#viewer@user:mal", "doc:a#barred@user:mal")
	order := harness.Must(w.in(w.id).open().OrderUpdates(t.Context(), OrderRequest{Updates: deletions}))
	w.want("steps", []schema.Step{schema.StepRevoke, schema.StepGrant}, []schema.Step{order.Updates[0].Step, order.Updates[1].Step})
}

func TestDeleteMatching_DeletesTheBansOfAnOlderModelLast(t *testing.T) {
	w := newOpenFGAWorld(t)
	deleteAtOnce(t, 2)
	old := w.model(banningModel)
	w.put("doc:a#barred@user:mal", "doc:a#barred@user:eve", "doc:a#viewer@user:ann", "doc:a#viewer@user:mal", "doc:a#viewer@user:eve")
	w.model(firstModel)
	err := w.in(w.id).open().DeleteMatching(t.Context(), ann, DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc", ID: "a"}}, func(Deletion) error {
		w.want("mal", "denied", w.decideBy(old, "doc:a", "user:mal", ""))
		w.want("eve", "denied", w.decideBy(old, "doc:a", "user:eve", ""))
		return nil
	})
	harness.Must(0, err)
}
