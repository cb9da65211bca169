package migrate

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// reconnectPause is the pause after a failure of the source or the cluster.
	reconnectPause = time.Second

	// firstQuietPeriod is how long the source must send no changes before the first comparison.
	firstQuietPeriod = time.Second
)

// A changeFeed buffers the changes that a source has sent.
type changeFeed struct {
	changes chan []bulk.Update

	// err is the error that ended the watch. It is set before changes is closed.
	err error
}

// follow applies the changes after a snapshot until stop ends. Then it applies the remaining changes
// and compares both sides.
func (m *move) follow(stop context.Context, state *snapshot) (*comparison, error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(stop))
	feed := &changeFeed{changes: make(chan []bulk.Update, batchSize)}
	go func() {
		defer close(feed.changes)
		feed.err = m.source.watch(ctx, state, func(changes []bulk.Update) error {
			select {
			case feed.changes <- changes:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	}()
	defer func() {
		cancel()
		// The goroutine closes the channel when it ends.
		for range feed.changes {
		}
	}()
	m.config.Reporter.Following()
	if err := m.applyUntil(ctx, stop, feed, 0); err != nil {
		return nil, err
	}
	m.config.Reporter.Comparing()
	return m.catchUp(ctx, feed)
}

// catchUp applies changes until the source is quiet, and compares the tenant with a new snapshot.
// Positions in a source cannot be compared, so only equal data shows that its watch has delivered
// everything. If there are differences, catchUp waits longer and compares once more.
func (m *move) catchUp(ctx context.Context, feed *changeFeed) (c *comparison, err error) {
	for _, quietPeriod := range []time.Duration{firstQuietPeriod, m.config.Timeout} {
		limitCtx, cancel := context.WithTimeout(ctx, quietPeriod+m.config.Timeout)
		err := m.applyUntil(ctx, limitCtx, feed, quietPeriod)
		cancel()
		if err != nil {
			return nil, err
		}
		newest, err := m.source.snapshot(ctx)
		if err != nil {
			return nil, err
		}
		c, err = m.compare(ctx, newest)
		if err != nil || c.differences == 0 {
			return c, err
		}
	}
	return c, nil
}

// applyUntil applies changes until stop ends. If quietPeriod is not 0, it also returns when no change
// has arrived for that long.
func (m *move) applyUntil(ctx, stop context.Context, feed *changeFeed, quietPeriod time.Duration) error {
	for stop.Err() == nil {
		var quiet <-chan time.Time
		if quietPeriod > 0 {
			quiet = time.After(quietPeriod)
		}
		select {
		case changes, ok := <-feed.changes:
			if !ok {
				return feed.err
			}
			// One write for several transactions keeps up with a source that has many writers.
			for len(feed.changes) > 0 && len(changes) < batchSize {
				changes = append(changes, <-feed.changes...)
			}
			if err := m.apply(ctx, stop, changes); err != nil {
				return err
			}
		case <-quiet:
			return nil
		case <-stop.Done():
		}
	}
	return nil
}

// apply writes the net effect of changes. If the cluster does not answer, it tries again until stop
// ends.
func (m *move) apply(ctx, stop context.Context, changes []bulk.Update) error {
	netChanges := lastOfEachTuple(changes)
	for {
		token, err := m.source.apply(ctx, netChanges)
		m.result.Token = cmp.Or(token, m.result.Token)
		if err == nil {
			m.result.Changes += uint64(len(changes))
			return nil
		}
		if !client.IsTemporary(err) || !wait.Sleep(stop, reconnectPause) {
			return err
		}
		m.config.Reporter.Retrying(err)
	}
}

// lastOfEachTuple returns the changes that no later change of the same tuple follows, in their order.
func lastOfEachTuple(changes []bulk.Update) []bulk.Update {
	var last []bulk.Update
	seen := map[tuple.Key]bool{}
	for _, u := range slices.Backward(changes) {
		if key := u.Tuple.Key(); !seen[key] {
			seen[key] = true
			last = append(last, u)
		}
	}
	slices.Reverse(last)
	return last
}
