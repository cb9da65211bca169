package postgres

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/dbsync/syncfile"
)

// A Report is the result of verifying one relation for a snapshot. Its errors and warnings begin with the
// file, the line and the shape.
type Report struct {
	// Err is the reason why the query cannot be run. If it is set, the other fields are empty.
	Err error
	// KeyErr is set if a key column could not be verified, and TriggerErr if a trigger is missing or wrong.
	// In both cases, the query returns the right rows, but some changes may leave no mark.
	KeyErr, TriggerErr error
	// DependsOnTime is true if the query uses the current time, so its result can change without any commit.
	DependsOnTime bool
	Warnings      []string
	Columns       Columns
}

// Doubt returns the reason why the relation's change marks may be incomplete, or nil if they can be trusted.
func (r Report) Doubt() error { return cmp.Or(r.KeyErr, r.TriggerErr) }

// A relation holds an entry of the sync file and the result of its last verification.
type relation struct {
	syncfile.Relation
	// layout is nil unless the relation is verified.
	layout *layout
	// err explains why the relation cannot be read. It is nil for a verified relation, and for one that is
	// awaiting verification after a table change.
	err error
	// verifyAt is the earliest time for the next verification.
	verifyAt time.Time

	// dependencies lists the database objects that the last verification encountered, even if it failed. Only
	// readSymptoms uses it.
	dependencies layout
	// symptoms and verifiedAt help to avoid verifying a failing relation again when nothing has changed.
	// symptoms is the result of readSymptoms before the last verification; it is empty unless the relation
	// has failed repeatedly. verifiedAt is the time of that verification.
	symptoms   string
	verifiedAt time.Time
}

const (
	// A failed relation is checked again after one of these delays, depending on the kind of error.
	transientRetry  = time.Second
	persistentRetry = 3 * time.Second
	// unchangedRetry is the delay between verifications of a relation that keeps failing with the same
	// symptoms. It is long because each verification writes a parse tree or an error to the server's log.
	unchangedRetry = 5 * time.Minute
)

// location returns the prefix for messages about r: the file, the line and the shape.
func (db *DB) location(r *relation) string {
	return fmt.Sprintf("%s:%d: %s", db.file.Path, r.Line, r.Shape)
}

// fail records err for r, and excludes r from snapshots until it has been verified again.
func (db *DB) fail(r *relation, err error) {
	r.layout = nil
	r.err = fmt.Errorf("%s: %w", db.location(r), err)
	r.postpone()
}

// postpone schedules the next check of a failed relation.
func (r *relation) postpone() {
	r.verifyAt = time.Now().Add(persistentRetry)
	if isTransient(r.err) {
		r.verifyAt = time.Now().Add(transientRetry)
	}
}

// verifyRelations verifies the relations that are due for it. A failure is normally recorded in the relation
// instead of being returned.
//
// If mayWait is set and a migration blocks a previously working relation, the error is returned so that the
// caller can retry.
func (db *DB) verifyRelations(ctx context.Context, mayWait bool) error {
	for _, r := range db.relations {
		if r.layout != nil || time.Now().Before(r.verifyAt) {
			continue
		}
		if r.err != nil && db.stillFails(ctx, r) {
			r.postpone()
			continue
		}
		waits := mayWait && r.err == nil
		r.verifiedAt = time.Now()
		l, err := db.verify(ctx, r, waits)
		switch {
		case err == nil:
			r.layout = l
			r.err = nil
			r.symptoms = ""
		case !db.IsConnected(ctx) || (waits && isTransient(err)):
			return err
		default:
			db.fail(r, err)
		}
	}
	return nil
}

// stillFails reports whether verifying r again would probably produce the same error. It updates r.symptoms.
func (db *DB) stillFails(ctx context.Context, r *relation) bool {
	before := r.symptoms
	var isUnreadable bool
	r.symptoms, isUnreadable = db.readSymptoms(ctx, r)
	return r.symptoms != "" && r.symptoms == before && (isUnreadable || isSetupError(r.err)) && time.Since(r.verifiedAt) < unchangedRetry
}

// readSymptoms returns a fingerprint of everything that can make r's verification fail. The caller compares
// fingerprints to tell whether anything has changed. Unlike a verification, this writes nothing to the
// server's log.
//
// isUnreadable is true if the query cannot even be started. On error, the fingerprint is empty.
func (db *DB) readSymptoms(ctx context.Context, r *relation) (symptoms string, isUnreadable bool) {
	s, err := db.begin(ctx, skipLocks+"SET LOCAL row_security = on")
	if err != nil {
		return "", false
	}
	defer s.Close()
	probe := fmt.Sprintf(`DECLARE probe refcursor; BEGIN %s OPEN probe FOR EXECUTE %s;
		EXCEPTION WHEN OTHERS THEN PERFORM set_config('pemba.error', SQLERRM, true); END`,
		lockStatement(listedTables(r.Relation)), literal("SELECT *"+fromClause(r.Relation)+" LIMIT 0"))
	rows, err := s.run(ctx, "DO "+literal(probe)+"; SELECT current_setting('pemba.error', true), "+r.dependencies.currentNames())
	if err != nil {
		return "", false
	}
	catalog, err := s.readCatalog(ctx, &r.dependencies)
	if err != nil {
		return "", false
	}
	fingerprint, _ := catalog.describe(&r.dependencies)
	return rows[0][0] + rows[0][1] + fingerprint, rows[0][0] != ""
}

// verified returns the relations that have passed verification.
func (db *DB) verified() []*relation {
	var verified []*relation
	for _, r := range db.relations {
		if r.layout != nil {
			verified = append(verified, r)
		}
	}
	return verified
}
