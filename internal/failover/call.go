package failover

import (
	"context"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/internal/apierr"
)

// Pauses between rounds of attempts.
const minBackoff, maxBackoff = 20 * time.Millisecond, time.Second

// A Policy says for how long a Call continues. With the zero value, it continues until its context
// ends.
type Policy struct {
	// Timeout ends the call if it makes no progress for this long. It does not interrupt an attempt.
	// 0 = no limit.
	Timeout time.Duration

	// SplitTimeout says that all attempts together must fit into Timeout, so that each takes at most
	// Call.AttemptTimeout. Otherwise each attempt of a Stream may take its IdleTimeout.
	SplitTimeout bool

	// FailFast tries each server only once, until the call makes progress.
	FailFast bool

	// Endless is for streams without an end, such as watches: Timeout starts again with each round.
	Endless bool

	// WaitForRateLimit continues while the caller is over its rate limit, unless FailFast applies.
	WaitForRateLimit bool
}

// A Call chooses the servers for the attempts of one request or stream: each server once in a round,
// with growing pauses between the rounds. One goroutine uses it.
type Call struct {
	pool       *Pool
	policy     Policy
	first      int           // index of the server to try first
	tried      serverSet     // in this round
	leaderless serverSet     // those of them that did not reach a leader
	backoff    time.Duration // before the next round
	deadline   time.Time     // of Policy.Timeout, zero = none
	stopped    bool

	best   error // the most informative error since the last progress
	bestBy *Server
}

// NewCall returns a Call that prefers the server with the index first.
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

// Run calls attempt with one server after another, until it succeeds, fails with an error that is not
// temporary, or the call ends. attempt returns the server that has answered, which is another one
// after a hedge. If several attempts failed, Run returns the most informative error. The server is the
// one that the result is from, nil = ctx had ended before.
func (c *Call) Run(ctx context.Context, attempt func(*Server) (*Server, error)) (*Server, error) {
	if err := ctx.Err(); err != nil {
		return nil, status.FromContextError(err).Err()
	}
	for {
		s := c.Next()
		c.tried.add(s)
		s, err := attempt(s)
		if err == nil {
			c.avoidLeaderless()
			return s, nil
		}
		if c.stopped || !IsTemporary(err) && !(c.policy.WaitForRateLimit && !c.policy.FailFast && IsRateLimit(err)) {
			return s, err
		}
		c.record(ctx, s, err)
		if !c.wait(ctx) {
			return c.bestBy, c.best
		}
	}
}

// record notes a temporary error.
func (c *Call) record(ctx context.Context, s *Server, err error) {
	ended := ctx.Err() != nil // then a timeout says nothing about s
	if c.best == nil || errorRank(err) >= errorRank(c.best) && !(ended && isCutOff(err)) {
		c.best, c.bestBy = err, s
	}
	if Reason(err) == apierr.NoLeader {
		c.leaderless.add(s)
	}
	if !ended && IsServerFailure(err) {
		c.pool.MarkDown(s)
	}
}

// wait returns when the next attempt may begin, and false if there is none.
func (c *Call) wait(ctx context.Context) bool {
	limited := !c.deadline.IsZero() && !c.policy.Endless
	switch {
	case ctx.Err() != nil || limited && time.Until(c.deadline) <= 0:
		return false
	case c.Next() != nil:
		return true
	case c.policy.FailFast:
		return false
	case limited && c.policy.SplitTimeout && time.Until(c.deadline) < 2*c.backoff: // an attempt needs time, too
		return false
	}
	timer := time.NewTimer(c.backoff/2 + rand.N(c.backoff/2+1))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
		return false
	case <-c.pool.closed.Done():
		return false
	}
	c.tried, c.leaderless, c.backoff = 0, 0, min(2*c.backoff, maxBackoff)
	if c.policy.Endless {
		c.restartTimeout()
	}
	return true
}

// avoidLeaderless makes later calls avoid the servers that did not reach a leader, after another
// one did. While there is no leader at all, no server is better than the others.
func (c *Call) avoidLeaderless() {
	for _, s := range c.pool.Servers {
		if c.leaderless.has(s) {
			c.pool.MarkDown(s)
		}
	}
}

// Next returns the best server that this round has not tried, nil = none is left.
func (c *Call) Next() *Server { return c.pool.pick(c.first, c.tried) }

// MarkTried counts an attempt that Run did not make, such as a hedge.
func (c *Call) MarkTried(s *Server) { c.tried.add(s) }

// Stop makes the current attempt the last one, because the request is not safe to repeat.
func (c *Call) Stop() { c.stopped = true }

// Progressed restarts the timeout and the round, after s has done a part of the work.
func (c *Call) Progressed(s *Server) {
	c.policy.FailFast = false
	c.first, c.tried, c.backoff, c.best = s.Index, 0, minBackoff, nil
	c.tried.add(s)
	c.restartTimeout()
}

// AttemptTimeout returns how long the current attempt on s may take. s may hang, so it leaves half of
// the remaining time if the call can still try another server that is as healthy. The call needs a
// Timeout, or ctx a deadline.
func (c *Call) AttemptTimeout(ctx context.Context, s *Server) time.Duration {
	deadline := c.deadline
	if d, ok := ctx.Deadline(); ok && (deadline.IsZero() || d.Before(deadline)) {
		deadline = d
	}
	var skip serverSet
	if c.policy.FailFast {
		skip = c.tried
	}
	skip.add(s)
	if other := c.pool.pick(0, skip); other != nil && other.rank() >= s.rank() {
		return time.Until(deadline) / 2
	}
	return time.Until(deadline)
}
