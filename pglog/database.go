package pglog

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/pgconnect"
	"github.com/pemba-authz/pemba/store"
)

const (
	// minServerVersion is the oldest supported PostgreSQL version, 14, in the format of server_version_num.
	minServerVersion = 14_00_00

	// statementTimeout limits each exchange with the database, including the wait for a connection.
	statementTimeout = 5 * time.Second
)

//go:embed schema.sql
var schemaSQL string

//go:embed audit.sql
var auditSQL string

//go:embed maintenance.sql
var maintenanceSQL string

// database holds the connections of a node. It is safe for concurrent use.
type database struct {
	pool *pgconnect.Pool
	// The pool has two lanes. The "shared" lane runs short statements that many tenants depend on. The
	// "other" lane runs statements that are slow or serve a single tenant or request. It may use only half of
	// the connections, so that it cannot starve the shared lane.
	shared, other *pgconnect.Lane
	// poolSize is the number of connections that the pool should have.
	poolSize int
	// schema is the PostgreSQL schema that holds the tables. Statements are written for DefaultSchema, and
	// inSchema rewrites them.
	schema string
	clock  databaseClock
	log    *slog.Logger
	// committedAt is the monotonic time at which the last successful commit began.
	committedAt atomic.Int64
	// isFailing is true from a failed commit until the next successful commit.
	isFailing atomic.Bool
	// failures counts the statements that have failed.
	failures atomic.Uint64
}

// warningKey is the CustomData key for the last warning that a connection received from the server.
const warningKey = "pemba.warning"

// newDatabase begins to open the connections. The caller must close the result.
func newDatabase(at Location, log *slog.Logger) (*database, error) {
	connector, err := at.Connector(log)
	if err != nil {
		return nil, err
	}
	pool := connector.NewPool(func(c *pgconn.PgConn, notice *pgconn.Notice) {
		if notice.SeverityUnlocalized == "WARNING" {
			c.CustomData()[warningKey] = notice.Message
		}
	})
	return &database{pool: pool, shared: pool.Urgent, other: pool.Slow, poolSize: connector.PoolSize(), schema: at.SchemaName(), log: log}, nil
}

func (d *database) close() { d.pool.Close() }

// inSchema replaces DefaultSchema in sql with the configured schema. Setting search_path would not work,
// because PgBouncer does not preserve it.
func (d *database) inSchema(sql string) string {
	return strings.ReplaceAll(sql, DefaultSchema, d.schema)
}

// withConnection runs the given function on a connection. It applies no timeout, because it is meant for
// startup, where statements may be slow.
func (d *database) withConnection(ctx context.Context, use func(*pgconnect.Conn) error) error {
	conn, err := d.other.Acquire(ctx)
	if err != nil {
		return fmt.Errorf("connect to a primary that accepts writes: %w", err)
	}
	defer d.other.Release(conn)
	return use(conn)
}

// prepare waits for the server, checks its settings, and creates or migrates the tables.
func (d *database) prepare(ctx context.Context) error {
	if err := d.awaitServer(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := d.checkSettings(ctx); err != nil {
		return err
	}
	err := d.withConnection(ctx, func(c *pgconnect.Conn) error {
		return c.PgConn().Exec(ctx, Location{Schema: d.schema}.CreateSQL()).Close()
	})
	if err != nil {
		return fmt.Errorf("create the tables in the schema %q: %w", d.schema, err)
	}
	if err := d.checkFormat(ctx); err != nil {
		return err
	}
	return d.migrate(ctx, Formats, migrations)
}

// CreateSQL returns SQL that creates the tables unless they already exist. The location must be valid.
//
// The SQL takes an advisory lock. It is a single statement, so that the lock is released even if the node
// freezes.
func (l Location) CreateSQL() string {
	return strings.ReplaceAll(fmt.Sprintf(`DO $create$ BEGIN
		PERFORM pg_advisory_xact_lock(hashtext('pemba_log.format'));
		IF NOT EXISTS (SELECT FROM pg_tables WHERE schemaname = 'pemba_log' AND tablename = 'format') THEN
			PERFORM set_config('role', (%s), true);
			IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'pemba_log') THEN CREATE SCHEMA pemba_log; END IF;
			EXECUTE $tables$ %s $tables$;
			INSERT INTO pemba_log.format VALUES (%d);
		END IF;
	END $create$`, ownerSQL, schemaSQL+auditSQL+nodesSQL+clockSQL+maintenanceSQL, Formats.At(store.FeatureLevel)), DefaultSchema, l.SchemaName())
}

// ownerSQL selects the role that will own the tables, preferably a role that outlives the login role.
//
// The candidate is the schema's owner, or the database's owner if the schema does not exist yet. It is chosen
// only if the login role is a member of it; otherwise the login role owns the tables. A superuser is a member
// of every role, so for superusers the database's owner is not a candidate.
const ownerSQL = `SELECT coalesce((SELECT pg_get_userbyid(owner) FROM coalesce(
		(SELECT nspowner FROM pg_namespace WHERE nspname = 'pemba_log'),
		(SELECT datdba FROM pg_database WHERE datname = current_database() AND current_setting('is_superuser') = 'off')
	) AS owner WHERE pg_has_role(owner, 'USAGE')), current_user)`

// checkFormat returns an error unless the tables have one of the versions in Formats.
func (d *database) checkFormat(ctx context.Context) error {
	var version int
	if err := d.query(ctx, d.other, scanEach(nil, &version), `SELECT version FROM pemba_log.format`); err != nil {
		return fmt.Errorf("read the version of the tables: %w", err)
	}
	if err := Formats.Check(version); err != nil {
		return fmt.Errorf("the tables in the schema %q cannot be used: %w", d.schema, err)
	}
	return nil
}

// checkSettings calls CheckSettings, and logs a warning if there is no synchronous standby.
func (d *database) checkSettings(ctx context.Context) error {
	return d.withConnection(ctx, func(c *pgconnect.Conn) error {
		hasStandby, err := CheckSettings(ctx, c)
		if err != nil {
			return err
		}
		if !hasStandby {
			d.log.Warn(`the database has no synchronous standby; unless its storage is replicated, a failover can lose acknowledged writes`)
		}
		return nil
	})
}

// CheckSettings returns an error if the server could lose acknowledged writes in a crash, or cannot run
// pemba's statements. hasStandby reports whether a synchronous standby is configured.
func CheckSettings(ctx context.Context, c *pgconnect.Conn) (hasStandby bool, err error) {
	var version int
	var commit, isolation string
	err = c.QueryRow(ctx, `SELECT current_setting('server_version_num')::integer, current_setting('synchronous_commit'),
		current_setting('default_transaction_isolation'), current_setting('synchronous_standby_names') <> ''`).Scan(&version, &commit, &isolation, &hasStandby)
	switch {
	case err != nil:
		err = fmt.Errorf("read the settings: %w", err)
	case version < minServerVersion:
		err = fmt.Errorf("the server is PostgreSQL %d; use version %d or later", version/1_00_00, minServerVersion/1_00_00)
	case commit == "off" || commit == "local":
		err = fmt.Errorf("synchronous_commit is %q, so acknowledged writes could be lost; run ALTER ROLE CURRENT_USER SET synchronous_commit = on", commit)
	case isolation != "read committed":
		err = fmt.Errorf("default_transaction_isolation is %q; run ALTER ROLE CURRENT_USER SET default_transaction_isolation = 'read committed'", isolation)
	}
	return hasStandby, err
}

// errNotCommitted means that a failed transaction definitely had no effect; see database.commit.
var errNotCommitted = errors.New("nothing was committed")

// errLocked means that a statement timed out waiting for the lock on a tenant's head. It wraps
// errNotCommitted.
var errLocked = fmt.Errorf("%w: another transaction has locked the tenant", errNotCommitted)

// commit runs a statement in its own transaction. It succeeds only once the synchronous standby, if any, has
// confirmed the commit. The statement and the COMMIT are sent together, so that a frozen node holds no locks.
//
// The read function receives the rows before the commit completes. The caller must discard them if commit
// fails.
//
// commit returns the monotonic time just before the transaction started. Any error wraps
// commitlog.ErrNoDatabase. The outcome is unknown unless the error also wraps errNotCommitted.
func (d *database) commit(ctx context.Context, pool *pgconnect.Lane, read func(pgx.Rows) error, sql string, args ...any) (began int64, err error) {
	limited, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()

	conn, err := pool.Acquire(limited)
	if err != nil {
		err = fmt.Errorf("%w: %w", errNotCommitted, err)
		d.noteFailure(ctx, pool, err)
		return 0, unavailable(err)
	}
	release := pool.Release
	defer func() { release(conn) }()

	notes := conn.PgConn().CustomData()
	delete(notes, warningKey)

	var now time.Time
	var batch pgx.Batch
	batch.Queue(d.inSchema(`SELECT pemba_log.require_commit()`)).QueryRow(func(row pgx.Row) error { return row.Scan(&now) })
	batch.Queue(d.inSchema(sql), args...).Query(read)

	began = monotonic()
	sentAt := time.Now()
	err = conn.SendBatch(limited, &batch).Close()
	if warning, isWarned := notes[warningKey]; err == nil && isWarned {
		// If the wait for the standby is canceled, PostgreSQL reports success with only a warning.
		err = fmt.Errorf("the commit ended with a warning: %s", warning)
	}

	if rejection, ok := errors.AsType[*pgconn.PgError](err); ok && rejection.Code == "55P03" {
		return 0, unavailable(errLocked)
	}
	if err != nil {
		if isRolledBack(err) {
			err = fmt.Errorf("%w: %w", errNotCommitted, err)
		}
		// Abandon the connection, because the server may be down or replaced. Outside the shared lane, a
		// rollback is not a sign of server trouble, so the connection is kept in that case.
		if ctx.Err() == nil && (pool == d.shared || !errors.Is(err, errNotCommitted)) {
			release = pool.Abandon
		}
		d.noteFailure(ctx, pool, err)
		return 0, unavailable(err)
	}

	d.clock.observe(now, sentAt)
	raise(&d.committedAt, began)
	if d.isFailing.Load() && d.isFailing.Swap(false) {
		d.log.Info("the database is available again")
	}
	return began, nil
}

// isRolledBack reports whether err proves that its transaction had no effect. Only certain SQLSTATE classes
// prove that. Other errors may come from a proxy, or may arrive after the commit.
func isRolledBack(err error) bool {
	rejection, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || rejection.SeverityUnlocalized != "ERROR" {
		return false
	}
	// The classes are: violated constraint, invalid transaction state, missing privilege or object, insufficient resources, RAISE.
	class := rejection.Code[:min(2, len(rejection.Code))]
	return class == "23" || class == "25" || class == "42" || class == "53" || class == "P0"
}

// noteFailure counts and logs a failed commit, unless the caller's context ctx has ended.
func (d *database) noteFailure(ctx context.Context, pool *pgconnect.Lane, err error) {
	if ctx.Err() != nil {
		return
	}
	d.failures.Add(1)
	if pool == d.shared && !d.isFailing.Swap(true) {
		d.log.Warn("the database is not available", "err", pgconnect.OneLine(err))
	}
}

// query runs a statement without waiting for the standby. It passes the rows to the read function, if there
// is one. The error wraps commitlog.ErrNoDatabase, or is context.Cause(ctx).
func (d *database) query(ctx context.Context, pool *pgconnect.Lane, read func(pgx.Rows) error, sql string, args ...any) error {
	limited, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()

	var rows pgx.Rows
	conn, err := pool.Acquire(limited)
	if err == nil {
		defer pool.Release(conn)
		rows, err = conn.Query(limited, d.inSchema(sql), args...)
	}
	if err == nil {
		if read != nil {
			err = read(rows)
		}
		rows.Close()
		err = errors.Join(err, rows.Err())
	}

	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	}
	d.failures.Add(1)
	return unavailable(err)
}

// scanEach returns a function that scans each row into dest. It calls the callback after each row, unless the
// callback is nil.
func scanEach(use func(), dest ...any) func(pgx.Rows) error {
	return func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, dest, func() error {
			if use != nil {
				use()
			}
			return nil
		})
		return err
	}
}

func unavailable(why error) error { return fmt.Errorf("%w: %w", commitlog.ErrNoDatabase, why) }
