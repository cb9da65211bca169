package authz

import (
	"context"
	"errors"
	"time"
)

const (
	// fallBackAfter is how long a node must have been without a leader before LatestOrAny falls back to local
	// data. It is twice the interval at which a healthy node hears from its leader, so a planned leadership
	// transfer does not cause a fallback.
	fallBackAfter = time.Second
	// leaderPollInterval is how often a waiting request checks whether the node has lost its leader.
	leaderPollInterval = 100 * time.Millisecond
)

// errLostLeader means that the node has no leader. It is more specific than commitlog.ErrNotLeader, which can
// also mean that the leader is slow.
var errLostLeader = errors.New("the node has lost its leader")

// A DefaultConsistency selects the consistency mode of requests that do not specify one. It applies to the
// APIs whose clients expect to read their own writes.
type DefaultConsistency uint8

// These values select the modes Latest, LatestOrAny and Any.
const (
	DefaultLatest DefaultConsistency = iota
	DefaultLatestOrAny
	DefaultAny
)

// DefaultMode returns the mode that Options.DefaultConsistency selects.
func (s *Service) DefaultMode() ConsistencyMode {
	return [...]ConsistencyMode{DefaultLatest: Latest, DefaultLatestOrAny: LatestOrAny, DefaultAny: Any}[s.opts.DefaultConsistency]
}

// catchUpOrFallBack is like catchUp, except when the default mode is LatestOrAny and the node has no leader.
// In that case it succeeds without catching up, provided that the local data is within Options.MaxStaleness
// and its age can be reported to the caller.
func (l *openLog) catchUpOrFallBack(ctx context.Context) error {
	if l.service.DefaultMode() != LatestOrAny {
		return l.catchUp(ctx)
	}

	err := l.readIndexWhileLed(ctx)
	if err == nil {
		return nil
	}
	if !errors.Is(err, errLostLeader) {
		return nodeError(err)
	}

	switch age := l.LastContact(); {
	case !l.Ready():
		return notReady()
	case age > l.service.opts.MaxStaleness:
		return l.service.stale(l.service.opts.MaxStaleness)
	case l.service.opts.ReportAge == nil || !l.service.opts.ReportAge(ctx, age):
		return nodeError(l.service.opts.Upstream.ErrAbsent)
	}
	return nil
}

// readIndexWhileLed is like readIndex, but returns errLostLeader as soon as the node has lost its leader,
// instead of waiting for a new one. A leader that is merely slow does not count as lost.
func (l *openLog) readIndexWhileLed(ctx context.Context) error {
	if l.hasLostLeader() {
		return errLostLeader
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	// The timer uses a copy of *l, so that l does not escape to the heap on every check.
	polled := *l
	var poll func()
	poll = func() {
		switch {
		case ctx.Err() != nil:
			// The wait is over.
		case polled.hasLostLeader():
			cancel(errLostLeader)
		default:
			time.AfterFunc(leaderPollInterval, poll)
		}
	}
	defer time.AfterFunc(leaderPollInterval, poll).Stop()

	err := l.readIndex(ctx)
	isUnconfirmed := errors.Is(err, l.service.opts.Upstream.ErrAbsent)
	switch {
	case err == nil:
		return nil
	case errors.Is(context.Cause(ctx), errLostLeader), isUnconfirmed && l.hasLostLeader():
		return errLostLeader
	}
	return err
}

func (l *openLog) hasLostLeader() bool {
	return l.LastContact() > fallBackAfter && !l.full().HasLeader()
}
