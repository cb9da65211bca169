package pglog

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

//go:embed clock.sql
var clockSQL string

// clockCheckInterval is how often a node compares its time with the database's clock.
const clockCheckInterval = time.Second

// errTimeChanged says that the record of jumps has changed since the comparison on which a change was based.
var errTimeChanged = &refusedError{"the cluster's time has changed in the meantime", `run "pemba cluster reset-time" again`}

// startClock sets the time of a starting node, and keeps it in agreement with the database from then on. The
// system log must be loaded.
func (n *Node) startClock(ctx context.Context) error {
	if n.clock.replacement != nil {
		return nil
	}
	if err := n.followDatabaseClock(ctx); err != nil {
		return fmt.Errorf("set the time: %w", err)
	}
	n.start(func() { n.watchClock(n.running) })
	return nil
}

// watchClock runs until ctx ends.
func (n *Node) watchClock(ctx context.Context) {
	started := time.Now()
	hasFailed := false
	for {
		select {
		case <-time.After(clockCheckInterval):
		case <-n.clock.doubts:
		case <-ctx.Done():
			return
		}
		result := n.clock.nextComparison.Swap(&syncResult{done: make(chan struct{})})
		result.err = n.followDatabaseClock(ctx)
		close(result.done)
		if result.err != nil && sleep(ctx, failurePause) && !hasFailed {
			n.log.Warn("compare the time with the database's clock", "err", result.err)
		}
		hasFailed = result.err != nil
		if time.Since(started) >= member.ClockAlarmDelay {
			n.updateTimeAlarms()
		}
		n.correctLogsInUse(ctx)
	}
}

func (n *Node) updateTimeAlarms() {
	n.alarms.UpdateTime(n.clock.setting.Load().record.Ahead, n.wallOffset(), "the database's clock")
}

// wallOffset returns how far this machine's clock is ahead of the cluster's time, or 0 if that is within store.ClockTolerance.
func (n *Node) wallOffset() time.Duration {
	var r clockReading
	r.began = monotonic()
	r.time = time.Now().UnixNano()
	r.ended = monotonic()
	s := n.clock.setting.Load()
	if offset := s.offsetOf(&r); s.isKnown && offset.Abs() > store.ClockTolerance {
		return offset
	}
	return 0
}

// correctLogsInUse passes a correction of the time on to the tenants that streams and the IAM use without Open.
func (n *Node) correctLogsInUse(ctx context.Context) {
	if n.clock.setting.Load().record.Epoch == 0 {
		return
	}
	for l := range n.loaded() {
		if l.Ready() && l.isInUse() && l.needsCorrection() {
			// After an error, the next call tries again.
			_, _ = l.Submit(ctx, n.clockCopy())
		}
	}
}

// awaitCurrentTime returns at once, unless the last commit has shown that the node's time lags. It then waits for
// the next comparison, so that a node that was suspended does not allow what has expired.
func (n *Node) awaitCurrentTime(ctx context.Context) error {
	if !n.clock.lags() {
		return nil
	}
	defer work.Suspend(ctx).Resume(ctx)
	result := n.clock.nextComparison.Load()
	n.clock.doubt()
	select {
	case <-result.done:
		return result.err
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-n.running.Done():
		return member.ErrClosed
	}
}

// followDatabaseClock compares the time with the database's clock, and records the changes that this calls for. The
// error wraps member.ErrNoDatabase.
func (n *Node) followDatabaseClock(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*statementTimeout)
	defer cancel()
	for {
		s, offset, err := n.compareTime(ctx, n.db.shared)
		if err != nil {
			return err
		}
		clocks := member.Clocks{Offsets: []time.Duration{offset}, Quorum: 1}
		change, isDue := clocks.NextChange(s.record, s.time)
		if !isDue {
			return nil
		}
		if !s.isKnown {
			change.Kind = store.TimeRestart
		}
		err = n.changeTime(ctx, s, store.Command{TimeChange: change, Actor: actor})
		if err != nil && !errors.Is(err, errTimeChanged) {
			// The cause is not wrapped, because the requests that wait have not proposed anything.
			return unavailable(errors.New("record a change of the time: " + err.Error()))
		}
	}
}

// compareTime exchanges the time with the other nodes, and makes up small differences to the database's clock. It
// returns the new setting, and how far the database's clock is ahead of it. The time is known afterwards, unless
// the node is starting and no node has run for a while.
func (n *Node) compareTime(ctx context.Context, pool *pgxpool.Pool) (*clockSetting, time.Duration, error) {
	for {
		now, old := n.clock.read()
		if !old.isKnown {
			now = 0
		}
		var saved int64
		_, err := n.db.commit(ctx, pool, scanEach(nil, &saved), `SELECT pemba_log.share_time($1, $2)`, old.record.Version, now)
		if err != nil {
			return nil, 0, err
		}
		r := n.clock.reading.Load()
		s := old.continued()
		lagged := s.offsetOf(r) > member.MaxSlew
		s.time = max(s.time, saved)
		switch h := n.currentHead(); {
		case !s.isKnown && (!h.exists() || saved == 0 && s.record.Version == 0):
			// The database is new.
			s.time = 0
			s.round(r, math.MaxInt64)
			s.isKnown = true
		case !s.isKnown:
			s.time = max(s.time, n.store.Time())
			s.round(r, store.ClockTolerance)
			s.isKnown = s.offsetOf(r) <= member.MaxSlew
		case lagged:
			// If the saved time explains the lag, this machine was suspended, and the clock has not jumped.
			s.round(r, member.MaxSlew)
		}
		offset := s.offsetOf(r)
		// A clock that is far behind must not slow the time down.
		if offset >= -store.ClockTolerance {
			s.slew = offset
		}
		// If the record has changed in the meantime, the reading may be older than that change. A time that has
		// just become known is saved at once, for the next node that starts.
		if n.clock.setting.CompareAndSwap(old, s) && s.isKnown == old.isKnown {
			return s, offset, nil
		}
	}
}

// changeTime appends c.TimeChange to the system log. s is the setting on which it is based. Any node may do so,
// because only one change of each version succeeds. The others return errTimeChanged.
func (n *Node) changeTime(ctx context.Context, s *clockSetting, c store.Command) error {
	c.Kind, c.Time, c.TimeEpoch = store.KindTime, s.time, s.record.Epoch
	out, err := n.Propose(ctx, c)
	if err == nil && out.Code == store.CodePrecondition {
		return errTimeChanged
	}
	if err := errors.Join(err, out.Err()); err != nil {
		return err
	}
	n.log.Info("the cluster's time has changed", "change", c.TimeChange.String())
	if kind := c.TimeChange.Kind; kind == store.TimeJump || kind == store.TimeRestart {
		// The time has advanced during the commit. If that were lost, a slow commit would look like another jump.
		old := n.clock.setting.Load()
		next := old.continued()
		next.time = max(next.time, s.at(next.mono)+int64(c.TimeChange.By))
		if old.record.Version == s.record.Version+1 {
			n.clock.setting.CompareAndSwap(old, next)
		}
	}
	return nil
}

// TimeAhead returns how far the cluster's time is ahead of the database's clock, or 0 if it is not.
func (n *Node) TimeAhead(ctx context.Context) (time.Duration, error) {
	_, ahead, err := n.measureTimeAhead(ctx)
	return ahead, err
}

func (n *Node) measureTimeAhead(ctx context.Context) (*clockSetting, time.Duration, error) {
	defer work.Suspend(ctx).Resume(ctx)
	if n.clock.replacement != nil {
		return n.clock.setting.Load(), 0, nil
	}
	s, offset, err := n.compareTime(ctx, n.db.other)
	if offset >= -member.MaxSlew {
		return s, 0, err
	}
	return s, -offset, err
}

// ResetTime sets the cluster's time back to the database's clock. confirmed is the result of TimeAhead that the
// operator has accepted. If that is no longer true, ResetTime refuses. caller and address identify the operator in
// the audit trail.
func (n *Node) ResetTime(ctx context.Context, confirmed time.Duration, caller, address string) error {
	s, ahead, err := n.measureTimeAhead(ctx)
	if err != nil {
		return err
	}
	if ahead == 0 || (ahead-confirmed).Abs() > member.MaxSlew {
		message := fmt.Sprintf("the cluster's time is now %v ahead of the database's clock, not %v", ahead.Round(time.Second), confirmed.Round(time.Second))
		return &refusedError{message, errTimeChanged.fix}
	}
	change := store.TimeChange{Kind: store.TimeReset, By: ahead, Version: s.record.Version}
	if err := n.changeTime(ctx, s, store.Command{TimeChange: change, Actor: caller, Address: address}); err != nil {
		return err
	}
	for _, tenant := range n.config.Reserved {
		// This corrects the IAM before the operator logs in again. After an error, watchClock does that.
		_, _ = n.Open(ctx, tenant)
	}
	return nil
}
