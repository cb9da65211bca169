package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

// TimeAhead returns how far the cluster's time is ahead of the clocks of a majority of the voters, or 0
// if it is not. It fails with a *RefusedError if no majority answers. It may be called on any member.
func (n *Node) TimeAhead(ctx context.Context) (time.Duration, error) {
	ahead, _, err := n.measureTimeAhead(ctx)
	return ahead, err
}

// measureTimeAhead implements TimeAhead. It also returns the version of the store.Clock that was measured.
func (n *Node) measureTimeAhead(ctx context.Context) (ahead time.Duration, version uint64, err error) {
	defer work.Suspend(ctx).Resume(ctx)
	_, setting := n.clock.read()
	clocks := n.readVoterClocks(ctx, setting.version)
	if !setting.isKnown || !clocks.HasQuorum() {
		return 0, 0, &RefusedError{apierr.OperationRefused, "the cluster's time cannot be compared with the clocks of a majority of the voters",
			`wait until "pemba cluster status" shows a majority, and try again`}
	}
	if clocks.Offset() >= -member.MaxSlew {
		return 0, setting.version, nil
	}
	return -clocks.Offset(), setting.version, nil
}

// ResetTime sets the cluster's time back to that of the voters' clocks. confirmed is the result of TimeAhead
// that the operator has accepted. If the clocks have changed since, ResetTime fails with a *RefusedError.
// caller and address identify the operator in the audit trail. ResetTime may be called on any member.
func (n *Node) ResetTime(ctx context.Context, confirmed time.Duration, caller, address string) error {
	ahead, version, err := n.measureTimeAhead(ctx)
	if err != nil {
		return err
	}
	const fix = `run "pemba cluster reset-time" again`
	if ahead == 0 || (ahead-confirmed).Abs() > member.MaxSlew {
		message := fmt.Sprintf("the cluster's time is now %v ahead of the voters' clocks, not %v", ahead.Round(time.Second), confirmed.Round(time.Second))
		return &RefusedError{apierr.OperationRefused, message, fix}
	}
	out, err := n.ProposeReserved(ctx, store.Command{
		Kind: store.KindTime, Actor: caller, Address: address, TimeChange: store.TimeChange{Kind: store.TimeReset, By: ahead, Version: version},
	})
	if err == nil && out.Code == store.CodePrecondition {
		return &RefusedError{apierr.OperationRefused, out.Detail, fix}
	}
	if err := errors.Join(err, out.Err()); err != nil {
		return err
	}
	return n.Wait(ctx, out.Revision)
}
