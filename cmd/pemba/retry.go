package main

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
)

// Pauses between rounds of attempts.
const firstPause, longestPause = 50 * time.Millisecond, time.Second

// retry decides when a broken stream is opened again: once on each server and, if it has begun, again
// and again until there is no progress for --timeout. One goroutine uses it.
type retry struct {
	servers *servers
	begun   bool // try all servers again, until end
	endless bool // try all servers again, without end
	once    bool // no other attempt after a request was sent
	sent    bool // a request was sent

	end   time.Time // without progress, there is no attempt after it
	left  int       // servers that this round has not tried
	pause time.Duration
	said  error // the most informative error since the last progress
}

func (s *servers) retry() *retry {
	return &retry{servers: s, end: time.Now().Add(s.timeout), left: len(s.addrs), pause: firstPause}
}

// share returns how long the next attempt may take until it makes progress. The remaining servers share
// the remaining time equally, as in servers.round.
func (r *retry) share() time.Duration { return time.Until(r.end) / time.Duration(r.left) }

// progressed restarts --timeout.
func (r *retry) progressed() {
	r.begun, r.pause, r.said = true, firstPause, nil
	r.end, r.left = time.Now().Add(r.servers.timeout), len(r.servers.addrs)
}

// next selects the next server and waits until the next attempt may begin. If there is none, it returns
// the most informative error so far. err is that of the last attempt.
func (r *retry) next(ctx context.Context, err error) error {
	if ctx.Err() != nil || !broken(err) && !(r.begun && isOverLimit(err)) || r.once && r.sent {
		return err
	}
	r.said = reasoned(r.said, err)
	r.servers.advance()
	if r.left--; r.left > 0 {
		return nil
	}
	if !r.begun || !r.endless && time.Until(r.end) < 2*r.pause {
		return r.said
	}
	if err := sleep(ctx, r.pause); err != nil {
		return err
	}
	r.left, r.pause = len(r.servers.addrs), min(2*r.pause, longestPause)
	if r.endless {
		r.end = time.Now().Add(r.servers.timeout)
	}
	return nil
}

// sleep returns after d, or with ctx's error.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// broken reports whether a stream that ended with err can continue, on the same or on another server.
func broken(err error) bool {
	if silent(err) || unknownOutcome(err) {
		return true
	}
	switch codeOf(err) {
	case codes.Canceled: // by a server that stops; the caller knows whether it was itself
		return true
	case codes.ResourceExhausted:
		switch remoteReason(err) {
		case "SLOW_READER", "TOO_MANY_READS", "TOO_MANY_STREAMS", "OVERLOADED":
			return true
		}
	}
	return false
}
