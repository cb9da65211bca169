package datacmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	reconnectPause = time.Second
	// shortQuiet is how long a source must send no changes before the first comparison.
	shortQuiet = time.Second
)

// The phases after the copy.
const (
	phaseFollowing = "following the source; stop all writes to it, then interrupt this command once"
	phaseComparing = "applying the last changes and comparing; interrupt again to abort"
)

// changeFeed holds the changes that a source has sent. err is set before changes is closed.
type changeFeed struct {
	changes chan []update
	err     error
}

// follow applies the changes after from until stop ends. Then it applies the remaining ones and
// compares both sides.
func (m *move) follow(stop context.Context, from *moveSnapshot) error {
	ctx, cancel := context.WithCancel(context.WithoutCancel(stop))
	feed := &changeFeed{changes: make(chan []update, defaultBatch)}
	go func() {
		defer close(feed.changes)
		feed.err = m.source.watch(ctx, from, func(changes []update) error {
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
		for range feed.changes { // until the goroutine has ended
		}
	}()
	m.announce(phaseFollowing)
	c, err := m.catchUp(ctx, stop, feed)
	if err != nil {
		hint := "the tenant may lack changes of the source; to start again: " + m.deleteCommand()
		return cli.AfterSignal(&cli.HintError{Err: err, Hint: hint})
	}
	return cli.AfterSignal(m.report(c))
}

// catchUp applies changes until stop ends and the source is quiet, and returns the comparison with
// the source's newest state. The positions of a source cannot be compared, so only that shows whether
// its watch has delivered everything. If not, it gets more time once.
func (m *move) catchUp(ctx, stop context.Context, feed *changeFeed) (c *comparison, err error) {
	if err := m.applyUntil(ctx, stop, feed, 0); err != nil {
		return nil, err
	}
	m.announce(phaseComparing)
	for _, quiet := range []time.Duration{shortQuiet, m.env.Timeout} {
		limit, cancel := context.WithTimeout(ctx, quiet+m.env.Timeout)
		err := m.applyUntil(ctx, limit, feed, quiet)
		cancel()
		if err != nil {
			return nil, err
		}
		newest, err := m.source.snapshot(ctx)
		if err != nil {
			return nil, err
		}
		if c, err = m.compare(ctx, newest); err != nil || c.differences == 0 {
			return c, err
		}
	}
	return c, nil
}

// applyUntil applies changes until stop ends or, unless quiet is 0, none has arrived for that long.
func (m *move) applyUntil(ctx, stop context.Context, feed *changeFeed, quiet time.Duration) error {
	for stop.Err() == nil {
		var idle <-chan time.Time
		if quiet > 0 {
			idle = time.After(quiet)
		}
		select {
		case changes, ok := <-feed.changes:
			if !ok {
				return feed.err
			}
			for len(feed.changes) > 0 && len(changes) < defaultBatch { // to keep up with many writers
				changes = append(changes, <-feed.changes...)
			}
			if err := m.apply(ctx, stop, changes); err != nil {
				return err
			}
		case <-idle:
			return nil
		case <-stop.Done():
		}
	}
	return nil
}

// apply writes the net effect of changes: atomically if that is possible, and otherwise in a safe order.
// Until stop ends, it waits for a cluster that does not answer.
func (m *move) apply(ctx, stop context.Context, changes []update) error {
	net, err := lastOfEachTuple(changes)
	if err != nil {
		return err
	}
	for {
		err := m.write(ctx, net)
		if err == nil {
			m.changes += uint64(len(changes))
			return nil
		}
		if !failover.IsTemporary(err) || !pause(stop, reconnectPause) {
			return err
		}
		fmt.Fprintf(m.env.Err, "warning: %s; trying again\n", cli.FormatError(err))
	}
}

func lastOfEachTuple(changes []update) (last []update, err error) {
	seen := map[tuple.Key]bool{}
	for _, u := range slices.Backward(changes) {
		t, err := u.tuple()
		if err != nil {
			return nil, err
		}
		if !seen[t.Key()] {
			seen[t.Key()], last = true, append(last, u)
		}
	}
	slices.Reverse(last)
	return last, nil
}

func updatesIn(updates []update) updateSource {
	return func(visit func(update) error) (err error) {
		for i := 0; i < len(updates) && err == nil; i++ {
			err = visit(updates[i])
		}
		return err
	}
}

func (m *move) writeInOrder(ctx context.Context, updates []update) error {
	p, err := newPlan(updatesIn(updates), maxBatch)
	if err == nil {
		err = orderPlan(ctx, m.env, m.servers, p, "")
	}
	if err != nil {
		return err
	}
	w := &writer{env: m.env, servers: m.servers, options: writeOptions{operation: pb.Update_OPERATION_TOUCH}, result: writeResult{Token: m.token}}
	err = batching{size: maxBatch}.each(p.ordered, func(b *updateBatch) error { return w.send(ctx, b) })
	m.token = w.result.Token
	return err
}

// pause waits for d, and reports whether ctx is still active.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
