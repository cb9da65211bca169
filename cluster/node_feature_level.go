package cluster

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

// setLevel sets the feature level at which c is applied. It returns an error that wraps ErrLevel
// if c requires a higher level than the cluster has.
func (pr *proposer) setLevel(c *store.Command) error {
	// The member that forwarded c may have applied a higher level already.
	c.FeatureLevel = max(c.FeatureLevel, pr.FeatureLevel())
	return commitlog.CheckLevel(c.FeatureLevel, pr.cfg.requiredLevel(c))
}

// FeatureLevel returns the feature level that all members support. No command in the log may require a higher
// level. A standalone node uses the level of its own binary, unless an operator has frozen the level with
// HoldLevel.
func (c *core) FeatureLevel() int {
	if !c.hasPeers() && !c.isLevelHeld() {
		return c.cfg.level
	}
	level, err := strconv.Atoi(string(c.systemRecord(levelKey)))
	if err != nil {
		// No level has been recorded, so only the first level is safe.
		return 1
	}
	return level
}

// raiseLevel raises the cluster's feature level to the highest level that all members support. It does
// nothing while HoldLevel has frozen the level.
func (ms *membership) raiseLevel() error {
	level := ms.cfg.level
	for _, m := range ms.transport.Members() {
		if string(m.ID) == ms.cfg.NodeID {
			continue
		}
		r, found, err := ms.memberRecord(string(m.ID))
		if err != nil || !found {
			return err
		}
		level = min(level, r.Level)
	}
	if level <= ms.FeatureLevel() || ms.isLevelHeld() {
		return nil
	}

	ms.log.Info("raising the feature level because all members support it", "level", level)
	e := recordEdit{membership: ms}
	// A precondition without a value requires that the record does not exist.
	e.preconditions = append(e.preconditions, store.Precondition{Kind: store.PreRecordEquals, Record: heldKey})
	e.set(levelKey, fmt.Append(nil, level))
	return e.commit()
}

// HoldLevel freezes or unfreezes the cluster's feature level, and returns the current level. It may be called
// on any member. The given actor is recorded in the audit trail.
//
// While the level is frozen, the cluster writes nothing that the previous version cannot read, so members can
// be downgraded.
func (n *Node) HoldLevel(ctx context.Context, by commitlog.Actor, hold bool) (level int, err error) {
	if hold && !n.hasPeers() {
		return 0, &RejectedError{apierr.FeatureLevelTooLow, "a node without a cluster always uses the feature level of its own version",
			"make a backup before you upgrade it"}
	}
	if err := n.proposer.ensureSystemTenant(ctx); err != nil {
		return 0, err
	}

	update := store.RecordUpdate{Key: heldKey, Value: []byte("yes")}
	if !hold {
		update = store.RecordUpdate{Key: heldKey, Delete: true}
	}
	out, err := n.Propose(ctx, store.Command{
		Kind:    store.KindWrite,
		Tenant:  systemTenant,
		Actor:   by.Name,
		Address: by.Address,
		Records: []store.RecordUpdate{update},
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
func (c *core) isLevelHeld() bool { return c.systemRecord(heldKey) != nil }
