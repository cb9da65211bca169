package pglog

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/tuple"
)

// Audit returns one page of the audit trail.
func (n *Node) Audit(context.Context, audit.Query) (*audit.Page, error) {
	return nil, member.ErrNoTrail
}

// Refused adds r to the audit trail.
func (n *Node) Refused(audit.Refusal) {}

// KeysChanged records a change of the keys file in the audit trail.
func (n *Node) KeysChanged(string) {}

// Written returns, for each tuple, the audit record of the change that wrote it.
func (l *Log) Written(context.Context, string, uint64, uint64, []tuple.Tuple, func() bool) ([]*audit.Record, time.Time, error) {
	return nil, time.Time{}, member.ErrNoTrail
}

// AuditedWrites reads the writes of the tenant from the audit trail.
func (l *Log) AuditedWrites(context.Context, audit.WritesQuery) ([]audit.Record, uint64, error) {
	return nil, 0, member.ErrNoTrail
}

// AuditedRevisionBefore finds the revision of a time in the audit trail.
func (l *Log) AuditedRevisionBefore(context.Context, time.Time) (uint64, error) {
	return 0, member.ErrNoTrail
}
