package authz

import (
	"cmp"
	"fmt"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

const directories = `definition user {}
definition dir {
	relation parent: dir
	relation owner: user
	permission view = owner + parent->view
}`

var directoryConstraints = Constraints{Single: []string{"dir#parent", "dir#owner"}, Acyclic: []string{"dir#parent"}}

func TestAcyclic_HoldsForDeclarationsWritesPreviewsAndQueries(t *testing.T) {
	w := newWorld(t)
	wantParts(t, w.constrain(directories, &Constraints{Single: directoryConstraints.Single}), "ok")
	closing := harness.Must(tuple.ParseTuple("dir:a#parent@dir:b"))
	w.touch("dir:b#parent@dir:a", "dir:b#owner@user:ann", closing.String())
	wantParts(t, w.constrain(directories, &directoryConstraints), "SCHEMA_BREAKS_CONSTRAINT", "dir#parent cannot become acyclic", "through dir:a#parent@dir:b")

	tenant := w.openFor(t.Context())
	harness.Must(tenant.Write(t.Context(), ann, WriteRequest{Updates: []Update{{Op: Delete, Tuple: closing}}}))
	wantParts(t, w.constrain(directories, &directoryConstraints), "ok")
	updates := []Update{{Op: Touch, Tuple: closing}}
	_, err := tenant.Write(t.Context(), ann, WriteRequest{Updates: updates})
	wantParts(t, reasonOf(t, err)+" "+err.Error(), "CONSTRAINT_VIOLATION/acyclic_relation", "dir:a would lead back to itself")
	_, err = tenant.PreviewWrite(t.Context(), PreviewRequest{Updates: updates}, time.Minute)
	wantParts(t, reasonOf(t, err)+" "+err.Error(), "CONSTRAINT_VIOLATION/acyclic_relation")
	second := harness.Must(tuple.ParseTuple("dir:b#owner@user:bob"))
	_, err = tenant.PreviewWrite(t.Context(), PreviewRequest{Updates: []Update{{Op: Touch, Tuple: second}}}, time.Minute)
	wantParts(t, reasonOf(t, err)+" "+err.Error(), "CONSTRAINT_VIOLATION/single_relation")

	query := Query{Object: closing.Object, Permission: "view", Subject: second.Subject}
	_, err = tenant.Check(t.Context(), CheckRequest{Query: query, Contextual: []tuple.Tuple{closing}})
	wantParts(t, reasonOf(t, err)+" "+err.Error(), "CONSTRAINT_VIOLATION/acyclic_relation")
}

// chainOf returns the tuples that put each of n directories into the one before it.
func chainOf(n int) (tuples []string) {
	for i := range n {
		tuples = append(tuples, fmt.Sprintf("dir:%d#parent@dir:%d", i+1, i))
	}
	return tuples
}

// Moving objects can build a chain that is longer than a single write would follow. Declaring the constraint
// and restoring a backup must still accept such data.
func TestAcyclic_DeclarationsAndRestoresFollowChainsOfAnyLength(t *testing.T) {
	const n = 3 * store.MaxFollowed
	for want, tuples := range map[string][]string{"ok": chainOf(n), "SCHEMA_BREAKS_CONSTRAINT": append(chainOf(n), fmt.Sprintf("dir:0#parent@dir:%d", n))} {
		w, ctx := newWorld(t), t.Context()
		w.schema(directories)
		w.touch(tuples...)
		wantParts(t, w.constrain(directories, &directoryConstraints), want)

		if err := w.BeginRestore(ctx, ann, RestoreRequest{Tenant: "old", Source: "s", Schema: directories, Constraints: directoryConstraints}); err != nil {
			t.Fatal(err)
		}
		i := harness.Must(w.Import(ctx, ann, "old", ImportRequest{ID: "s", Restoring: true}))
		if err := i.Add(ctx, uint64(len(tuples)), tuplesOf(updates(t, Touch, tuples...))); err != nil {
			t.Fatal(err)
		}
		harness.Must(i.Next(ctx))
		i.Close()
		_, reason := w.finishRestore("s", len(tuples))
		wantParts(t, cmp.Or(reason, "ok"), want)
		if reason == "" {
			restored := harness.Must(w.Tenant(ctx, "old"))
			_, err := restored.Write(ctx, ann, WriteRequest{Updates: updates(t, Touch, "dir:0#parent@dir:1")})
			wantParts(t, reasonOf(t, err), "CONSTRAINT_VIOLATION/acyclic_relation")
		}
	}
}

func TestRemedies_KeepTheConstraints(t *testing.T) {
	w := newWorld(t)
	wantParts(t, w.constrain(directories, &directoryConstraints), "ok")
	w.touch("dir:b#parent@dir:a", "dir:b#owner@user:ann")
	query := Query{Object: tuple.Object{Type: "dir", ID: "b"}, Permission: "view", Subject: tuple.Subject{Type: "user", ID: "bob"}}
	explained := harness.Must(w.openFor(t.Context()).Explain(t.Context(), ExplainRequest{CheckRequest: CheckRequest{Query: query}, IncludeRemedies: true}))
	var got []string
	for _, remedy := range explained.Why.Remedies {
		got = append(got, remedy.Changes[0].String())
	}
	if want := "[dir:a#owner@user:bob]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s, because dir:b has its owner", got, want)
	}
}

func TestPrivatePermissions_AreListedAndReviewedOnlyByName(t *testing.T) {
	w := newWorld(t)
	w.schema(`use chained_arrows
definition user {}
definition firm { relation chief: user }
definition room { relation site: firm }
definition box {
	relation place: room
	permission _reach = place->site->chief
	permission open = _reach
}`)
	w.touch("firm:f#chief@user:ida", "room:r#site@firm:f", "box:b#place@room:r")
	for permission, want := range map[string]string{"": "user:ida open box:b ann ann ann", "_reach": "user:ida _reach box:b ann ann ann"} {
		if got := w.reviewText(t.Context(), "box:b", ReviewRequest{Permission: permission}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	query := Query{Object: tuple.Object{Type: "box", ID: "b"}, Subject: tuple.Subject{Type: "user", ID: "ida"}}
	listed := harness.Must(w.openFor(t.Context()).ListPermissions(t.Context(), CheckRequest{Query: query}, Include{})).Permissions
	if len(listed) != 1 {
		t.Errorf("got %s, want only open", fmt.Sprint(listed))
	}
	for private, want := range map[string]string{"": "[open]", "box#_reach": "[_reach open]"} {
		request := PreviewRequest{Updates: updates(t, Touch, "firm:f#chief@user:jon"), PrivatePermission: private}
		var got []string
		for _, p := range harness.Must(w.openFor(t.Context()).PreviewWrite(t.Context(), request, time.Minute)).Impact.Permissions {
			if p.Type == "box" {
				got = append(got, p.Name)
			}
		}
		if fmt.Sprint(got) != want {
			t.Errorf("got an impact on %v, want %s", got, want)
		}
	}
	misspelled := PreviewRequest{Updates: updates(t, Touch, "firm:f#chief@user:jon"), PrivatePermission: "box#_raech"}
	_, err := w.openFor(t.Context()).PreviewWrite(t.Context(), misspelled, time.Minute)
	wantParts(t, reasonOf(t, err), "INVALID_FIELD")
}

func TestAcyclic_RestoreVerifiesABatchThatArrivesLate(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	if err := w.BeginRestore(ctx, ann, RestoreRequest{Tenant: "old", Source: "s", Schema: directories, Constraints: directoryConstraints}); err != nil {
		t.Fatal(err)
	}
	i := harness.Must(w.Import(ctx, ann, "old", ImportRequest{ID: "s", Restoring: true}))
	defer i.Close()
	racing := w.hooked(func(_ int, propose func() (store.Outcome, error)) (store.Outcome, error) {
		if err := i.Add(ctx, 2, tuplesOf(updates(t, Touch, "dir:a#parent@dir:b", "dir:b#parent@dir:a"))); err != nil {
			t.Fatal(err)
		}
		harness.Must(i.Next(ctx))
		return propose()
	})
	if _, err := racing.FinishRestore(ctx, ann, RestoreEnd{Tenant: "old", Source: "s"}); err == nil || reasonOf(t, err) != "INVALID_STATE/restore_incomplete" {
		t.Fatalf("got %v, want an error about the two tuples that arrived after the verification", err)
	}
	_, reason := w.finishRestore("s", 2)
	wantParts(t, reason, "SCHEMA_BREAKS_CONSTRAINT")
}
