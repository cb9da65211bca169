package authz

import (
	"context"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/pemba-authz/pemba/tuple"
)

func newID() string { return uuid.Must(uuid.NewV7()).String() }

// A retried write gets the outcome of the first attempt, whether that succeeded or was rejected. This holds
// even if a later schema no longer allows the write or its preconditions.
func TestWrite_RetryLearnsTheFirstOutcome(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#banned@user:eve")
	happened := WriteRequest{
		RequestID: newID(), Updates: updates(t, Touch, "doc:a#viewer@user:ann"),
		Preconditions: []Precondition{{Kind: TuplesAbsent, Filter: tuple.Filter{Type: "doc", ID: "a", Relation: "banned", SubjectType: "user", SubjectID: "ann"}}},
	}
	first, err := w.open().Write(t.Context(), ann, happened)
	if err != nil {
		t.Fatal(err)
	}
	rejected := WriteRequest{RequestID: newID(), Updates: updates(t, Create, "doc:a#banned@user:eve")}
	if _, err := w.open().Write(t.Context(), ann, rejected); reasonOf(t, err) != "TUPLE_ALREADY_EXISTS" {
		t.Fatal(err)
	}
	if _, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Delete, "doc:a#banned@user:eve")}); err != nil {
		t.Fatal(err)
	}
	w.schema(strings.Replace(strings.Replace(docs, "relation banned: user", "", 1), "viewer - banned", "viewer", 1))
	if again, err := w.open().Write(t.Context(), ann, happened); err != nil || again.Token != first.Token {
		t.Errorf("the write that happened: %s, %v; want %s", again.Token, err, first.Token)
	}
	if _, err := w.open().Write(t.Context(), ann, rejected); err == nil || reasonOf(t, err) != "TUPLE_ALREADY_EXISTS" {
		t.Errorf("the write that was refused: %v", err)
	}
}

// Without contact with the cluster, a node cannot know whether a newer schema allows a write, or whether
// the first attempt has succeeded.
func TestWrite_IsNotRejectedByALaggingNode(t *testing.T) {
	w := newWorld(t)
	alone := &world{New(w.cluster, w.checker, Options{StartSpan: func(ctx context.Context, name string) (context.Context, func()) {
		ctx, cancel := context.WithCancel(ctx)
		if name == "read index" {
			cancel()
		}
		return ctx, func() { cancel() }
	}}), t, ""}
	r := WriteRequest{Updates: updates(t, Touch, "doc:a#nothing@user:ann")}
	if _, err := alone.open().Write(t.Context(), ann, r); reasonOf(t, err) != "CANCELED" {
		t.Errorf("a first try: %v", err)
	}
	r.RequestID = newID()
	if _, err := alone.open().Write(t.Context(), ann, r); reasonOf(t, err) != "CANCELED" {
		t.Errorf("a retry: %v", err)
	}
}
