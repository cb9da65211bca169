package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// A Round is a snapshot together with its marks. The follower reads the rows for the marks, closes the
// snapshot, writes the difference to pemba, and calls Finish.
type Round struct {
	*Snapshot
	// Marks includes the marks that earlier rounds kept. Shapes without marks are absent.
	Marks map[tuple.Shape]Keys
	// HoldsDeletions is that field of the last round's outcome, whichever follower made the round.
	HoldsDeletions bool

	// visible is the text of the pg_snapshot, which says which transactions the round has seen.
	visible string
	// serverRun is the value of the SQL expression of that name. The IDs in visible can be reused after a crash or a restore.
	serverRun string
}

// An Outcome is the result of a round.
type Outcome struct {
	// Fence is the fence of the follower's last write or registration.
	Fence client.SyncFence
	// Token is a consistency token for a revision that has every change of the round's snapshot. It is
	// empty if there is no such revision.
	Token string
	// Obstacle says why there is no token. Every role can read it in the error of pemba.token.
	Obstacle string
	// HoldsDeletions says that deletions wait for the confirmation of a person.
	HoldsDeletions bool
	// Keep holds marks for later rounds. HasWork ignores them.
	Keep map[tuple.Shape]Keys
}

// Register stores the fence of a new registration, and withdraws the last token. Call it inside Lead. The
// next round must compare everything. The error is ErrFenced if this follower does not hold the lease.
func (db *DB) Register(ctx context.Context, fence client.SyncFence) error {
	// Marks that were loaded from a dump have the transaction IDs of another server. They get a new one,
	// because no round could delete them otherwise.
	rows, err := db.work.query(ctx, fmt.Sprintf(`
		UPDATE pemba.syncs SET registration = %[2]s, sequence = %[3]d, snapshot = NULL, token = NULL, obstacle = NULL
		WHERE name = %[1]s AND EXISTS (SELECT FROM pemba.leases WHERE sync = name AND holder = %[4]s) RETURNING name;
		UPDATE pemba.marks SET xid = pg_current_xact_id() WHERE sync = %[1]s AND NOT pg_visible_in_snapshot(xid, (SELECT pg_current_snapshot()))`,
		db.name, literal(fence.Registration), fence.Sequence, literal(db.id)))
	if err != nil {
		return fmt.Errorf("store the registration: %w", err)
	}
	if len(rows) == 0 {
		return ErrFenced
	}
	db.fence = fence
	return nil
}

// hasFence returns the condition for the row of the sync, if it still has the fence that db last stored.
func (db *DB) hasFence() string {
	return fmt.Sprintf("name = %s AND registration = %s AND sequence = %d", db.name, literal(db.fence.Registration), db.fence.Sequence)
}

// checkInterval is how often an idle follower looks for changes that leave no marks.
const checkInterval = time.Second

// HasWork reports whether there are new marks, or callers that wait in pemba.token. It is cheap enough to
// be called every few milliseconds. The errors include ErrChanged and ErrFenced.
func (db *DB) HasWork(ctx context.Context) (bool, error) {
	if time.Since(db.checkedAt) >= checkInterval {
		s, err := db.Snapshot(ctx)
		if err == nil {
			s.Close()
		} else if !errors.Is(err, ErrBusy) {
			return false, err
		}
		db.checkedAt = time.Now()
	}
	rows, err := db.work.query(ctx, fmt.Sprintf(`
		SELECT EXISTS (SELECT FROM pemba.marks WHERE %s AND NOT is_kept) OR NOT pg_try_advisory_xact_lock(%s, hashtext(name)) FROM pemba.syncs WHERE %s`,
		db.isPending(), waiterLockClass, db.hasFence()))
	if err != nil {
		return false, fmt.Errorf("look for marks: %w", err)
	}
	if len(rows) == 0 {
		return false, ErrFenced
	}
	return rows[0][0] == sqlTrue, nil
}

// Begin starts a round. The errors include ErrBusy, ErrChanged and ErrFenced.
func (db *DB) Begin(ctx context.Context) (*Round, error) {
	s, err := db.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	db.checkedAt = time.Now()
	r := &Round{Snapshot: s}
	if err := r.readMarks(ctx); err != nil {
		s.Close()
		return nil, fmt.Errorf("read the marks: %w", err)
	}
	return r, nil
}

func (r *Round) readMarks(ctx context.Context) error {
	// The statistics of a queue are always out of date, so the planner has to be told to use the index.
	rows, err := r.run(ctx, fmt.Sprintf("SELECT pg_current_snapshot(), %s, holds_deletions FROM pemba.syncs WHERE %s; SET LOCAL enable_seqscan = off",
		serverRun, r.db.hasFence()))
	if err != nil {
		return err
	}
	if len(rows) == 0 {
		return ErrFenced
	}
	r.visible, r.serverRun = rows[0][0], rows[0][1]
	r.HoldsDeletions = rows[0][2] == sqlTrue
	r.Marks, err = r.marks(ctx)
	if err != nil {
		return err
	}
	// The savepoint is for ReadableRows.
	_, err = r.run(ctx, "SET LOCAL enable_seqscan TO DEFAULT; SAVEPOINT before_rows")
	return err
}

// Finish closes the snapshot. Then it atomically checks the stored fence, deletes the marks that the round
// has seen, and stores the outcome. The error is ErrFenced if the fence differs. After any error, register again.
func (r *Round) Finish(ctx context.Context, outcome Outcome) error {
	r.Close()
	db := r.db
	sources, keys := encodeMarks(outcome.Keep)
	rows, err := db.work.query(ctx, fmt.Sprintf(`
		WITH fenced AS (
			UPDATE pemba.syncs SET sequence = %[1]d, rounds = rounds + 1, snapshot = %[2]s, token = nullif(%[3]s, ''), obstacle = %[4]s, holds_deletions = %[12]t
			WHERE %[5]s AND registration = %[6]s AND %[7]s = %[8]s RETURNING name
		), deleted AS (
			DELETE FROM pemba.marks WHERE %[9]s AND pg_visible_in_snapshot(xid, %[2]s) AND EXISTS (SELECT FROM fenced)
		), kept AS (
			INSERT INTO pemba.marks (sync, source, key, is_kept)
			SELECT name, source, key, true FROM fenced, unnest(%[10]s, %[11]s) AS k(source, key)
		)
		SELECT name FROM fenced`,
		outcome.Fence.Sequence, literal(r.visible), literal(outcome.Token), literal(outcome.Obstacle),
		db.hasFence(), literal(outcome.Fence.Registration), serverRun, literal(r.serverRun),
		db.isPending(), array(sources, "text"), array(keys, "text"), outcome.HoldsDeletions))
	if err != nil {
		return fmt.Errorf("delete the marks: %w", err)
	}
	if len(rows) == 0 {
		return ErrFenced
	}
	db.fence = outcome.Fence
	return nil
}
