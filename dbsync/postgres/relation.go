package postgres

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/dbsync/syncfile"
)

// A Report says how far a snapshot can be trusted for one relation. Its texts begin with the file, the line and the shape.
type Report struct {
	// Err says why the query cannot be run. If it is set, the other fields are empty.
	Err error
	// KeyErr says that a key is not proved, and TriggerErr that a trigger is missing or wrong. In both cases, the
	// query returns the right rows, but the marks may lack changes.
	KeyErr, TriggerErr error
	// DependsOnTime says that the result of the query can change without any commit.
	DependsOnTime bool
	Warnings      []string
	Columns       Columns
}

// Doubt returns the reason why the marks may lack changes, or nil.
func (r Report) Doubt() error { return cmp.Or(r.KeyErr, r.TriggerErr) }

// A relation is a relation of the file, with what its last verification has found.
type relation struct {
	syncfile.Relation
	// layout is nil unless the relation is verified.
	layout *layout
	// err says why the relation cannot be read. It is nil if it has a layout, or if its tables have just changed.
	err error
	// verifyAt is the earliest time for the next verification.
	verifyAt time.Time
}

// A relation that has failed is verified again after one of these times. The server logs each attempt.
const (
	transientRetry = time.Second
	lastingRetry   = 3 * time.Second
)

// place returns the beginning of all messages about r.
func (db *DB) place(r *relation) string {
	return fmt.Sprintf("%s:%d: %s", db.file.Path, r.Line, r.Shape)
}

// fail excludes r from snapshots until it has been verified again.
func (db *DB) fail(r *relation, err error) {
	r.layout, r.err, r.verifyAt = nil, fmt.Errorf("%s: %w", db.place(r), err), time.Now().Add(lastingRetry)
	if isTransient(err) {
		r.verifyAt = time.Now().Add(transientRetry)
	}
}

// verifyRelations verifies the relations that need it. If isPatient is set, a lock that blocks a relation
// which has worked so far is an error, and not yet the fault of that relation.
func (db *DB) verifyRelations(ctx context.Context, isPatient bool) error {
	for _, r := range db.relations {
		if r.layout != nil || time.Now().Before(r.verifyAt) {
			continue
		}
		waits := isPatient && r.err == nil
		l, err := db.verify(ctx, r, waits)
		switch {
		case err == nil:
			r.layout, r.err = l, nil
		case !db.IsConnected(ctx) || waits && isTransient(err):
			return err
		default:
			db.fail(r, err)
		}
	}
	return nil
}

// verified returns the relations that have a layout.
func (db *DB) verified() []*relation {
	var verified []*relation
	for _, r := range db.relations {
		if r.layout != nil {
			verified = append(verified, r)
		}
	}
	return verified
}
