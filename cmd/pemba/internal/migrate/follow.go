package migrate

import (
	"context"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/tuple"
)

// reconnectDelay is the delay before a retry when the source or the cluster has failed.
const reconnectDelay = time.Second

// applyChanges applies the changes that the source has made since the last snapshot. It runs until ctx is
// done or a permanent error occurs.
func (m *tenantMigration) applyChanges(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	changes := make(chan change, batchSize)
	// watchErr is set before changes is closed.
	var watchErr error
	go func() {
		defer close(changes)
		watchErr = m.source.watch(ctx, func(c change) error {
			changes <- c
			return nil
		})
	}()
	defer func() {
		cancel()
		// Drain the channel, to unblock the goroutine and wait for it to exit.
		for range changes {
		}
	}()

	for c := range changes {
		// Combine queued transactions into one write, to keep up with a source that has many concurrent
		// writers.
		for len(changes) > 0 && len(c.updates) < batchSize {
			next := <-changes
			c.updates = append(c.updates, next.updates...)
			if next.models != nil {
				c.models = next.models
			}
		}
		if err := m.apply(ctx, c); err != nil {
			return err
		}
	}
	return watchErr
}

// apply writes the net effect of c. While the cluster is unavailable, it retries until ctx ends.
func (m *tenantMigration) apply(ctx context.Context, c change) error {
	updates := lastOfEachTuple(c.updates)
	for {
		// Ignore rejected models here. The final comparison reports them.
		_, err := m.copyModels(c.models, m.modelWriter(ctx))
		if err == nil {
			err = m.writeUpdates(ctx, updates)
		}
		if err == nil {
			m.result.Changes += uint64(len(c.updates))
			return nil
		}

		if !client.IsTemporary(err) || !wait.Sleep(ctx, reconnectDelay) {
			return err
		}
		m.migration.config.Reporter.Retrying(err)
	}
}

// lastOfEachTuple drops every change that is superseded by a later change to the same tuple. It preserves the
// order of the rest.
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
