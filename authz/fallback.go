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

// DefaultMode returns the mode for requests that name none, in the APIs whose clients expect to read their
// own writes. It is Latest unless Options.FallBackToAny is set.
func (s *Service) DefaultMode() ConsistencyMode {
	if s.opts.FallBackToAny && s.reservedName == "" {
		return LatestOrAny
	}
	return Latest
}

// catchUpOrFallBack waits as catchUp does. If the node has no leader, it accepts the local data instead, provided
// that the data is within Options.MaxStaleness and the caller can be told its age.
func (s *Service) catchUpOrFallBack(ctx context.Context) error {
	if s.DefaultMode() == Latest {
		return s.catchUp(ctx)
	}
	err := s.readIndexWhileLed(ctx)
	if err == nil {
		return nil
	}
	if !errors.Is(err, errLostLeader) {
		return nodeError(err)
	}
	switch age := s.node.LastContact(); {
	case !s.node.Ready():
		return notReady()
	case age > s.opts.MaxStaleness:
		return s.stale(s.opts.MaxStaleness)
	case s.opts.ReportAge == nil || !s.opts.ReportAge(ctx, age):
		return nodeError(s.opts.Upstream.ErrAbsent)
	}
	return nil
}

// readIndexWhileLed works like readIndex, but returns errLostLeader as soon as the node has lost its
// leader, instead of waiting for a new one. A leader that does not answer in time is still a leader.
func (s *Service) readIndexWhileLed(ctx context.Context) error {
	if s.hasLostLeader() {
		return errLostLeader
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var poll func()
	poll = func() {
		switch {
		case ctx.Err() != nil:
			// The wait is over.
		case s.hasLostLeader():
			cancel(errLostLeader)
		default:
			time.AfterFunc(leaderPollInterval, poll)
		}
	}
	defer time.AfterFunc(leaderPollInterval, poll).Stop()
	err := s.readIndex(ctx)
	isUnconfirmed := errors.Is(err, s.opts.Upstream.ErrAbsent)
	switch {
	case err == nil:
		return nil
	case errors.Is(context.Cause(ctx), errLostLeader), isUnconfirmed && s.hasLostLeader():
		return errLostLeader
	}
	return err
}

func (s *Service) hasLostLeader() bool {
	return s.node.LastContact() > fallBackAfter && !s.log().HasLeader()
}
