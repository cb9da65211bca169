package cluster

import (
	"errors"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/work"
)

func proposalOf(tenant string, size int) *proposal {
	return &proposal{tenant: tenant, owner: work.Tenant(tenant), data: make([]byte, size)}
}

func TestQueueShares_AnOwnerLeavesRoomAndIsPassed(t *testing.T) {
	for _, c := range []struct {
		size, want int
		unit       string
	}{{10, 750, "writes"}, {1 << 20, 48, "bytes of writes"}} {
		q := &proposer{core: &core{cfg: Config{MaxQueued: 1000}}, wake: make(chan struct{}, 1)}
		var backlog []*proposal
		var err error
		for err == nil {
			p := proposalOf("shop", c.size)
			err = q.add(p)
			if err == nil {
				backlog = append(backlog, p)
			}
		}
		full, ok := errors.AsType[*member.QueueFullError](err)
		if !ok || !errors.Is(err, ErrOverloaded) || full.Owner != "tenant shop" || full.Unit != c.unit || len(backlog) != c.want {
			t.Fatalf("got %v after %d commands, want a refusal of tenant shop's %s after %d", err, len(backlog), c.unit, c.want)
		}
		taken := q.take()
		other := proposalOf("bank", 10)
		if err := q.add(other); err != nil {
			t.Fatalf("another tenant: %v", err)
		}
		if next := q.take(); len(next) == 0 || next[0] != other {
			t.Fatalf("the next group does not begin with the other tenant's command, behind a backlog of %s", c.unit)
		} else {
			taken = append(taken, next[1:]...)
		}
		for group := q.take(); group != nil; group = q.take() {
			taken = append(taken, group...)
		}
		if !slices.Equal(taken, backlog) || !q.shares.IsEmpty() {
			t.Errorf("got %d commands and the shares %v, want all %d in their order, and no shares", len(taken), q.shares, len(backlog))
		}
	}
}

func TestQueueOwner_IsTheOrganizationInAReservedTenant(t *testing.T) {
	acme := work.Owner{Kind: work.KindOrganization, Name: "acme"}
	var task work.Task
	task.Init(work.NewScheduler(1), work.Caller{Owner: acme})
	ctx := work.With(t.Context(), &task)
	if got := member.QueueOwner(ctx, "_iam"); got != acme {
		t.Errorf("got %v, want %v", got, acme)
	}
	if got := member.QueueOwner(t.Context(), "_iam"); got != work.Tenant("_iam") {
		t.Errorf("without a request: got %v, want the tenant", got)
	}
}
