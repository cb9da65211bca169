package replica

import (
	"errors"
	"testing"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func TestReplica_FollowsSingleRelations(t *testing.T) {
	w := newWorld(t, "document:a#folder@folder:one", "folder:two#viewer@user:ann")
	declare := func(single ...string) string {
		constraints := &client.Constraints{SingleRelations: single}
		return harness.Must(w.WriteSchema(within(t), client.WriteSchemaRequest{Schema: docs, Constraints: constraints})).ConsistencyToken
	}
	q := checkOf(t, "document:a#view@user:ann", client.Consistency{})
	q.ContextualTuples = []tuple.Tuple{parse(t, "document:a#folder@folder:two")}
	wantRejection := func(r *Replica) {
		t.Helper()
		_, err := r.Decide(within(t), q)
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Reason != client.ReasonConstraintViolation {
			t.Errorf("got %v, want the refusal of a second folder", err)
		}
	}
	following := w.open(Config{})
	awaitToken(t, following, declare("document#folder"))
	wantRejection(following)
	wantRejection(w.open(Config{}))

	awaitToken(t, following, w.write(bulk.OpReplace, "document:a#folder@folder:three"))
	declare()
	awaitToken(t, following, w.touch("document:a#folder@folder:one"))
	if _, err := following.Decide(within(t), q); err != nil {
		t.Errorf("got %v, want an answer once the relation is no longer single", err)
	}
}

// The replica must copy the types in the middle of a chain, although the schema names none of their permissions.
func TestReplica_FollowsChainsAndAcyclicRelations(t *testing.T) {
	w := newWorld(t)
	parents := []string{"dir#parent"}
	constraints := &client.Constraints{SingleRelations: parents, AcyclicRelations: parents}
	harness.Must(w.WriteSchema(within(t), client.WriteSchemaRequest{Constraints: constraints, Schema: `
		use chained_arrows
		definition user {}
		definition firm { relation chief: user }
		definition site { relation owner: firm }
		definition dir {
			relation parent: dir
			relation place: site
			permission open = place->owner->chief + parent->open
		}`}))
	r := w.open(Config{Permissions: []string{"dir#open"}})
	awaitToken(t, r, w.touch("firm:f#chief@user:ida", "site:s#owner@firm:f", "dir:top#place@site:s", "dir:sub#parent@dir:top"))
	q := checkOf(t, "dir:sub#open@user:ida", client.Consistency{})
	if result, err := r.Decide(within(t), q); err != nil || result.Decision != client.Allowed {
		t.Errorf("got %v, %v, want access through the chain", result, err)
	}
	q.ContextualTuples = []tuple.Tuple{parse(t, "dir:top#parent@dir:sub")}
	_, err := r.Decide(within(t), q)
	if e, ok := errors.AsType[*client.Error](err); !ok || e.Reason != client.ReasonConstraintViolation {
		t.Errorf("got %v, want the refusal of a cycle", err)
	}
}
