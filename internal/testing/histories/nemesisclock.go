//go:build linux

package histories

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// maxTimeError is how far the time of a decision may be from the real time. It is generous, because
	// the time does not advance while all nodes are down and their clocks are behind.
	maxTimeError = 2 * time.Minute
	// clockJumpTime is the minimum duration of a jump. It lets the leader notice the jump.
	clockJumpTime = 2500 * time.Millisecond
	// clockHealTime is how long the time may take to return after the clocks have, if no node restarts.
	clockHealTime = 20 * time.Second
)

// clockJumps are the sizes of the jumps. All are far above maxTimeError.
var clockJumps = []time.Duration{15 * time.Minute, time.Hour, 365 * 24 * time.Hour}

// jumpClocks sets the clocks of one, some or all nodes far ahead or far behind.
func (m *nemesis) jumpClocks(ctx context.Context, _ *node) error {
	order := m.rand.Perm(len(m.cluster.nodes))
	jump := clockJumps[m.rand.IntN(len(clockJumps))]
	if m.rand.IntN(2) == 0 {
		jump = -jump
	}
	return m.shiftClocks(ctx, order[:1+m.rand.IntN(len(order))], jump)
}

func (m *nemesis) jumpAllClocksAhead(ctx context.Context, _ *node) error {
	return m.shiftClocks(ctx, m.rand.Perm(len(m.cluster.nodes)), clockJumps[m.rand.IntN(len(clockJumps))])
}

// shiftClocks shifts the clocks of the nodes with the given indexes for a while, and then waits until the
// cluster's time is right again. It returns an error if the cluster breaks a guarantee about its time.
func (m *nemesis) shiftClocks(ctx context.Context, indexes []int, jump time.Duration) error {
	var err error
	for _, i := range indexes {
		err = errors.Join(err, m.enableFault(m.cluster.nodes[i], "clock", jump.String()))
	}
	// The checks also run if ctx ends, so that the end of a run cannot hide a violation.
	detached := context.WithoutCancel(ctx)
	pause(detached, clockJumpTime)
	m.hold(ctx)
	for _, n := range m.cluster.nodes {
		ahead, askErr := m.timeAhead(detached, n)
		switch {
		case askErr != nil:
			// Another fault may have stopped the node.
		case ahead < -maxTimeError:
			err = errors.Join(err, fmt.Errorf("time: %s decides at a time that is %v behind", n.name(), -ahead))
		case ahead > maxTimeError && (jump < 0 || 2*len(indexes) < len(m.cluster.nodes) && !m.hasRestarted()):
			err = errors.Join(err, fmt.Errorf("time: a minority of clocks is ahead, but %s decides at a time that is %v ahead", n.name(), ahead))
		}
	}
	for _, i := range indexes {
		err = errors.Join(err, m.disableFault(m.cluster.nodes[i], "clock"))
	}
	return errors.Join(err, m.awaitRightTime(detached))
}

// hasRestarted reports whether any node has been started more than once.
func (m *nemesis) hasRestarted() bool {
	return slices.ContainsFunc(m.cluster.nodes, func(n *node) bool { return n.starts.Load() > 1 })
}

// awaitRightTime waits until every node decides at the real time. After restarts, the cluster may be
// unable to tell a jump from downtime, so awaitRightTime then acts as the operator.
func (m *nemesis) awaitRightTime(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*nodeTimeout)
	defer cancel()
	began := time.Now()
	for _, n := range m.cluster.nodes {
		var staysAhead error
		err := retryUntil(ctx, func() error {
			ahead, err := m.timeAhead(ctx, n)
			switch {
			case err != nil || ahead.Abs() <= maxTimeError:
				return err
			case m.hasRestarted():
				return errors.Join(fmt.Errorf("it is %v ahead", ahead), m.resetTime(ctx, n))
			case time.Since(began) > clockHealTime:
				staysAhead = fmt.Errorf("time: it stays %v ahead on %s although all clocks are right", ahead, n.name())
				return nil
			}
			return fmt.Errorf("it is %v ahead", ahead)
		})
		if err != nil {
			return fmt.Errorf("the time of %s does not become right: %w", n.name(), err)
		}
		if staysAhead != nil {
			return staysAhead
		}
	}
	return nil
}

// resetTime resets the cluster's time through n, if n's alarm asks for that.
func (m *nemesis) resetTime(ctx context.Context, n *node) error {
	status, err := m.cluster.status(ctx, n)
	if err != nil {
		return err
	}
	if !hasAlarm(status, member.AlarmClockWrong) {
		return errors.New("there is no alarm")
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	service := pb.NewClusterServiceClient(m.cluster.conns[n.index])
	plan, err := service.ResetTime(ctx, &pb.ResetTimeRequest{})
	if err != nil {
		return err
	}
	_, err = service.ResetTime(ctx, &pb.ResetTimeRequest{Confirm: plan.GetAhead()})
	return err
}

// timeAhead returns how far the time at which n decides a check is ahead of the real time.
func (m *nemesis) timeAhead(ctx context.Context, n *node) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	reply, err := pb.NewPermissionServiceClient(m.cluster.conns[n.index]).Check(ctx, &pb.CheckRequest{
		Object: wireObject(tuple.Object{Type: "doc", ID: "clock"}), Permission: "view",
		Subject: wireSubject(tuple.Subject{Type: "user", ID: "clock"}), Consistency: consistency(latest, ""),
	})
	if err != nil {
		return 0, err
	}
	return time.Until(reply.GetDecisionTime().AsTime()), nil
}
