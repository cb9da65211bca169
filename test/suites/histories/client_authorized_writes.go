//go:build linux

package histories

import (
	"context"
	"fmt"
	"slices"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
)

// A registerPermission is the permission that an authorized write needs in order to set a register. Whether
// it is granted depends only on the register's own state. The linearizability model can therefore predict the
// decision, and any concurrent write to the register races with the permission check.
type registerPermission string

const (
	// noCheck marks a plain write.
	noCheck registerPermission = ""
	// overwrite is allowed only while the register exists, so deleting the register revokes it.
	overwrite registerPermission = "overwrite"
	// claim is allowed only while the register does not exist. Setting the register acts like a ban.
	claim registerPermission = "claim"
)

// isAllowed reports whether p is allowed on a register with the given value. The value "" means that the
// register does not exist.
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
			Object:           tuplepb.Object(claimant.Object),
			Permission:       string(permission),
			Subject:          tuplepb.Subject(claimant.Subject),
			ContextualTuples: []*pb.Tuple{tuplepb.Tuple(claimant)},
		}
		c.send(ctx, &write{
			permission: permission,
			request: &pb.WriteRequest{
				Updates:       []*pb.Update{touch(registerTuple(i, fmt.Sprintf("c%d-%d", c.number, n)))},
				Preconditions: []*pb.Precondition{{Condition: &pb.Precondition_Allowed_{Allowed: check}}},
			},
		})
	}
}

// unauthorizedWrites finds authorized writes that committed without permission. It evaluates each permission
// at the revision before the write. A write is excused if an earlier write in the same revision may have
// granted the permission.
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
				return other != w && ((other.outcome == done && other.rev == r.rev) || (other.outcome == unknown && other.call < w.ret))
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
