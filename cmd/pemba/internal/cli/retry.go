package cli

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
)

// Pauses between rounds of attempts.
const FirstPause, longestPause = 50 * time.Millisecond, time.Second

// Retry decides when a broken stream is opened again: once on each server and, if it has begun, again
// and again until there is no progress for --timeout. One goroutine uses it.
type Retry struct {
	servers *Servers
	Started bool // try all servers again, until end
	Endless bool // try all servers again, without end
	Once    bool // no other attempt after a request was sent
	sent    bool // a request was sent

	deadline  time.Time // without progress, there is no attempt after it
	remaining int       // servers that this round has not tried
	pause     time.Duration
	best      error // the most informative error since the last progress
}

func (s *Servers) NewRetry() *Retry {
	return &Retry{servers: s, deadline: time.Now().Add(s.Timeout), remaining: len(s.Addrs), pause: FirstPause}
}

// AttemptTimeout returns how long the next attempt may take until it makes progress. The remaining servers share
// the remaining time equally, as in servers.round.
func (r *Retry) AttemptTimeout() time.Duration {
	return time.Until(r.deadline) / time.Duration(r.remaining)
}

// Progressed restarts --timeout.
func (r *Retry) Progressed() {
	r.Started, r.pause, r.best = true, FirstPause, nil
	r.deadline, r.remaining = time.Now().Add(r.servers.Timeout), len(r.servers.Addrs)
}

// Next selects the next server and waits until the next attempt may begin. If there is none, it returns
// the most informative error so far. err is that of the last attempt.
func (r *Retry) Next(ctx context.Context, err error) error {
	if ctx.Err() != nil || !IsResumable(err) && !(r.Started && isRateLimited(err)) || r.Once && r.sent {
		return err
	}
	r.best = bestError(r.best, err)
	r.servers.Advance()
	if r.remaining--; r.remaining > 0 {
		return nil
	}
	if !r.Started || !r.Endless && time.Until(r.deadline) < 2*r.pause {
		return r.best
	}
	if err := Sleep(ctx, r.pause); err != nil {
		return err
	}
	r.remaining, r.pause = len(r.servers.Addrs), min(2*r.pause, longestPause)
	if r.Endless {
		r.deadline = time.Now().Add(r.servers.Timeout)
	}
	return nil
}

// Sleep returns after d, or with ctx's error.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// IsResumable reports whether a stream that ended with err can continue, on the same or on another server.
func IsResumable(err error) bool {
	if IsUnreachable(err) || isUnknownOutcome(err) {
		return true
	}
	switch CodeOf(err) {
	case codes.Canceled: // by a server that stops; the caller knows whether it was itself
		return true
	case codes.ResourceExhausted:
		switch RemoteReason(err) {
		case "SLOW_READER", "TOO_MANY_READS", "TOO_MANY_STREAMS", "OVERLOADED":
			return true
		}
	}
	return false
}
