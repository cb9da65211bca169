package postgres

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// A Round is a snapshot together with the change marks that are visible in it. The follower reads the marked
// rows, calls Confirm, writes the differences to pemba, and calls Finish.
type Round struct {
	*Snapshot
	// Marks holds the changed keys of each relation, including marks kept by earlier rounds. A relation is
	// identified by its first shape.
	//
	// Keys.IsAll is set if the relation may have changed without firing a trigger since the previous round.
	// This works even if another follower ran that round.
	Marks map[tuple.Shape]Keys

	// visible identifies the transactions that are visible in the round's snapshot.
	visible visibility
}

// An Outcome is the result of a round. If both Token and Obstacle are empty, callers of the SQL function
// token() keep waiting.
type Outcome struct {
	// Fence is the fencing token from the follower's last write or registration.
	Fence client.SyncFence
	// Token is a consistency token for a revision that includes every change in the round's snapshot. It is
	// empty if there is no such revision.
	Token string
	// Obstacle explains why Token is empty. The SQL function token() puts this text in its error message, so
	// every database role can read it.
	Obstacle string
	// Compared is the new value of Installation.Compared.
	Compared Compared
	// Stale lists the relations that need a full comparison, because their marks may be incomplete. Each is
	// identified by its first shape. After the next registration, the first round treats these relations as
	// entirely changed.
	Stale []tuple.Shape
	// Keep holds the keys that stay marked for later rounds. HasWork does not count them as new work.
	Keep map[tuple.Shape]Keys
}

// Register stores the fencing token of a new registration, and clears the stored consistency token. Call it
// inside Lead. The next round must compare everything.
//
// A successful commit proves that this server is still the primary. Later snapshots are therefore at least as
// new as any data that earlier followers wrote to pemba.
//
// The error is ErrFenced if this follower does not hold the lease, or if the sync has a different
// destination.
func (db *DB) Register(ctx context.Context, destination string, fence client.SyncFence) error {
	changes := fmt.Sprintf("registration = %s, sequence = %d, snapshot = NULL, token = NULL, obstacle = NULL", literal(fence.RegistrationID), fence.Sequence)
	// Marks that were loaded from a dump carry another server's transaction IDs. Give them a new ID, because
	// otherwise no round could delete them.
	err := db.commitFenced(ctx, "store the registration", fmt.Sprintf(
		"%s; UPDATE %s.marks SET xid = pg_current_xact_id() WHERE NOT pg_visible_in_snapshot(xid, (SELECT pg_current_snapshot()))",
		db.update("state", changes, "destination = "+literal(destination)+" AND "+db.holdsLease()), db.schema))
	if err == nil {
		db.fence = fence
		db.finished = ""
	}
	return err
}

// hasFence returns an SQL condition that is true if the stored fencing token still equals db.fence.
func (db *DB) hasFence() string {
	return fmt.Sprintf("registration = %s AND sequence = %d", literal(db.fence.RegistrationID), db.fence.Sequence)
}

// isSameRun returns an SQL condition that is true if the server has not restarted since Load. This matters
// because transaction IDs can be reused after a crash or a restore.
func (db *DB) isSameRun() string {
	return "starts_with(" + literal(db.version) + ", " + serverRun + " || ' ')"
}

// HasWork reports whether there are new change marks, and whether an application is waiting in the SQL
// function token(). It is cheap enough to call every few milliseconds. The error may be ErrFenced.
func (db *DB) HasWork(ctx context.Context) (hasMarks, hasCaller bool, err error) {
	// This poll is most of an idle follower's traffic, so keep it to one statement without SET commands. That
	// is why it qualifies all names, and uses ORDER BY to steer the planner to the index.
	var found []string
	for _, isUnseen := range db.finished.unseen() {
		found = append(found, fmt.Sprintf("(SELECT true FROM %s.marks WHERE %s AND NOT is_kept ORDER BY xid LIMIT 1)", db.schema, isUnseen))
	}
	poll := fmt.Sprintf("SELECT %s, NOT pg_catalog.pg_try_advisory_xact_lock(%s), registration, sequence FROM %s",
		strings.Join(found, " OR "), waiterLock(db.name), db.row("state"))
	if !db.isReadCommitted {
		poll = readCommitted + poll
	}
	if err := db.work.open(ctx); err != nil {
		return false, false, err
	}
	rows, err := run(ctx, db.work.pg, poll)
	if err != nil {
		return false, false, fmt.Errorf("look for marks: %w", err)
	}
	if len(rows) == 0 || rows[0][2] != db.fence.RegistrationID || rows[0][3] != strconv.FormatUint(db.fence.Sequence, 10) {
		return false, false, ErrFenced
	}
	return rows[0][0] == sqlTrue, rows[0][1] == sqlTrue, nil
}

// Begin starts a round. The error may be ErrChanged or ErrFenced. After any error, the follower must register
// again.
func (db *DB) Begin(ctx context.Context) (*Round, error) {
	s, err := db.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	r := &Round{Snapshot: s}
	if err := r.readMarks(ctx); err != nil {
		s.Close()
		return nil, fmt.Errorf("read the marks: %w", err)
	}
	return r, nil
}

// limitQueries sets a default statement timeout, which the role or the URL can override. The default is
// shorter than stallTimeout. A slow query thus fails only its own relation, and does not cost the follower
// its lease.
const limitQueries = "SELECT set_config('statement_timeout', '20s', true) WHERE current_setting('statement_timeout') = '0';"

func (r *Round) readMarks(ctx context.Context) error {
	db := r.db
	// Lock the marks table, so that it cannot be truncated after the version check. Disable sequential scans,
	// because this table changes too fast for its statistics to guide the planner.
	rows, err := r.run(ctx, fmt.Sprintf(`LOCK %[1]s.marks IN ACCESS SHARE MODE; SET LOCAL enable_seqscan = off;
		SELECT pg_current_snapshot(), %[2]s, layouts FROM %[3]s WHERE %[4]s`,
		db.schema, db.currentVersion(), db.row("state"), db.hasFence()))
	switch {
	case err != nil:
		return err
	case len(rows) == 0:
		return ErrFenced
	case rows[0][1] != db.version:
		return ErrChanged
	}

	r.visible = visibility(rows[0][0])
	r.Marks, err = r.marks(ctx)
	if err != nil {
		return err
	}

	// A relation whose layout has changed must be read in full.
	if db.finished == "" {
		db.layouts = strings.Fields(rows[0][2])
	}
	for shape, digest := range r.layouts {
		if !slices.Contains(db.layouts, digest) {
			keys := r.Marks[shape]
			keys.IsAll = true
			r.Marks[shape] = keys
		}
	}

	// ReadableRows rolls back to this savepoint after a failed query.
	_, err = r.run(ctx, "SET LOCAL enable_seqscan TO DEFAULT;"+limitQueries+"SAVEPOINT before_rows")
	return err
}

// Confirm closes the snapshot, and verifies that it came from the current primary. It makes a synchronous
// commit, which proves that the standby has everything in the snapshot and has not been promoted. Call it
// before writing to pemba. The error may be ErrFenced.
func (r *Round) Confirm(ctx context.Context) error {
	r.Close()
	db := r.db
	return db.commitFenced(ctx, "confirm the round", db.update("lease", "holder = holder", "holder = "+literal(db.id)+" AND "+db.isSameRun()))
}

// Finish closes the snapshot. Then it atomically checks the stored fencing token, deletes the marks that were
// visible to the round, and stores the outcome. The error is ErrFenced if the fencing token has changed.
// After any error, the follower must register again.
func (r *Round) Finish(ctx context.Context, outcome Outcome) error {
	r.Close()
	db := r.db
	visible := literal(string(r.visible))

	var current []string
	for shape, digest := range r.layouts {
		if !slices.Contains(outcome.Stale, shape) {
			current = append(current, digest)
		}
	}
	changes := fmt.Sprintf("sequence = %d, compared = %s, layouts = %s",
		outcome.Fence.Sequence, literal(outcome.Compared.encode()), literal(strings.Join(current, " ")))
	if outcome.Token != "" || outcome.Obstacle != "" {
		changes += fmt.Sprintf(", rounds = rounds + 1, snapshot = %s, token = nullif(%s, ''), obstacle = %s",
			visible, literal(outcome.Token), literal(outcome.Obstacle))
	}

	sources, keys := encodeMarks(outcome.Keep)
	isCurrent := fmt.Sprintf("%s AND registration = %s AND %s", db.hasFence(), literal(outcome.Fence.RegistrationID), db.isSameRun())
	rows, err := db.work.query(ctx, fmt.Sprintf(`
		WITH fenced AS (%[2]s), deleted AS (
			DELETE FROM %[1]s.marks WHERE %[3]s AND pg_visible_in_snapshot(xid, %[4]s) AND EXISTS (SELECT FROM fenced)
		), kept AS (
			INSERT INTO %[1]s.marks (source, key, is_kept) SELECT source, key, true FROM fenced, unnest(%[5]s, %[6]s) AS k(source, key)
		)
		SELECT 1 FROM fenced`,
		db.schema, db.update("state", changes, isCurrent), db.isPending(), visible, array(sources, "text"), array(keys, "text")))
	if err != nil {
		return fmt.Errorf("delete the marks: %w", err)
	}
	if len(rows) == 0 {
		return ErrFenced
	}

	db.fence = outcome.Fence
	db.finished = r.visible
	db.layouts = slices.Collect(maps.Values(r.layouts))
	db.watchdog.stalls.Store(0)
	return nil
}
