//go:build linux

package histories

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/pemba-authz/pemba/internal/wait"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// maxTimeError is how far a decision time may deviate from the real time while clocks are wrong. It is
	// generous, because the cluster's time runs at half speed while the clocks are behind, and so falls
	// behind too.
	maxTimeError = 5 * time.Minute
	// maxHealedError is how far a decision time may deviate from the real time once all clocks are correct
	// again.
	maxHealedError = time.Second
	// clockJumpTime is the minimum time that clocks stay wrong after a jump. It is long enough for the nodes
	// to compare their clocks.
	clockJumpTime = 2500 * time.Millisecond
	// clockReactionTime is how long a node may take to notice a wrong clock or to serve a request. It allows
	// for delays from other faults.
	clockReactionTime = 20 * time.Second
	// slewRate is the number of seconds that it takes to correct one second of clock error gradually. The
	// value is chrony's default.
	slewRate = 12
)

// clockJumps lists the amounts by which a clock may jump. All are far above maxTimeError.
var clockJumps = []time.Duration{15 * time.Minute, time.Hour, 365 * 24 * time.Hour}

// jumpClocks sets the clocks of one, some or all nodes far ahead or far behind.
func (nem *nemesis) jumpClocks(ctx context.Context, _ *node) error {
	order := nem.rand.Perm(len(nem.cluster.nodes))
	jump := clockJumps[nem.rand.IntN(len(clockJumps))]
	if nem.rand.IntN(2) == 0 {
		jump = -jump
	}
	return nem.shiftClocks(ctx, order[:1+nem.rand.IntN(len(order))], jump)
}

func (nem *nemesis) jumpAllClocksAhead(ctx context.Context, _ *node) error {
	return nem.shiftClocks(ctx, nem.rand.Perm(len(nem.cluster.nodes)), clockJumps[nem.rand.IntN(len(clockJumps))])
}

// stepAllClocks steps all clocks by a few seconds, as a wrong NTP server does.
func (nem *nemesis) stepAllClocks(ctx context.Context, _ *node) error {
	limit := int(maxClockError.Milliseconds())
	return nem.shiftClocks(ctx, nem.rand.Perm(len(nem.cluster.nodes)), nem.randomDuration(-limit, limit))
}

// slewClock sets n's clock back, and then corrects it as NTP does. The wall clock and the monotonic clock
// both run fast for a while, and a final step removes the remaining error.
func (nem *nemesis) slewClock(ctx context.Context, n *node) error {
	const interval = 50 * time.Millisecond
	// The monotonic clock never goes back, so start from the offset that earlier slews left. The file does
	// not exist before the first slew.
	text, _ := os.ReadFile(filepath.Join(n.control(), "mono"))
	gained, _ := time.ParseDuration(string(text))
	behind := nem.randomDuration(100, int(maxClockError.Milliseconds()))
	err := nem.enableFault(n, "clock", (-behind).String())
	for steps := nem.randomDuration(1000, 8000) / interval; steps > 0 && behind > 0 && wait.Sleep(ctx, interval); steps-- {
		behind -= interval / slewRate
		gained += interval / slewRate
		err = errors.Join(err, nem.enableFault(n, "clock", (-behind).String()), nem.enableFault(n, "mono", gained.String()))
	}
	return errors.Join(err, nem.disableFault(n, "clock"), nem.awaitRightTime(context.WithoutCancel(ctx)))
}

// leapClocks makes n's wall clock and monotonic clock both jump a day ahead, as a faulty virtual machine
// migration does. It then corrects the wall clock, as NTP does, and tries to make n the leader. It returns an
// error if any node's time stays wrong.
func (nem *nemesis) leapClocks(ctx context.Context, n *node) error {
	detached := context.WithoutCancel(ctx)
	// The monotonic clock never goes back, so start from the offset that earlier leaps left. The file does
	// not exist before the first leap.
	text, _ := os.ReadFile(filepath.Join(n.control(), "leap"))
	gained, _ := time.ParseDuration(string(text))
	gained += 24 * time.Hour
	grants := nem.grantBriefly(detached)
	err := nem.enableFault(n, "leap", gained.String())
	wait.Sleep(detached, clockJumpTime)
	revoked := nem.revoke(detached, grants)
	nem.hold(ctx)
	err = errors.Join(err, nem.enableFault(n, "leap-repair", (-gained).String()), nem.awaitRightTime(detached), nem.transfer(detached, n))
	return errors.Join(err, nem.awaitRightTime(detached), nem.requireRevoked(detached, revoked))
}

// shiftClocks shifts the clocks of the nodes with the given indexes by jump for a while, and revokes some
// grants in the meantime. It returns an error if a node's decision time is too far off, or if a revoked grant
// comes back.
func (nem *nemesis) shiftClocks(ctx context.Context, indexes []int, jump time.Duration) error {
	// Finish the checks even if the run ends, so that no violation is missed.
	detached := context.WithoutCancel(ctx)
	grants := nem.grantBriefly(detached)
	var err error
	for _, i := range indexes {
		err = errors.Join(err, nem.enableFault(nem.cluster.nodes[i], "clock", jump.String()))
	}
	wait.Sleep(detached, clockJumpTime)
	revoked := nem.revoke(detached, grants)
	nem.hold(ctx)
	for _, n := range nem.cluster.nodes {
		// Ignore errors: another fault may have stopped the node, and a node rejects checks if the majority
		// disagrees with its clock.
		if ahead, checkErr := nem.timeAhead(detached, n); checkErr == nil && (ahead < -maxTimeError || ahead > max(jump, 0)+maxTimeError) {
			err = errors.Join(err, fmt.Errorf("time: %s decides at a time that is %v ahead", n.name(), ahead))
		}
		if 2*len(indexes) < len(nem.cluster.nodes) {
			err = errors.Join(err, nem.awaitOutvoted(detached, n))
		}
	}
	for _, i := range indexes {
		err = errors.Join(err, nem.disableFault(nem.cluster.nodes[i], "clock"))
	}
	return errors.Join(err, nem.awaitRightTime(detached), nem.requireRevoked(detached, revoked))
}

// awaitOutvoted waits until n's decision time is no longer far in the future. A node may trust its own fast
// clock until it hears from a majority of nodes that agree on the time.
func (nem *nemesis) awaitOutvoted(ctx context.Context, n *node) error {
	limited, cancel := context.WithTimeout(ctx, clockReactionTime)
	defer cancel()
	return retryUntil(limited, func() error {
		if ahead, err := nem.timeAhead(ctx, n); err == nil && ahead > maxTimeError {
			return fmt.Errorf("time: a minority of clocks is ahead, but %s decides at a time that is %v ahead", n.name(), ahead)
		}
		return nil
	})
}

// awaitRightTime waits until every node serves checks again, and returns an error if a node's decision time
// differs from the real time. The cluster must recover without an operator's help.
func (nem *nemesis) awaitRightTime(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*nodeTimeout)
	defer cancel()
	// Give the nodes time to poll their fault control files.
	wait.Sleep(ctx, 50*time.Millisecond)
	for _, n := range nem.cluster.nodes {
		var ahead time.Duration
		err := retryUntil(ctx, func() (err error) {
			ahead, err = nem.timeAhead(ctx, n)
			return err
		})
		if err != nil {
			return fmt.Errorf("time: %s does not answer although all clocks are right: %w", n.name(), err)
		}
		if ahead.Abs() > maxHealedError {
			return fmt.Errorf("time: it stays %v ahead on %s although all clocks are right", ahead, n.name())
		}
	}
	return nil
}

// timeAhead sends a check to n and returns how far its decision time is ahead of the real time. The result is
// negative if the node is behind, and 0 if the decision time lies between the start and the end of the
// request.
func (nem *nemesis) timeAhead(ctx context.Context, n *node) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	began := time.Now()
	reply, err := pb.NewPermissionServiceClient(nem.cluster.conns[n.index]).Check(ctx, &pb.CheckRequest{
		Object:      tuplepb.Object(tuple.Object{Type: "doc", ID: "clock"}),
		Permission:  "view",
		Subject:     tuplepb.Subject(tuple.Subject{Type: "user", ID: "clock"}),
		Consistency: consistency(latest, ""),
	})
	if err != nil {
		return 0, err
	}
	decided := reply.GetDecisionTime().AsTime()
	return max(time.Until(decided), 0) + min(decided.Sub(began), 0), nil
}
