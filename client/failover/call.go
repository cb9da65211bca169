package failover

import (
	"context"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc/status"
)

// minBackoff and maxBackoff bound the delay between two rounds of attempts.
const minBackoff, maxBackoff = 20 * time.Millisecond, time.Second

// A Policy controls how a Call retries and when it gives up. With the zero value, a Call retries until its
// context ends.
type Policy struct {
	// Timeout ends the call if it makes no progress for this long. It does not interrupt an attempt.
	// If it is 0, there is no limit.
	Timeout time.Duration

	// SplitTimeout makes all attempts share one Timeout. Each attempt then waits at most Call.AttemptTimeout
	// for its first response. By default, each attempt of a Stream may wait for the full IdleTimeout.
	SplitTimeout bool

	// FailFast makes the call try each server only once, and give up instead of waiting out a rate limit. It
	// stops applying once the call has made progress.
	FailFast bool

	// Endless marks a stream that never completes, such as a watch. Timeout then restarts with each round.
	Endless bool

	// RenewsKey is true if each attempt gets a fresh API key. If the key expires in the middle of a Stream,
	// the stream is then reopened.
	RenewsKey bool

	// Edge, if not nil, is tried first in each round, before the servers of the Pool. It requires Timeout or
	// a context deadline.
	Edge *Edge

	// IsMerged marks a batch that combines checks from several callers. If the edge rejects such a batch with
	// NOT_SERVED_BY_EDGE, the batch does not fall back to the cluster. The callers retry individually
	// instead, since the edge may be able to serve most of them.
	IsMerged bool
}

// A Call chooses the server for each attempt of one request or stream. It works in rounds: each round tries
// every server once, with exponential backoff between rounds. A Call is not safe for concurrent use.
type Call struct {
	pool   *Pool
	policy Policy
	// first is the index of the server to try first.
	first int
	// tried holds the servers tried in this round. leaderless is the subset that reported having no leader.
	tried      serverSet
	leaderless serverSet
	// busy holds the servers that the call must never try. A hedged request uses it to avoid the server that
	// is already working on the request.
	busy serverSet
	// backoff is the maximum delay before the next round.
	backoff time.Duration
	// deadline is when Policy.Timeout expires. It is zero if there is no timeout.
	deadline time.Time
	// isExtended is true if Extend has restarted the timeout since the last progress.
	isExtended bool
	stopped    bool
	edge       edgeState

	// bestErr is the most informative error since the call last made progress. bestErrServer returned it.
	bestErr       error
	bestErrServer *Server
}

// NewCall returns a Call that prefers p.Servers[first].
func (p *Pool) NewCall(first int, policy Policy) Call {
	c := Call{pool: p, policy: policy, first: first, backoff: minBackoff}
	c.restartTimeout()
	return c
}

func (c *Call) restartTimeout() {
	if c.policy.Timeout > 0 {
		c.deadline = time.Now().Add(c.policy.Timeout)
	}
}

// Run calls the attempt function with one server after another. It stops when an attempt succeeds or fails
// permanently, or when the Policy or ctx ends the call. Each attempt returns the server that responded, which
// may be a different server if the request was hedged.
//
// Run returns the server that produced the result, or nil if ctx had already ended. If all attempts failed
// with temporary errors, it returns the most informative error.
func (c *Call) Run(ctx context.Context, attempt func(*Server) (*Server, error)) (*Server, error) {
	if err := ctx.Err(); err != nil {
		return nil, status.FromContextError(err).Err()
	}

	for {
		s := c.choose(ctx)
		c.tried.add(s)
		s, err := attempt(s)
		if err == nil {
			c.avoidLeaderless()
			return s, nil
		}

		if c.stopped {
			return s, err
		}
		if s.IsEdge() && ctx.Err() == nil && c.leaveEdge(ctx, s, err) {
			continue
		}

		if IsRateLimit(err) {
			c.bestErr, c.bestErrServer = err, s
			if !c.waitForRateLimit(ctx, s, retryDelay(err)) {
				return s, err
			}
			continue
		}

		if !IsTemporary(err) {
			return s, err
		}
		c.record(ctx, s, err)
		if !c.wait(ctx) {
			return c.bestErrServer, c.bestErr
		}
	}
}

// record handles a temporary error from s. It keeps the error if it is the most informative so far, and
// marks s as down if s is at fault.
func (c *Call) record(ctx context.Context, s *Server, err error) {
	// Once ctx has ended, a timeout says nothing about the server.
	ended := ctx.Err() != nil
	if c.bestErr == nil || (errorRank(err) >= errorRank(c.bestErr) && !(ended && isTimeoutOrCanceled(err))) {
		c.bestErr, c.bestErrServer = err, s
	}
	if lacksQuorum(Reason(err)) {
		c.leaderless.add(s)
	}
	if !ended && IsServerFailure(err) {
		c.pool.MarkDown(s)
	}
}

// wait blocks until the next attempt may begin. It returns false if the call should give up.
func (c *Call) wait(ctx context.Context) bool {
	limited := !c.deadline.IsZero() && !c.policy.Endless
	switch {
	case ctx.Err() != nil || (limited && time.Until(c.deadline) <= 0):
		return false
	case c.Next() != nil:
		// This round has a server left to try.
		return true
	case c.policy.FailFast:
		return false
	case limited && c.policy.SplitTimeout && time.Until(c.deadline) < 2*c.backoff:
		// The backoff would leave too little time for another attempt.
		return false
	}
	return c.sleep(ctx, c.backoff/2+rand.N(c.backoff/2+1))
}

// waitForRateLimit sleeps for the retry delay that s has requested, plus jitter, and makes s the next server
// to try. It returns false immediately if the call would have no time left for that attempt.
func (c *Call) waitForRateLimit(ctx context.Context, s *Server, delay time.Duration) bool {
	// The jitter grows with each rejection, so that many callers do not retry at the same moment.
	jitter := c.backoff
	deadline, hasDeadline := ctx.Deadline()
	if !c.deadline.IsZero() && !c.policy.Endless && (!hasDeadline || c.deadline.Before(deadline)) {
		deadline, hasDeadline = c.deadline, true
	}
	if hasDeadline {
		spare := time.Until(deadline) - delay - minBackoff
		jitter = min(jitter, spare/2)
	}
	if c.policy.FailFast || jitter <= 0 {
		return false
	}
	c.prefer(s)
	return c.sleep(ctx, delay+rand.N(jitter))
}

// prefer makes s the first server of the Pool to try.
func (c *Call) prefer(s *Server) {
	if !s.IsEdge() {
		c.first = s.Index
	}
}

// sleep waits for d, and then begins a new round of attempts. It returns false if ctx ends or the Pool is
// closed in the meantime.
func (c *Call) sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
		return false
	case <-c.pool.closed.Done():
		return false
	}
	c.tried = 0
	c.leaderless = 0
	c.edge.isOver = false
	c.backoff = min(2*c.backoff, maxBackoff)
	if c.policy.Endless {
		c.restartTimeout()
	}
	return true
}

// avoidLeaderless marks servers as down if they reported having no leader or no database in this round. It is
// called only after another server has succeeded, which shows that the problem is not cluster-wide.
func (c *Call) avoidLeaderless() {
	for _, s := range c.pool.Servers {
		if c.leaderless.has(s) {
			c.pool.MarkDown(s)
		}
	}
}

// Next returns the best server that this round has not tried, or nil if it has tried them all.
func (c *Call) Next() *Server { return c.pool.pick(c.first, c.tried|c.busy) }

// MarkTried records that s was tried in this round outside of Run, for example by a hedged request.
func (c *Call) MarkTried(s *Server) { c.tried.add(s) }

// Stop makes the current attempt the last one.
func (c *Call) Stop() { c.stopped = true }

// StopAfterFailure ends a call that is not safe to retry, after its attempt on s has failed with err. If err
// indicates a problem with s, later calls avoid that server.
func (c *Call) StopAfterFailure(ctx context.Context, s *Server, err error) {
	c.record(ctx, s, err)
	c.Stop()
}

// Progressed tells the call that s has done part of the work. It restarts the timeout and begins a new
// round in which s counts as tried. FailFast no longer applies afterwards.
func (c *Call) Progressed(s *Server) {
	c.policy.FailFast = false
	c.prefer(s)
	c.tried = 0
	c.backoff = minBackoff
	c.bestErr = nil
	c.isExtended = false
	c.tried.add(s)
	c.restartTimeout()
}

// Extend restarts the timeout after a server has stopped responding, and reports whether it did. Streams that
// cannot be hedged need this, because one unresponsive server uses up their whole timeout.
//
// The error must be a Watchdog timeout, and there must be another server to try. After one extension, the
// call must make progress before it gets another.
func (c *Call) Extend(err error) bool {
	if err != errNoResponse || c.isExtended || c.Next() == nil { //nolint:errorlint // a wrapped timeout belongs to another call
		return false
	}
	c.isExtended = true
	c.restartTimeout()
	return true
}

// AttemptTimeout returns how long the current attempt on s may take. A cluster node gets all of the remaining
// time. An edge gets less, to leave time for a fallback to the cluster. Either Policy.Timeout or a deadline
// on ctx must be set.
func (c *Call) AttemptTimeout(ctx context.Context, s *Server) time.Duration {
	if s.IsEdge() {
		return c.edgeTimeout(ctx)
	}
	return c.remaining(ctx)
}

// remaining returns the time until Policy.Timeout expires or ctx ends.
func (c *Call) remaining(ctx context.Context) time.Duration {
	deadline := c.deadline
	if d, ok := ctx.Deadline(); ok && (deadline.IsZero() || d.Before(deadline)) {
		deadline = d
	}
	return time.Until(deadline)
}
