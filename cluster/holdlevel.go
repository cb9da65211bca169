package cluster

import (
	"context"
	"errors"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/store"
)

// HoldLevel freezes the cluster's feature level if hold is true, and lets it rise again otherwise.
// It returns the current level. While the level is held, members can be downgraded to the previous
// version, because nothing is written that this version could not read. caller and address identify
// the operator in the audit trail. HoldLevel may be called on any member.
func (n *Node) HoldLevel(ctx context.Context, hold bool, caller, address string) (level int, err error) {
	if hold && !n.hasPeers() {
		return 0, &RefusedError{apierr.Level, "a node without a cluster always uses the feature level of its own version", "make a backup before you upgrade it"}
	}
	if err := n.ensureSystemTenant(ctx); err != nil {
		return 0, err
	}
	update := store.RecordUpdate{Key: heldKey, Value: []byte("yes")}
	if !hold {
		update = store.RecordUpdate{Key: heldKey, Delete: true}
	}
	out, err := n.ProposeReserved(ctx, store.Command{
		Kind: store.KindWrite, Tenant: systemTenant, Actor: caller, Address: address, Records: []store.RecordUpdate{update},
	})
	if err := errors.Join(err, out.Err()); err != nil {
		return 0, err
	}
	if err := n.Wait(ctx, out.Revision); err != nil {
		return 0, err
	}
	return n.FeatureLevel(), nil
}

// isLevelHeld reports whether the feature level must not rise.
func (n *Node) isLevelHeld() bool { return n.systemRecord(heldKey) != nil }
