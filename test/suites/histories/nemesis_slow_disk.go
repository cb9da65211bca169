//go:build linux

package histories

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/pemba-authz/pemba/internal/wait"
)

// hangDisk makes the synced writes of n hang for a while.
func (nem *nemesis) hangDisk(ctx context.Context, n *node) error {
	if err := nem.enableFault(n, "hang", ""); err != nil {
		return err
	}
	wait.Sleep(ctx, nem.randomDuration(1000, 6000))
	return nem.disableFault(n, "hang")
}

// hangAllDisks makes the synced writes of all nodes hang for a while.
func (nem *nemesis) hangAllDisks(ctx context.Context, _ *node) error {
	return nem.stallWhile(func() error {
		wait.Sleep(ctx, nem.randomDuration(1000, 6000))
		return nil
	})
}

// requireReadsInAStall makes all disks hang for 50 seconds, and returns an error unless some node still
// serves checks at the end. Do not combine it with other faults, because no leader can be elected while the
// disks hang.
func (nem *nemesis) requireReadsInAStall(ctx context.Context, _ *node) error {
	ctx = context.WithoutCancel(ctx)
	if nem.cluster.leader(ctx) == nil {
		return nil
	}
	return nem.stallWhile(func() (err error) {
		wait.Sleep(ctx, 50*time.Second)
		for _, n := range nem.cluster.nodes {
			if _, err = nem.timeAhead(ctx, n); err == nil {
				return nil
			}
		}
		return fmt.Errorf("no node answers while all disks hang: %w", err)
	})
}

// stallWhile calls f while the synced writes of all nodes hang.
func (nem *nemesis) stallWhile(f func() error) error {
	var err error
	for _, n := range nem.cluster.nodes {
		err = errors.Join(err, nem.enableFault(n, "hang", ""))
	}
	err = errors.Join(err, f())
	for _, n := range nem.cluster.nodes {
		err = errors.Join(err, nem.disableFault(n, "hang"))
	}
	return err
}

// freezeAll suspends all nodes for half a minute in the middle of a disk write. Their disks are healthy, so
// no node may exit after it resumes. The suspension lasts its full time even if the run ends.
func (nem *nemesis) freezeAll(ctx context.Context, _ *node) error {
	var err error
	// forAll calls f for each node, and then sleeps for d.
	forAll := func(f func(*node) error, d time.Duration) {
		for _, n := range nem.cluster.nodes {
			err = errors.Join(err, f(n))
		}
		wait.Sleep(context.WithoutCancel(ctx), d)
	}
	forAll(func(n *node) error { return nem.enableFault(n, "hang", "") }, 300*time.Millisecond)
	forAll(func(n *node) error { return n.signal(syscall.SIGSTOP, false) }, 32*time.Second)
	forAll(func(n *node) error { return n.signal(syscall.SIGCONT, false) }, 500*time.Millisecond)
	forAll(func(n *node) error { return nem.disableFault(n, "hang") }, 0)
	return err
}

// slowAllDisks slows down the disks of all nodes by the same amount for a while.
func (nem *nemesis) slowAllDisks(ctx context.Context, _ *node) error {
	delay := nem.randomDuration(200, 1200).String()
	var err error
	for _, n := range nem.cluster.nodes {
		err = errors.Join(err, nem.enableFault(n, "slow", delay))
	}
	nem.hold(ctx)
	for _, n := range nem.cluster.nodes {
		err = errors.Join(err, nem.disableFault(n, "slow"))
	}
	return err
}

// replacementTimeout is how long a node with a slow or hanging disk may remain the leader. It is generous
// because test machines can be busy.
const replacementTimeout = 15 * time.Second

// requireReplacement makes the disk of the leader n either hang or take a second for each write. It returns
// an error unless another node takes over as leader. Do not combine it with other faults, which could prevent
// the takeover.
func (nem *nemesis) requireReplacement(ctx context.Context, n *node) error {
	hook := []string{"hang", "slow"}[nem.rand.IntN(2)]
	if err := nem.enableFault(n, hook, "1s"); err != nil {
		return err
	}
	wait, cancel := context.WithTimeout(context.WithoutCancel(ctx), replacementTimeout)
	defer cancel()
	err := retryUntil(wait, func() error {
		if leader := nem.cluster.leader(wait); leader == nil || leader == n {
			return fmt.Errorf("the leader is not replaced within %v of the fault %q", replacementTimeout, hook)
		}
		return nil
	})
	return errors.Join(err, nem.disableFault(n, hook))
}
