package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// auditTimeout limits how long Audit waits for another member's records.
	auditTimeout = 2 * time.Second
	// backfillTimeout is the timeout for fetching missing audit records from another member.
	backfillTimeout = 30 * time.Second
	// backfillInterval is the delay before a failed backfill is retried.
	backfillInterval = 10 * time.Second
)

// Audit returns one page of the audit trail. A rejected call is recorded only by the member that rejected it,
// so Audit also collects these records from all reachable members.
func (n *Node) Audit(ctx context.Context, q audit.Query) (*audit.Page, error) {
	if err := n.requireTrail(); err != nil {
		return nil, err
	}
	others := map[string]audit.Reader{}
	for _, m := range n.otherMembers() {
		others[string(m.ID)] = n.auditOf(m, true, auditTimeout)
	}
	return n.disk.Trail.Read(ctx, q, others)
}

// Written finds the audit record of the write that created each tuple, as of the given revision. It searches
// the audit trail backward until it has found every record or yield returns an error. Records that were not
// found are nil. Written also returns how far back in time it searched.
func (n *Node) Written(
	ctx context.Context, tenant string, incarnation, revision uint64, tuples []tuple.Tuple, yield func() error,
) ([]*audit.Record, time.Time, error) {
	if err := n.requireTrail(); err != nil {
		return nil, time.Time{}, err
	}
	return n.disk.Trail.Written(ctx, tenant, incarnation, revision, tuples, yield)
}

// AuditedWrites reads the writes of a tenant from the audit trail; see audit.Trail.Writes.
func (n *Node) AuditedWrites(ctx context.Context, q audit.WritesQuery) ([]audit.Record, uint64, error) {
	if err := n.requireTrail(); err != nil {
		return nil, 0, err
	}
	return n.disk.Trail.Writes(ctx, q)
}

// AuditedRevisionBefore uses the audit trail to map a time to a revision; see audit.Trail.RevisionBefore.
func (n *Node) AuditedRevisionBefore(ctx context.Context, at time.Time) (uint64, error) {
	if err := n.requireTrail(); err != nil {
		return 0, err
	}
	return n.disk.Trail.RevisionBefore(ctx, at)
}

// requireTrail returns ErrNoTrail if this node has no audit trail.
func (n *Node) requireTrail() error {
	if n.disk.Trail == nil {
		return ErrNoTrail
	}
	return nil
}

// Rejected records the event r in this node's audit trail, along with the tenant's current incarnation. The
// event is usually a rejected call; r.Kind identifies other events.
func (n *Node) Rejected(r audit.Rejection) {
	if t, ok := n.store.Tenant(r.Tenant); ok {
		r.Incarnation = t.Incarnation
	}
	n.disk.Trail.Rejected(r)
}

// AuditShortfalls reports how far each audit log falls short of Config.AuditRetention.
func (n *Node) AuditShortfalls() map[string]audit.Shortfall { return n.disk.Trail.Shortfalls() }

// KeysChanged adds an audit record for a change to the keys file.
func (n *Node) KeysChanged(change string) { n.disk.Trail.KeysChanged(change) }

// auditOf returns a reader for the audit trail of the given member. If rejected is true, it reads the records of
// rejected calls. Otherwise it reads the records of changes.
func (n *Node) auditOf(server raft.Server, rejected bool, timeout time.Duration) audit.Reader {
	return func(ctx context.Context, request audit.Request) (audit.Part, error) {
		defer work.Suspend(ctx).Resume(ctx)
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return n.peer(server).Audit(ctx, rejected, request)
	}
}

// backfillAudit runs until the node stops. Whenever the audit trail has a gap, for example after a
// snapshot was installed, it fetches the missing records from other members.
func (n *Node) backfillAudit() {
	select {
	case <-n.ready: // wait until the members are known
	case <-n.ctx.Done():
		return
	}

	ctx := n.ctx
	var retry <-chan time.Time
	for {
		select {
		case <-n.disk.Trail.GapFound():
		case <-retry:
		case <-n.ctx.Done():
			return
		}

		var members []audit.Reader
		for _, m := range n.otherMembers() {
			members = append(members, n.auditOf(m, false, backfillTimeout))
		}
		if err := n.disk.Trail.Fill(ctx, members); err != nil && !n.isStopping() {
			n.log.Warn("failed to fetch missing audit records", "err", err)
			retry = time.After(backfillInterval)
		}
	}
}

// Audit returns a part of this node's audit trail. If rejected is true, it reads the records of rejected
// calls. Otherwise it reads the records of changes.
func (s *Service) Audit(ctx context.Context, rejected bool, request audit.Request) (audit.Part, error) {
	t := s.node.disk.Trail
	switch {
	case t == nil:
		return audit.Part{}, ErrNoTrail
	case rejected:
		return t.RejectedPart(ctx, request)
	}
	return t.ChangesPart(ctx, request)
}
