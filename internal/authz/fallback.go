package authz

import (
	"context"
	"errors"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
)

const (
	// fallBackAfter is how old the data of a node without a leader must be before requests fall back to it. A
	// healthy node confirms its data twice as often, so a planned transfer of the leadership causes no fallback.
	fallBackAfter = time.Second
	// leaderPollInterval is how often a waiting request checks whether the node has lost its leader.
	leaderPollInterval = 100 * time.Millisecond
)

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
	if !errors.Is(err, member.ErrNotLeader) {
		return nodeError(err)
	}
	switch age := s.node.LastContact(); {
	case !s.node.Ready():
		return notReady()
	case age > s.opts.MaxStaleness:
		return stale(s.opts.MaxStaleness)
	case s.opts.ReportAge == nil || !s.opts.ReportAge(ctx, age):
		return nodeError(err)
	}
	return nil
}

// readIndexWhileLed works like readIndex, but returns member.ErrNotLeader as soon as the node has lost its
// leader, instead of waiting for a new one. A slow leader is still a leader, so there is no timeout.
func (s *Service) readIndexWhileLed(ctx context.Context) error {
	if s.hasLostLeader() {
		return member.ErrNotLeader
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var poll func()
	poll = func() {
		switch {
		case ctx.Err() != nil:
			// The wait is over.
		case s.hasLostLeader():
			cancel(member.ErrNotLeader)
		default:
			time.AfterFunc(leaderPollInterval, poll)
		}
	}
	defer time.AfterFunc(leaderPollInterval, poll).Stop()
	err := s.readIndex(ctx)
	if err != nil && errors.Is(context.Cause(ctx), member.ErrNotLeader) {
		return member.ErrNotLeader
	}
	return err
}

func (s *Service) hasLostLeader() bool {
	return s.node.LastContact() > fallBackAfter && !s.node.HasLeader()
}
