package authz

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/proto/consistencytoken"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func (w *world) changes(ctx context.Context, r ChangesRequest) (texts []string, err error) {
	err = w.openFor(ctx).ReadChanges(ctx, r, func(part Changes) error {
		for _, d := range part.Tuples {
			texts = append(texts, fmt.Sprint(d.Before, " > ", d.After))
		}
		return nil
	})
	return texts, err
}

func (w *world) forgetHistory(token string) {
	p, _ := consistencytoken.Parse(token)
	if _, err := w.own.propose(w.t.Context(), store.Command{Kind: store.KindHorizon, Horizon: p.Revision}); err != nil {
		w.t.Fatal(err)
	}
}

func TestReadChanges_AreTheSameInHistoryAndAuditTrail(t *testing.T) {
	w := newWorld(t)
	from := w.touch("doc:a#viewer@user:ann", "doc:a#viewer@user:ben")
	middle := w.touch(`doc:a#viewer@user:ann[near:{"most":1}]`, "doc:b#viewer@user:ann")
	both := append(updates(t, Delete, "doc:a#viewer@user:ben"), updates(t, Touch, "doc:a#banned@user:eve")...)
	to, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: both})
	if err != nil {
		t.Fatal(err)
	}
	last := w.touch("doc:a#viewer@user:later")
	want := []string{`doc:a#viewer@user:ann > doc:a#viewer@user:ann[near:{"most":1}]`, "doc:a#viewer@user:ben > <nil>", "<nil> > doc:a#banned@user:eve"}
	r := ChangesRequest{StartToken: from, EndToken: to.Token, Filter: tuple.Filter{Type: "doc", ID: "a"}}
	for _, horizon := range []string{from, middle, last} {
		w.forgetHistory(horizon)
		got, err := w.changes(t.Context(), r)
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%v %s", err, diff)
		}
	}
	if _, err := w.changes(WithPrivileges(t.Context(), &Privileges{Scopes: ScopeRead}), r); err != nil {
		t.Errorf("without the scope audit: got %v, want no error", err)
	}
}

// A lateTrail is a node whose audit trail lacks the earlier revisions.
type lateTrail struct {
	Node
	trail *audit.Trail
}

func (l lateTrail) AuditedWrites(ctx context.Context, q audit.WritesQuery) ([]audit.Record, uint64, error) {
	return l.trail.Writes(ctx, q)
}

func (l lateTrail) AuditedRevisionBefore(ctx context.Context, at time.Time) (uint64, error) {
	return l.trail.RevisionBefore(ctx, at)
}

// withLateTrail returns a world like w whose audit trail starts at the current revision, and that trail. The
// trail is still being filled.
func (w *world) withLateTrail() (*world, *audit.Trail) {
	trail := harness.Must(audit.Open(w.t.TempDir(), audit.Options{Now: w.cluster.Clock().Now, Log: slog.New(slog.DiscardHandler)}))
	w.t.Cleanup(func() { harness.Must(0, trail.Close()) })
	trail.Restored(w.cluster.Store().Revision())
	trail.Applied(w.cluster.Store().Revision()+1, 1)
	return &world{New(lateTrail{w.cluster, trail}, w.checker, Options{}), w.t, ""}, trail
}

func TestReadChanges_RejectsAGap(t *testing.T) {
	w := newWorld(t)
	from, to := w.touch("doc:a#viewer@user:ann"), w.touch("doc:a#banned@user:ann")
	w.forgetHistory(to)
	late, trail := w.withLateTrail()
	if got := drain(t, late.watch(WatchRequest{StartToken: from})); !slices.Equal(got, []string{"NODE_NOT_READY/audit_trail_incomplete"}) {
		t.Errorf("watch: got %q, want NODE_NOT_READY", got)
	}
	if _, err := late.changes(t.Context(), ChangesRequest{StartToken: from, EndToken: to}); reasonOf(t, err) != "NODE_NOT_READY/audit_trail_incomplete" {
		t.Errorf("while other members may have the records: %v", err)
	}
	if err := trail.Fill(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	if _, err := late.changes(t.Context(), ChangesRequest{StartToken: from, EndToken: to}); reasonOf(t, err) != "HISTORY_EXPIRED" {
		t.Error(err)
	}
	if got := drain(t, late.watch(WatchRequest{StartToken: from})); !slices.Equal(got, []string{"CONSISTENCY_TOKEN_EXPIRED"}) {
		t.Errorf("watch: got %q, want CONSISTENCY_TOKEN_EXPIRED", got)
	}
}

func TestAudit_OmitsLargeDeletedContexts(t *testing.T) {
	w := newWorld(t)
	_, _, err := w.open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: `definition user {}
		caveat noted(note string) { note != "" }
		definition doc { relation viewer: user | user with noted }`})
	if err != nil {
		t.Fatal(err)
	}
	var tuples []string
	// The audit trail escapes each "<" as six bytes, which makes these contexts too large for it.
	for i := range 20 {
		tuples = append(tuples, fmt.Sprintf(`doc:a#viewer@user:%d[noted:{"note":%q}]`, i, strings.Repeat("<", 65_000)))
	}
	from := w.touch(tuples...)
	to, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Replace, "doc:a#viewer@user:ann")})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := w.changes(t.Context(), ChangesRequest{StartToken: from}); err != nil || len(got) != 21 || !strings.HasPrefix(got[0], tuples[0]) {
		t.Errorf("the history has %d changes, or lacks their contexts: %v", len(got), err)
	}
	w.forgetHistory(to.Token)
	if _, err := w.changes(t.Context(), ChangesRequest{StartToken: from}); reasonOf(t, err) != "HISTORY_EXPIRED" {
		t.Errorf("an undo would lose the contexts: %v", err)
	}
	if got := drain(t, w.watch(WatchRequest{StartToken: from})); !slices.Equal(got, []string{"CONSISTENCY_TOKEN_EXPIRED"}) {
		t.Errorf("watch: got %.60q, want CONSISTENCY_TOKEN_EXPIRED", got)
	}
	if got := drain(t, w.watch(WatchRequest{StartToken: from, Filter: tuple.Filter{SubjectType: "user", SubjectID: "ann"}})); len(got) != 1 || got[0][0] != '+' {
		t.Errorf("watch of other tuples: got %.60q, want one change", got)
	}
	page, err := w.Audit(t.Context(), audit.Query{NewestFirst: true, Limit: 1})
	if err != nil {
		t.Fatal(err)
	}
	if deleted := page.Records[0].Deleted; len(deleted) != 20 || deleted[0] != "doc:a#viewer@user:0[noted:"+tuple.OmittedContext+"]" {
		t.Errorf("the record has %.60q", deleted)
	}
}
