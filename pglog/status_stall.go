package pglog

import (
	"context"
	"errors"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
)

// probeTimeout limits how long a probe occupies a connection while its tenant is locked.
const probeTimeout = 2 * time.Second

// trackFailedLoad tells the stall detector about a load that failed with a database error. The failure counts
// as a failed write, because a tenant cannot be written until it is loaded. Slow loads and overload errors do
// not count.
func (l *Log) trackFailedLoad(err error) {
	if l.copy.load != nil && errors.Is(err, commitlog.ErrNoDatabase) && !errors.Is(err, errBacklog) {
		l.node.stalls.Begin(l.tenant).End(err)
	}
}

// probe tests whether writes to a stalled tenant succeed again; see commitlog.StallDetector. It also succeeds
// if the tenant no longer exists.
func (n *Node) probe(tenant string) error {
	if !n.HasLeader() {
		// The heartbeats already test the database as a whole.
		return commitlog.ErrNoDatabase
	}
	l, err := n.Open(n.running, tenant)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(n.running, probeTimeout)
	defer cancel()
	_, err = l.Propose(ctx, commitlog.ProbeCommand(actor))
	return err
}
