package postgres

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// defaultTakeover is how long a follower keeps the lease without renewing it.
	defaultTakeover = 5 * time.Second
	// renewalsPerLease is the number of renewals within one lease duration. Other followers try to take the
	// lease at the same rate.
	renewalsPerLease = 5
	// maxRenewalInterval caps the interval between attempts to renew or take the lease, so that even a long
	// lease is taken soon after it becomes free.
	maxRenewalInterval = time.Second
	// stallTimeout is how long a follower may keep the lease without reading or writing anything. It also
	// limits each of the short queries that a follower runs before it asks for the lease.
	stallTimeout = 30 * time.Second
)

// A watchdog detects a follower that has stopped making progress, although its control connection still works.
type watchdog struct {
	// base is stallTimeout, except in tests.
	base time.Duration
	// hasProgress is true if the follower has read or written something since the last heartbeat.
	hasProgress atomic.Bool
	// stalls counts how often the watchdog has fired since the last finished round. Each stall doubles the
	// timeout, so that even a very slow query eventually gets enough time to return its first row.
	stalls atomic.Int32
}

// NoteProgress resets the follower's watchdog. A follower gives up its lease after 30 seconds without
// progress. Call NoteProgress after reading from or writing to pemba. It is safe for concurrent use.
func (db *DB) NoteProgress() { db.watchdog.hasProgress.Store(true) }

// OfferLease offers the lease to other followers, or withdraws the offer. Another follower accepts only if it
// can run all queries. This follower keeps the lease in the meantime.
func (db *DB) OfferLease(isOffered bool) { db.isOffered.Store(isOffered) }

// canRunAllQueries reports whether this follower can take a snapshot in which every relation passes
// verification.
func (db *DB) canRunAllQueries(ctx context.Context) bool {
	// The definition may have changed while this follower was waiting.
	if _, err := db.Load(ctx); err != nil {
		return false
	}
	s, err := db.Snapshot(ctx)
	if err != nil {
		return false
	}
	s.Close()
	return len(db.verified()) == len(db.relations)
}

// Lead waits until this follower holds the sync's lease, and then runs the lead callback. It runs the waiting
// callback each time it finds the lease taken. The takeover argument is how long the lease lasts without a
// renewal; 0 means 5 seconds.
//
// The lease is renewed while the callback runs, and released afterward. Lead normally returns the callback's
// error. If the lease is lost, it cancels the callback's context and returns the cause instead, such as
// ErrFenced after a takeover or ErrStalled after a lack of progress. Taking and renewing the lease requires
// the synchronous standby.
//
// The lease only keeps followers from interrupting each other. Two followers can still lead at the same time,
// and the fencing token makes that safe.
func (db *DB) Lead(ctx context.Context, takeover time.Duration, waiting func(), lead func(context.Context) error) error {
	takeover = cmp.Or(takeover, defaultTakeover)
	ticker := time.NewTicker(min(max(takeover/renewalsPerLease, time.Millisecond), maxRenewalInterval))
	defer ticker.Stop()

	db.OfferLease(false)
	for {
		// The lease is also free if its last renewal appears to be far in the future. That happens if the
		// server's clock was set back.
		isHeld, isOffered, err := db.extendLease(ctx, takeover, "holder IS NULL OR clock_timestamp() NOT BETWEEN renewed - (expires - renewed) AND expires")
		if err == nil && !isHeld && isOffered {
			isHeld, err = db.acceptOffer(ctx, takeover, ticker.C)
		}
		if err != nil {
			return err
		}
		if isHeld {
			break
		}

		waiting()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
	defer db.releaseLease(ctx)

	renew := func(ctx context.Context) error {
		isHeld, _, err := db.extendLease(ctx, takeover, "false")
		if err == nil && !isHeld {
			return ErrFenced
		}
		return err
	}
	return db.watchdog.supervise(ctx, ticker.C, renew, lead)
}

// acceptOffer takes the offered lease if this follower can run all queries. Verifying many relations can take long, so
// the watchdog limits it instead of a deadline.
func (db *DB) acceptOffer(ctx context.Context, takeover time.Duration, ticks <-chan time.Time) (isHeld bool, err error) {
	// Another follower holds the lease, so this only tests that the server responds.
	ping := func(ctx context.Context) error {
		_, _, err := db.extendLease(ctx, takeover, "false")
		return err
	}

	var canLead bool
	err = db.watchdog.supervise(ctx, ticks, ping, func(ctx context.Context) error {
		canLead = db.canRunAllQueries(ctx)
		return nil
	})
	if err != nil || !canLead {
		return false, err
	}

	isHeld, _, err = db.extendLease(ctx, takeover, "is_offered")
	return isHeld, err
}

// supervise runs work, and meanwhile calls heartbeat at each tick. If a heartbeat fails or the work stalls, it cancels
// the work and returns that cause. Otherwise it returns the work's error.
func (w *watchdog) supervise(ctx context.Context, ticks <-chan time.Time, heartbeat, work func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	var cause error
	watcher.Go(func() {
		defer cancel()
		cause = w.watch(ctx, ticks, heartbeat)
	})

	err := work(ctx)
	cancel()
	watcher.Wait()
	return cmp.Or(cause, err)
}

// watch checks for progress and calls heartbeat at each tick. It returns nil when ctx is done.
func (w *watchdog) watch(ctx context.Context, ticks <-chan time.Time, heartbeat func(context.Context) error) error {
	progressAt := time.Now()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticks:
		}
		if w.hasProgress.Swap(false) {
			progressAt = time.Now()
		} else if time.Since(progressAt) > w.base<<w.stalls.Load() {
			w.stalls.Add(1)
			return ErrStalled
		}
		err := heartbeat(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		}
	}
}

// extendLease renews the lease if this follower holds it. Otherwise it takes the lease, provided that the
// given SQL condition is true.
func (db *DB) extendLease(ctx context.Context, takeover time.Duration, isFree string) (isHeld, isOffered bool, err error) {
	changes := fmt.Sprintf("holder = %s, is_offered = %t, renewed = clock_timestamp(), expires = clock_timestamp() + '%d ms'",
		literal(db.id), db.isOffered.Load(), takeover.Milliseconds())
	rows, err := db.control.commit(ctx, fmt.Sprintf("WITH extended AS (%s) SELECT EXISTS (SELECT FROM extended), is_offered FROM %s",
		db.update("lease", changes, "holder = "+literal(db.id)+" OR "+isFree), db.row("lease")))
	if err != nil {
		return false, false, fmt.Errorf("extend the lease of the follower: %w", err)
	}
	if len(rows) == 0 {
		return false, false, db.notInstalled()
	}
	return rows[0][0] == sqlTrue, rows[0][1] == sqlTrue, nil
}

// releaseLease releases the lease, so that another follower can take over immediately. It works even if ctx
// is done.
func (db *DB) releaseLease(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	// Ignore errors, because the lease will expire anyway.
	_, _ = db.control.query(ctx, db.update("lease", "holder = NULL", "holder = "+literal(db.id)))
}

// holdsLease returns an SQL condition that is true if this follower holds the lease.
func (db *DB) holdsLease() string {
	return fmt.Sprintf("EXISTS (SELECT FROM %s WHERE holder = %s)", db.row("lease"), literal(db.id))
}
