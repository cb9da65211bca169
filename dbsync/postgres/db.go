// Package postgres is the database side of a sync, for PostgreSQL 13 or later. It generates the tables
// and triggers, stores the definition, verifies the queries, reads snapshots and change marks, and
// elects the leading follower. DESIGN.md explains why no change is lost.
// This package is not part of the supported API and may change in any version.
package postgres

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync/atomic"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/dbsync/syncfile"
	"github.com/pemba-authz/pemba/internal/pgconnect"
)

// A DB gives one sync access to its database. It has two connections, which it opens on demand and reopens
// after a failure. Its errors never contain the URL.
//
// A DB is not safe for concurrent use, but the callback of Lead may call the other methods. An open Snapshot
// occupies the connection that those methods use, so close it before calling them.
type DB struct {
	// name is the name of the sync. schema is the sync's PostgreSQL schema, quoted as an SQL identifier.
	name, schema string
	// id identifies this follower in the lease.
	id string

	// These three fields are set by Use. The targets map is the result of targetsBySource.
	file      *syncfile.File
	relations []*relation
	targets   map[string][]target
	// version is the database's version (see currentVersion) as of the last call to Load.
	version string
	// isReadCommitted is true if the default isolation level was READ COMMITTED at the last call to Load.
	isReadCommitted bool

	work connection
	// fence is the fencing token that Register or Finish last stored in the database.
	fence client.SyncFence
	// finished is the snapshot of the last finished round, whose marks have all been deleted. Register resets
	// it.
	finished visibility
	// layouts holds the digests (see Snapshot.layouts) of the last finished round. Before the first round, it
	// holds the digests that an earlier registration stored in the database.
	layouts []string

	// control is the connection that Lead uses, so that it can renew the lease while the work connection is
	// busy with a long comparison.
	control  connection
	watchdog watchdog
	// isOffered is the value last passed to OfferLease during the current lease.
	isOffered atomic.Bool
}

// New returns a DB for the named sync, without connecting. Any error is a *SetupError. Call Load or Use
// before the first snapshot.
func New(config pgconnect.Config, name string) (*DB, error) {
	config.Application = "pemba sync " + name
	connector, err := pgconnect.New(config)
	if err != nil {
		return nil, &SetupError{err.Error()}
	}
	db := &DB{name: name, schema: identifier(schemaOf(name)), id: rand.Text(), watchdog: watchdog{base: stallTimeout}}
	db.work.connector = connector
	db.control.connector = connector
	return db, nil
}

// Use makes later snapshots run the queries in file, regardless of the definition stored in the database.
func (db *DB) Use(file *syncfile.File) {
	db.file = file
	db.relations = nil
	db.targets = targetsBySource(file)
	for _, r := range file.Relations {
		db.relations = append(db.relations, &relation{Relation: r})
	}
}

// Close closes the connections. Call it after all other methods have returned.
func (db *DB) Close() {
	db.work.close()
	db.control.close()
}

// row returns a FROM item that selects the single row of the table "state" or "lease". It avoids scanning the
// row's dead versions, which accumulate while a long transaction blocks vacuum.
func (db *DB) row(table string) string {
	return fmt.Sprintf("(SELECT * FROM %s.%s ORDER BY version DESC LIMIT 1) AS %[2]s", db.schema, table)
}

// update builds an UPDATE statement for the single row of the table "state" or "lease". The statement returns
// a row if the condition held and the changes were applied.
//
// The version is compared with >= rather than =, because a concurrent update may increment it while the
// statement waits for the row lock.
func (db *DB) update(table, changes, condition string) string {
	return fmt.Sprintf("UPDATE %s.%s SET version = version + 1, %s WHERE version >= (SELECT version FROM %s) AND (%s) RETURNING 1",
		db.schema, table, changes, db.row(table), condition)
}

// requiredFunctions lists built-in functions that a follower needs. An administrator may have revoked access
// to them.
var requiredFunctions = []string{
	"pg_control_system", "pg_postmaster_start_time", "pg_stat_get_bgwriter_stat_reset_time", "pg_relation_filenode", "pg_partition_tree",
	"pg_current_snapshot", "pg_current_xact_id", "pg_visible_in_snapshot", "pg_try_advisory_xact_lock", "hashtext",
}

// requireFunctions returns a *SetupError unless the role may call all of requiredFunctions.
func (db *DB) requireFunctions(ctx context.Context) error {
	rows, err := db.work.queryWithin(ctx, db.watchdog.base, `
		SELECT string_agg(oid::regprocedure::text, ', ' ORDER BY proname), quote_ident(current_user) FROM pg_proc
		WHERE proname = ANY (`+array(requiredFunctions, "name")+") AND oid < 16384 AND NOT has_function_privilege(oid, 'EXECUTE')")
	if err == nil && rows[0][0] != "" {
		return setupErrorf("the sync's role may not call built-in functions that followers need; run GRANT EXECUTE ON FUNCTION %s TO %s", rows[0][0], rows[0][1])
	}
	return err
}

// Source returns a string that identifies the database. The result stays the same after a failover or a
// physical restore, but differs for a copy that was loaded from a dump. The error is a *SetupError if the
// role may not call one of the built-in functions that followers need.
func (db *DB) Source(ctx context.Context) (string, error) {
	// This is a follower's first call after a failure, so nothing depends on the old connection.
	db.work.closeIfSuspect()

	if err := db.requireFunctions(ctx); err != nil {
		return "", err
	}
	rows, err := db.work.queryWithin(ctx, db.watchdog.base,
		`SELECT system_identifier, oid FROM pg_control_system(), pg_database WHERE datname = current_database()`)
	if err != nil {
		return "", fmt.Errorf("identify the database: %w", err)
	}
	return "postgres:" + rows[0][0] + "/" + rows[0][1], nil
}

// StandbyWarnings describes the replication settings that could keep a follower on the old primary after a
// failover.
func (db *DB) StandbyWarnings(ctx context.Context) ([]string, error) {
	if err := db.work.open(ctx); err != nil {
		return nil, err
	}
	standbys, err := pgconnect.ReadStandbys(ctx, db.work.pg)
	if err != nil {
		return nil, fmt.Errorf("list the standbys: %w", queryError(ctx, err))
	}
	return standbys.Warnings(), nil
}
