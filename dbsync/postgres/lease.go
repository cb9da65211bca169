package postgres

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	// defaultTakeover is how long a follower keeps the lease without renewing it.
	defaultTakeover = 5 * time.Second
	// renewalsPerLease is the number of renewals, and of attempts by other followers, within that time.
	renewalsPerLease = 5
	// controlTimeout limits each statement on the second connection.
	controlTimeout = 15 * time.Second
)

// Lead waits until this follower holds the sync's lease, and then calls lead. It calls waiting after each
// attempt that finds another holder. takeover is how long the lease lasts without a renewal; 0 means 5 seconds.
//
// Lead renews the lease until lead returns, and then gives it up. If a renewal fails, Lead cancels the
// context of lead and returns the reason, which is ErrFenced after a takeover. Otherwise it returns the error of lead.
//
// The lease only keeps followers from disturbing each other. Two of them can run lead at the same time,
// and the fence makes that safe.
func (db *DB) Lead(ctx context.Context, takeover time.Duration, waiting func(), lead func(context.Context) error) error {
	takeover = cmp.Or(takeover, defaultTakeover)
	ticker := time.NewTicker(max(takeover/renewalsPerLease, time.Millisecond))
	defer ticker.Stop()
	for {
		// If the server's clock was set back, the lease of a dead holder must still end.
		isHeld, err := db.extendLease(ctx, takeover, "holder IS NULL OR clock_timestamp() NOT BETWEEN renewed - (expires - renewed) AND expires")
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
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticks:
		}
		isHeld, err := db.extendLease(ctx, takeover, "false")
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
func (db *DB) extendLease(ctx context.Context, takeover time.Duration, isFree string) (isHeld bool, err error) {
	rows, err := db.queryControl(ctx, fmt.Sprintf(`
		UPDATE pemba.leases SET holder = %[2]s, renewed = clock_timestamp(), expires = clock_timestamp() + '%[3]d ms'
		WHERE sync = %[1]s AND (holder = %[2]s OR %[4]s);
		SELECT holder FROM pemba.leases WHERE sync = %[1]s`, db.name, literal(db.id), takeover.Milliseconds(), isFree))
	if err != nil {
		return false, fmt.Errorf("extend the lease of the follower: %w", err)
	}
	if len(rows) == 0 {
		return false, setupErrorf(`the sync %s is not installed in the database; apply the statements of "pemba sync sql"`, db.file.Name)
	}
	return rows[0][0] == db.id, nil
}

// releaseLease lets another follower take over at once, even if ctx has ended.
func (db *DB) releaseLease(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	// After an error, the lease expires by itself.
	_, _ = db.queryControl(ctx, fmt.Sprintf("UPDATE pemba.leases SET holder = NULL WHERE sync = %s AND holder = %s", db.name, literal(db.id)))
}

func (db *DB) queryControl(ctx context.Context, statements string) ([][]string, error) {
	ctx, cancel := context.WithTimeout(ctx, controlTimeout)
	defer cancel()
	return db.control.query(ctx, statements)
}
