//go:build linux

package histories

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pemba-authz/pemba/internal/wait"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
)

// failoverResult describes how clients were affected when the cluster lost its leader.
type failoverResult struct {
	// pause is how long writes were unavailable. It runs from the loss of the leader until the first
	// acknowledgment of a write that started after the loss.
	pause time.Duration
	// reads counts the checks sent to the surviving nodes during the failover, at consistency "any".
	reads int
	// failed holds the errors of the checks that failed.
	failed []string
}

// failoverResults holds the results of several failovers.
type failoverResults []failoverResult

func (r failoverResults) pauses() []time.Duration {
	var out []time.Duration
	for _, x := range r {
		out = append(out, x.pause)
	}
	slices.Sort(out)
	return out
}

func (r failoverResults) median() time.Duration  { return r.pauses()[len(r)/2] }
func (r failoverResults) longest() time.Duration { return r.pauses()[len(r)-1] }

func (r failoverResults) failed() []string {
	var out []string
	for _, x := range r {
		out = append(out, x.failed...)
	}
	return out
}

func (r failoverResults) String() string {
	reads := 0
	for _, x := range r {
		reads += x.reads
	}
	var all []string
	for _, p := range r.pauses() {
		all = append(all, p.Round(time.Millisecond).String())
	}
	return fmt.Sprintf("%d losses of the leader: writes paused for %v in the median, %v at most (%s); of %d reads at any on the other nodes %d failed",
		len(r), r.median().Round(time.Millisecond), r.longest().Round(time.Millisecond), strings.Join(all, " "), reads, len(r.failed()))
}

// writers is the number of clients that write during a failover.
const writers = 8

// loseLeader terminates the leader with sig while clients write and read, and measures the effect on the
// clients. It restarts the former leader after writes have resumed.
func (r *run) loseLeader(ctx context.Context, sig syscall.Signal) (failoverResult, error) {
	if err := retryUntil(ctx, func() error { return r.cluster.checkHealthy(ctx) }); err != nil {
		return failoverResult{}, err
	}
	leader := r.cluster.leader(ctx)
	if leader == nil {
		return failoverResult{}, fmt.Errorf("there is no leader")
	}

	// Start writers, and a reader for each node but the leader.
	load, stop := context.WithCancel(ctx)
	defer stop()
	var lost atomic.Int64 // when the leader was terminated
	first := make(chan timestamp, 1)
	var wg sync.WaitGroup
	for range writers {
		c := r.newClient()
		wg.Go(func() { c.writeUntilLost(load, &lost, first) })
	}

	var result failoverResult
	var mu sync.Mutex
	for _, n := range r.cluster.nodes {
		if n == leader {
			continue
		}
		c := r.newClient()
		wg.Go(func() {
			reads, failed := c.readAny(load, n)
			mu.Lock()
			defer mu.Unlock()
			result.reads += reads
			result.failed = append(result.failed, failed...)
		})
	}

	// Terminate the leader after a second of normal load, and wait for the next successful write.
	wait.Sleep(ctx, time.Second)
	lost.Store(int64(r.history.now()))
	if err := leader.signal(sig, true); err != nil {
		return result, err
	}
	select {
	case resumedAt := <-first:
		result.pause = time.Duration(resumedAt) - time.Duration(lost.Load())
	case <-ctx.Done():
		return result, fmt.Errorf("writes do not resume: %w", ctx.Err())
	}

	wait.Sleep(ctx, time.Second)
	stop()
	wg.Wait()
	leader.end(nodeTimeout)
	return result, r.cluster.start(leader)
}

// writeUntilLost writes to a register until ctx ends, in order to detect when writes resume after a failover.
// The caller sets *lost to the time when it terminated the leader. For each successful write that started
// later, writeUntilLost tries to send the acknowledgment time on the given channel.
func (c *client) writeUntilLost(ctx context.Context, lost *atomic.Int64, first chan<- timestamp) {
	for n := 0; ctx.Err() == nil; n++ {
		w := c.write(ctx, touch(registerTuple(c.number%registers, fmt.Sprintf("c%d-%d", c.number, n))))
		lostAt := lost.Load()
		if w.outcome == done && lostAt != 0 && int64(w.call) > lostAt {
			select {
			case first <- w.ret:
			default:
			}
		}
	}
}

// readAny sends checks at consistency "any" to n until ctx ends. It returns the number of checks sent and the
// error messages of the failed checks.
func (c *client) readAny(ctx context.Context, n *node) (reads int, failed []string) {
	q := randomQuery(c.rand)
	for wait.Sleep(ctx, 2*time.Millisecond) {
		attempt, cancel := context.WithTimeout(context.WithoutCancel(ctx), attemptTimeout)
		_, err := pb.NewPermissionServiceClient(c.cluster.conns[n.index]).Check(attempt, &pb.CheckRequest{
			Object:     tuplepb.Object(q.Object),
			Permission: q.Permission,
			Subject:    tuplepb.Subject(q.Subjects[0]),
		})
		cancel()
		reads++
		if err != nil {
			failed = append(failed, fmt.Sprintf("on %s: %v", n.name(), err))
		}
	}
	return reads, failed
}
