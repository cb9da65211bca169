package postgres

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pemba-authz/pemba/tuple"
)

// A Snapshot is a read-only transaction, in which all queries see the same state of the database. It
// blocks migrations of the listed tables, so close it as soon as its rows have been read. The server ends
// it after 30 idle seconds.
type Snapshot struct {
	db *DB
	// pg is the connection of the transaction. If it fails, the snapshot must not continue on a new one.
	pg       *pgconn.PgConn
	isClosed bool
}

// beginSnapshot starts the transaction. None of its statements takes the snapshot yet.
//
// The lock timeout is below the default deadlock_timeout, so in a deadlock with a migration, the follower
// yields. The next two settings end the transaction of a follower that is paused between or during
// statements. Without row_security, a query fails if a policy applies to it.
const beginSnapshot = `BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL lock_timeout = '500ms';
	SET LOCAL idle_in_transaction_session_timeout = '30s'; SET LOCAL tcp_user_timeout = '30s';
	SET LOCAL row_security = off; SET LOCAL jit = off;`

var errSnapshotClosed = errors.New("the snapshot of the database is closed")

// Snapshot takes a snapshot for the queries that Verify has accepted. It needs neither the triggers nor a
// primary. The errors include ErrBusy and ErrChanged.
func (db *DB) Snapshot(ctx context.Context) (*Snapshot, error) {
	if db.layout == nil {
		return nil, ErrChanged
	}
	if err := db.work.open(ctx); err != nil {
		return nil, err
	}
	// The locks must come first. After TRUNCATE, a rewriting ALTER TABLE, or a view that switches to a new
	// table, an older snapshot would see no rows.
	s, err := db.begin(ctx, db.layout.locks)
	if isSetupError(err) {
		// Verify was able to take these locks, and its next call says what has changed.
		return nil, fmt.Errorf("%w: %s", ErrChanged, err.Error())
	}
	if err != nil {
		return nil, err
	}
	fingerprint, err := s.fingerprint(ctx, db.layout)
	if err == nil && fingerprint != db.layout.fingerprint {
		err = ErrChanged
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// begin starts a transaction on the open connection, with the given statements. Its first query takes the snapshot.
func (db *DB) begin(ctx context.Context, statements string) (*Snapshot, error) {
	s := &Snapshot{db: db, pg: db.work.pg}
	if _, err := s.run(ctx, beginSnapshot+statements); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// Close ends the transaction. Further calls do nothing.
func (s *Snapshot) Close() {
	if s.isClosed {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	if _, err := s.run(ctx, "ROLLBACK"); err != nil {
		_ = s.pg.Close(ctx) // This also ends the transaction.
	}
	s.isClosed = true
}

// Rows calls visit for the rows of a relation that keys selects, in no particular order and possibly more
// than once. It holds only one row in memory. visit must not use the snapshot. The errors include
// that of visit, and ErrChanged. After an error, the rows that were visited must not be used.
func (s *Snapshot) Rows(ctx context.Context, shape tuple.Shape, keys Keys, visit func(Row) error) error {
	q, ok := s.db.layout.queries[shape]
	if !ok {
		return fmt.Errorf("%s has no relation %s", s.db.file.Path, shape)
	}
	for _, statement := range q.statements(keys) {
		err := s.stream(ctx, statement, func(values [][]byte) error { return visit(decodeRow(values)) })
		if err != nil {
			return fmt.Errorf("query %s: %w", shape, err)
		}
	}
	return s.requireSameTables(ctx)
}

func (s *Snapshot) run(ctx context.Context, statements string) ([][]string, error) {
	if s.isClosed {
		return nil, errSnapshotClosed
	}
	return run(ctx, s.pg, statements)
}

// A statement is one SQL statement with its parameters as text.
type statement struct {
	sql        string
	parameters [][]byte
}

// stream calls visit with the values of each row in PostgreSQL's binary format. NULL is nil. The values
// are valid only during the call.
func (s *Snapshot) stream(ctx context.Context, st statement, visit func(values [][]byte) error) error {
	if s.isClosed {
		return errSnapshotClosed
	}
	const binaryFormat = 1
	reader := s.pg.ExecParams(ctx, st.sql, st.parameters, nil, nil, []int16{binaryFormat})
	var visitErr error
	for visitErr == nil && reader.NextRow() {
		visitErr = visit(reader.Values())
	}
	_, err := reader.Close()
	if visitErr == nil && err != nil {
		return queryError(ctx, err)
	}
	return visitErr
}

// describe parses a statement without running it, and returns its columns.
func (s *Snapshot) describe(ctx context.Context, sql string) ([]pgconn.FieldDescription, error) {
	description, err := s.pg.Prepare(ctx, "", sql, nil)
	if err != nil {
		return nil, queryError(ctx, err)
	}
	if len(description.ParamOIDs) > 0 {
		return nil, setupErrorf("the query has a parameter such as $1; replace it with a value")
	}
	return description.Fields, nil
}
