package authz

import (
	"context"
	"errors"
	"time"
)

const (
	// fallBackAfter is how old the data of a node without a leader must be before requests fall back to it. A
	// healthy node confirms its data twice as often, so a planned transfer of the leadership causes no fallback.
	fallBackAfter = time.Second
	// leaderPollInterval is how often a waiting request checks whether the node has lost its leader.
	leaderPollInterval = 100 * time.Millisecond
)

// errLostLeader says that the node has no leader. commitlog.ErrNotLeader can also mean that the leader is slow.
var errLostLeader = errors.New("the node has lost its leader")

// A DefaultConsistency selects the mode of requests that name none, in the APIs whose clients expect to read their own writes.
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

// catchUpOrFallBack waits as catchUp does. If the node has no leader, it accepts the local data instead, provided
// that the data is within Options.MaxStaleness and the caller can be told its age.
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

// readIndexWhileLed works like readIndex, but returns errLostLeader as soon as the node has lost its
// leader, instead of waiting for a new one. A leader that does not answer in time is still a leader.
func (l *openLog) readIndexWhileLed(ctx context.Context) error {
	if l.hasLostLeader() {
		return errLostLeader
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// The timer gets a copy, so that l can stay on the stack of a check.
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
