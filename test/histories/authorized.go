//go:build linux

package histories

import (
	"context"
	"fmt"
	"slices"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
)

// A registerPermission is what an authorized write checks on the register that it sets. The decision depends only
// on that register, so the linearizability model can compute it, and every concurrent write races with the check.
type registerPermission string

const (
	// noCheck marks a plain write.
	noCheck registerPermission = ""
	// overwrite is granted by the register's tuple, so deleting the register revokes it.
	overwrite registerPermission = "overwrite"
	// claim excludes the register's tuple, so setting the register revokes it, like a ban.
	claim registerPermission = "claim"
)

// isAllowed returns the decision for a register with the given value, which is "" if it does not exist.
func (p registerPermission) isAllowed(value string) bool {
	return p == noCheck || (p == overwrite) == (value != "")
}

// setRegistersIfAllowed sets registers with authorized writes until ctx ends.
func (c *client) setRegistersIfAllowed(ctx context.Context) {
	for n := 0; c.think(ctx); n++ {
		i := c.rand.IntN(registers)
		permission := []registerPermission{overwrite, claim}[c.rand.IntN(2)]
		claimant := registerTuple(i, "")
		claimant.Relation = "claimant"
		check := &pb.Precondition_Allowed{
			Object: tuplepb.Object(claimant.Object), Permission: string(permission), Subject: tuplepb.Subject(claimant.Subject),
			ContextualTuples: []*pb.Tuple{tuplepb.Tuple(claimant)},
		}
		c.send(ctx, &write{permission: permission, request: &pb.WriteRequest{
			Updates:       []*pb.Update{touch(registerTuple(i, fmt.Sprintf("c%d-%d", c.number, n)))},
			Preconditions: []*pb.Precondition{{Condition: &pb.Precondition_Allowed_{Allowed: check}}},
		}})
	}
}

// unauthorizedWrites finds authorized writes in the log whose check was denied at the preceding revision,
// unless another write in the same revision may have granted the permission first.
func (v *verifier) unauthorizedWrites() []string {
	var out []string
	writes := v.byKey()
	state := map[string]string{}
	for _, r := range v.log {
		for key, c := range r.changes {
			i := slices.IndexFunc(writes[key], func(w *write) bool { return w.permission != noCheck && w.explains(key, c, r.rev) })
			if i < 0 {
				continue
			}
			w := writes[key][i]
			mayPrecede := func(other *write) bool {
				return other != w && (other.outcome == done && other.rev == r.rev || other.outcome == unknown && other.call < w.ret)
			}
			if !w.permission.isAllowed(state[key.Object.ID]) && !slices.ContainsFunc(writes[key], mayPrecede) {
				out = append(out, fmt.Sprintf("client %d set %s at revision %d without the permission %s", w.client, key.Object, r.rev, w.permission))
			}
		}
		applyRegisters(state, r)
	}
	return out
}

// authorizedSummary counts the outcomes of the authorized writes.
func (h *history) authorizedSummary() string {
	committed, denied := 0, 0
	for _, w := range h.writes {
		switch {
		case w.isDenied:
			denied++
		case w.permission != noCheck && w.outcome == done:
			committed++
		}
	}
	return fmt.Sprintf("authorized writes: %d committed, %d not allowed", committed, denied)
}
