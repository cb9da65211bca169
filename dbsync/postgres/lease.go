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
	// renewalsPerLease is the number of renewals, and of attempts by other followers, within that time.
	renewalsPerLease = 5
	// maxRenewalInterval makes them more frequent for a long lease, so that a free lease is soon taken.
	maxRenewalInterval = time.Second
	// stallTimeout is how long a follower keeps the lease while it reads and writes nothing.
	stallTimeout = 30 * time.Second
)

// A watchdog notices that a follower has stopped working, although it still renews its lease.
type watchdog struct {
	// base is stallTimeout, except in tests.
	base time.Duration
	// hasProgress says that something was read or written since the last renewal.
	hasProgress atomic.Bool
	// stalls counts the leases that were lost since the last round. Each doubles the timeout, or a query that
	// needs longer for its first row would stop the sync forever.
	stalls atomic.Int32
}

// NoteProgress keeps the lease for another 30 seconds. Call it after reading or writing something in pemba.
// It is safe for concurrent use.
func (db *DB) NoteProgress() { db.watchdog.hasProgress.Store(true) }

// OfferLease says whether a follower that can run all queries may take the lease. Until one does, this follower keeps it.
func (db *DB) OfferLease(isOffered bool) { db.isOffered.Store(isOffered) }

// canRunAllQueries reports whether a snapshot has all relations.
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

// Lead waits until this follower holds the sync's lease, and then calls lead. It calls waiting after each
// attempt that finds another holder. takeover is how long the lease lasts without a renewal; 0 means 5 seconds.
//
// Lead renews the lease until lead returns, and then gives it up. If a renewal fails, Lead cancels the
// context of lead and returns the reason, which is ErrFenced after a takeover, and ErrStalled if lead has made no
// progress. Otherwise it returns the error of lead. The lease and its renewals need the synchronous standby.
//
// The lease only keeps followers from disturbing each other. Two of them can run lead at the same time,
// and the fence makes that safe.
func (db *DB) Lead(ctx context.Context, takeover time.Duration, waiting func(), lead func(context.Context) error) error {
	takeover = cmp.Or(takeover, defaultTakeover)
	ticker := time.NewTicker(min(max(takeover/renewalsPerLease, time.Millisecond), maxRenewalInterval))
	defer ticker.Stop()
	db.OfferLease(false)
	for {
		// If the server's clock was set back, the lease of a dead holder must still end.
		isHeld, isOffered, err := db.extendLease(ctx, takeover, "holder IS NULL OR clock_timestamp() NOT BETWEEN renewed - (expires - renewed) AND expires")
		if err == nil && !isHeld && isOffered && db.canRunAllQueries(ctx) {
			isHeld, _, err = db.extendLease(ctx, takeover, "is_offered")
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

	leadCtx, cancel := context.WithCancel(ctx)
	var renewer sync.WaitGroup
	var renewErr error
	renewer.Go(func() {
		defer cancel()
		renewErr = db.renewLease(leadCtx, takeover, ticker.C)
	})
	err := lead(leadCtx)
	cancel()
	renewer.Wait()
	return cmp.Or(renewErr, err)
}

// renewLease renews the lease at each tick. It returns nil when ctx ends.
func (db *DB) renewLease(ctx context.Context, takeover time.Duration, ticks <-chan time.Time) error {
	w := &db.watchdog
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
		isHeld, _, err := db.extendLease(ctx, takeover, "false")
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		case !isHeld:
			return ErrFenced
		}
	}
}

// extendLease extends the lease if this follower holds it, or if the SQL condition isFree is true.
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

// releaseLease lets another follower take over at once, even if ctx has ended.
func (db *DB) releaseLease(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	// After an error, the lease expires by itself.
	_, _ = db.control.query(ctx, db.update("lease", "holder = NULL", "holder = "+literal(db.id)))
}

// holdsLease returns the SQL condition that this follower holds the lease.
func (db *DB) holdsLease() string {
	return fmt.Sprintf("EXISTS (SELECT FROM %s WHERE holder = %s)", db.row("lease"), literal(db.id))
}
