package authz

import (
	"fmt"
	"testing"
	"time"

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

func TestAcyclic_HoldsForDeclarationsWritesPreviewsAndQuestions(t *testing.T) {
	w := newWorld(t)
	wantParts(t, w.constrain(directories, &Constraints{Single: directoryConstraints.Single}), "ok")
	closing := harness.Must(tuple.ParseTuple("dir:a#parent@dir:b"))
	w.touch("dir:b#parent@dir:a", "dir:b#owner@user:ann", closing.String())
	wantParts(t, w.constrain(directories, &directoryConstraints), "CONSTRAINT_BROKEN", "dir#parent cannot become acyclic", "dir:b#parent@dir:a")

	tenant := w.openFor(t.Context())
	harness.Must(tenant.Write(t.Context(), ann, WriteRequest{Updates: []Update{{Op: Delete, Tuple: closing}}}))
	wantParts(t, w.constrain(directories, &directoryConstraints), "ok")
	updates := []Update{{Op: Touch, Tuple: closing}}
	_, err := tenant.Write(t.Context(), ann, WriteRequest{Updates: updates})
	wantParts(t, reasonOf(t, err)+" "+err.Error(), "ACYCLIC_RELATION", "dir:a would lead back to itself")
	_, err = tenant.PreviewWrite(t.Context(), PreviewRequest{Updates: updates}, time.Minute)
	wantParts(t, reasonOf(t, err)+" "+err.Error(), "ACYCLIC_RELATION")
	second := harness.Must(tuple.ParseTuple("dir:b#owner@user:bob"))
	_, err = tenant.PreviewWrite(t.Context(), PreviewRequest{Updates: []Update{{Op: Touch, Tuple: second}}}, time.Minute)
	wantParts(t, reasonOf(t, err)+" "+err.Error(), "SINGLE_RELATION")

	question := Question{Object: closing.Object, Permission: "view", Subject: second.Subject}
	_, err = tenant.Check(t.Context(), CheckRequest{Question: question, Contextual: []tuple.Tuple{closing}})
	wantParts(t, reasonOf(t, err)+" "+err.Error(), "ACYCLIC_RELATION")
}

func TestRemedies_KeepTheConstraints(t *testing.T) {
	w := newWorld(t)
	wantParts(t, w.constrain(directories, &directoryConstraints), "ok")
	w.touch("dir:b#parent@dir:a", "dir:b#owner@user:ann")
	question := Question{Object: tuple.Object{Type: "dir", ID: "b"}, Permission: "view", Subject: tuple.Subject{Type: "user", ID: "bob"}}
	explained := harness.Must(w.openFor(t.Context()).Explain(t.Context(), ExplainRequest{CheckRequest: CheckRequest{Question: question}, Remedies: true}))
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
	question := Question{Object: tuple.Object{Type: "box", ID: "b"}, Subject: tuple.Subject{Type: "user", ID: "ida"}}
	listed := harness.Must(w.openFor(t.Context()).ListPermissions(t.Context(), CheckRequest{Question: question})).Permissions
	if len(listed) != 1 {
		t.Errorf("got %s, want only open", fmt.Sprint(listed))
	}
}
