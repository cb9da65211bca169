package pglog

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/system/faulty"
	"github.com/pemba-authz/pemba/store"
)

const (
	// Format is the version of the tables and functions. Every change of a .sql file must raise it.
	Format = 4
	// minServerVersion is PostgreSQL 14, as server_version_num shows it.
	minServerVersion = 14_00_00

	// statementTimeout limits each exchange with the database, including the wait for a connection.
	statementTimeout = 5 * time.Second
	// sharedConnections has one connection for each sender of reads, and one each for the rounds, the appends,
	// followChanges, sendHeartbeats and watchClock. So none of them ever waits for a connection.
	sharedConnections = readSenders + 5
	// otherConnections is the size of the pool for all other statements.
	otherConnections = 6
)

//go:embed schema.sql
var schemaSQL string

//go:embed audit.sql
var auditSQL string

//go:embed maintenance.sql
var maintenanceSQL string

// database holds the connections of a node. It is safe for concurrent use.
type database struct {
	// shared serves the short statements that many tenants depend on. other serves those that concern one
	// tenant or one request, or may take long, so they cannot delay the rounds.
	shared, other *pgxpool.Pool
	clock         databaseClock
	log           *slog.Logger
	// rereadURL is Config.RereadURL. It is set before the first connection.
	rereadURL func() (string, error)
	// committedAt is the monotonic time at which the last successful commit began.
	committedAt atomic.Int64
	// isFailing says that a commit has failed, and that none has succeeded since.
	isFailing atomic.Bool
	// resets counts how often all connections were closed. Each time, new ones begin with the next host of the URL.
	resets atomic.Uint64
	// failures counts the statements that have failed.
	failures atomic.Uint64
}

// warningKey is the key of the last warning in the custom data of a connection.
const warningKey = "pemba.warning"

// newDatabase prepares the connections, but opens none. Its errors do not contain the URL.
func newDatabase(url string, log *slog.Logger) (*database, error) {
	config, err := parseURL(url)
	if err != nil {
		return nil, err
	}
	conn := config.ConnConfig
	// This mode prepares no named statements, which PgBouncer would not keep.
	conn.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	conn.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
	if conn.ConnectTimeout == 0 {
		// The timeout applies to each host, so a dead one leaves time for the next.
		conn.ConnectTimeout = 2 * time.Second
	}
	if conn.RuntimeParams["application_name"] == "" {
		conn.RuntimeParams["application_name"] = "pemba"
	}
	conn.OnNotice = func(c *pgconn.PgConn, notice *pgconn.Notice) {
		if notice.SeverityUnlocalized == "WARNING" {
			c.CustomData()[warningKey] = notice.Message
		}
	}
	d := &database{log: log}
	config.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		d.renewCredentials(c)
		rotateHosts(&c.Config, d.resets.Load())
		return nil
	}
	config.MaxConns = sharedConnections
	d.shared, err = pgxpool.NewWithConfig(context.Background(), config.Copy())
	if err != nil {
		return nil, err
	}
	config.MaxConns = otherConnections
	d.other, err = pgxpool.NewWithConfig(context.Background(), config)
	if err != nil {
		d.shared.Close()
		return nil, err
	}
	return d, nil
}

// renewCredentials gives a new connection the user and the password that the URL has now. If that cannot be
// read, the connection tries those from the start.
func (d *database) renewCredentials(c *pgx.ConnConfig) {
	if d.rereadURL == nil {
		return
	}
	url, err := d.rereadURL()
	if err != nil {
		return
	}
	if current, err := parseURL(url); err == nil {
		c.User, c.Password = current.ConnConfig.User, current.ConnConfig.Password
	}
}

// rotateHosts moves the first host of c to the end, the given number of times. A primary that has been replaced
// still claims to accept writes, so a node that always began with it would never find the new one.
func rotateHosts(c *pgconn.Config, times uint64) {
	all := append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks...)
	// A host may have two elements, with and without TLS, whose order must stay.
	starts := []int{0}
	for i := 1; i < len(all); i++ {
		if all[i].Host != all[i-1].Host || all[i].Port != all[i-1].Port {
			starts = append(starts, i)
		}
	}
	first := starts[times%uint64(len(starts))]
	c.Host, c.Port, c.TLSConfig = all[first].Host, all[first].Port, all[first].TLSConfig
	c.Fallbacks = slices.Concat(all[first+1:], all[:first])
}

func (d *database) close() {
	d.shared.Close()
	d.other.Close()
}

// prepare waits for the server, checks its settings, and creates the tables if they do not exist.
func (d *database) prepare(ctx context.Context) error {
	if err := d.awaitAnswer(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := d.checkSettings(ctx); err != nil {
		return err
	}
	// The statements go out as one message, so a node that is paused cannot keep the lock.
	_, err := d.other.Exec(ctx, fmt.Sprintf(`DO $create$ BEGIN
		PERFORM pg_advisory_xact_lock(hashtext('pemba_log.format'));
		IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'pemba_log') THEN CREATE SCHEMA pemba_log; END IF;
		IF NOT EXISTS (SELECT FROM pg_tables WHERE schemaname = 'pemba_log' AND tablename = 'format') THEN
			EXECUTE $tables$ %s $tables$;
			INSERT INTO pemba_log.format VALUES (%d);
		END IF;
	END $create$`, schemaSQL+auditSQL+nodesSQL+clockSQL+maintenanceSQL, Format), pgx.QueryExecModeSimpleProtocol)
	if err != nil {
		return fmt.Errorf("create the tables in the schema \"pemba_log\": %w", err)
	}
	return d.checkFormat(ctx)
}

// checkFormat returns an error unless the tables have the version Format.
func (d *database) checkFormat(ctx context.Context) error {
	var version int
	if err := d.other.QueryRow(ctx, `SELECT version FROM pemba_log.format`).Scan(&version); err != nil {
		return fmt.Errorf("read the version of the tables: %w", err)
	}
	if err := store.CheckFormat(version, Format); err != nil {
		return fmt.Errorf("the tables in the schema \"pemba_log\" cannot be used: %w", err)
	}
	return nil
}

// checkSettings returns an error if the server could lose acknowledged writes in a crash, or cannot run the statements.
func (d *database) checkSettings(ctx context.Context) error {
	var version int
	var commit, isolation, standbys string
	err := d.other.QueryRow(ctx, `SELECT current_setting('server_version_num')::integer, current_setting('synchronous_commit'),
		current_setting('default_transaction_isolation'), current_setting('synchronous_standby_names')`).Scan(&version, &commit, &isolation, &standbys)
	switch {
	case err != nil:
		return fmt.Errorf("connect to a primary that accepts writes: %w", err)
	case version < minServerVersion:
		return fmt.Errorf("the server is PostgreSQL %d; use version %d or later", version/1_00_00, minServerVersion/1_00_00)
	case commit == "off" || commit == "local":
		return fmt.Errorf("synchronous_commit is %q, so acknowledged writes could be lost; run ALTER ROLE CURRENT_USER SET synchronous_commit = on", commit)
	case isolation != "read committed":
		return fmt.Errorf("default_transaction_isolation is %q; run ALTER ROLE CURRENT_USER SET default_transaction_isolation = 'read committed'", isolation)
	case standbys == "":
		d.log.Warn(`the database has no synchronous standby; unless its storage is replicated, a failover can lose acknowledged writes`)
	}
	return nil
}

// errNotCommitted marks the errors of commit after which the transaction has certainly had no effect.
var errNotCommitted = errors.New("nothing was committed")

// errLocked says that a statement has waited too long for the head of a tenant. It wraps errNotCommitted.
var errLocked = fmt.Errorf("%w: another transaction has locked the tenant", errNotCommitted)

// commit runs a statement in a transaction that counts only if the synchronous standby has it. It sends the
// statement together with the commit, so a paused node holds no lock. read receives the rows before the commit
// has ended, so the caller may use them only if the result is nil.
//
// began is the monotonic time before the transaction. The error wraps commitlog.ErrNoDatabase. Unless it also
// wraps errNotCommitted, the outcome is unknown.
func (d *database) commit(ctx context.Context, pool *pgxpool.Pool, read func(pgx.Rows) error, sql string, args ...any) (began int64, err error) {
	limited, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	resets := d.resets.Load()
	conn, err := pool.Acquire(limited)
	if err != nil {
		err = fmt.Errorf("%w: %w", errNotCommitted, err)
		d.noteFailure(ctx, pool, resets, err)
		return 0, unavailable(err)
	}
	defer conn.Release()
	notes := conn.Conn().PgConn().CustomData()
	delete(notes, warningKey)

	var now time.Time
	var batch pgx.Batch
	batch.Queue(`SELECT pemba_log.require_commit()`).QueryRow(func(row pgx.Row) error { return row.Scan(&now) })
	batch.Queue(sql, args...).Query(read)
	if faulty.EarlyAck && strings.Contains(sql, "pemba_log.append") || faulty.StaleRead && strings.Contains(sql, "pemba_log.changed_heads") {
		batch.Queue(`SELECT set_config('synchronous_commit', 'off', true)`)
	}
	began = monotonic()
	sentAt := time.Now()
	err = conn.SendBatch(limited, &batch).Close()
	if warning, isWarned := notes[warningKey]; err == nil && isWarned && !faulty.IgnoresWarning {
		// PostgreSQL reports success if the wait for the standby is cancelled.
		err = fmt.Errorf("the commit ended with a warning: %s", warning)
	}
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && refusal.Code == "55P03" {
		return 0, unavailable(errLocked)
	}
	if err != nil {
		if isRolledBack(err) {
			err = fmt.Errorf("%w: %w", errNotCommitted, err)
		}
		d.noteFailure(ctx, pool, resets, err)
		return 0, unavailable(err)
	}
	d.clock.observe(now, sentAt)
	raise(&d.committedAt, began)
	if d.isFailing.Load() && d.isFailing.Swap(false) {
		d.log.Info("the database is available again")
	}
	return began, nil
}

// isRolledBack reports whether an error proves that its transaction has had no effect. Other errors of the
// server may come from a proxy, or arrive after the commit.
func isRolledBack(err error) bool {
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || refusal.SeverityUnlocalized != "ERROR" {
		return false
	}
	// The classes are: violated constraint, invalid transaction state, missing privilege or object, insufficient resources, RAISE.
	class := refusal.Code[:min(2, len(refusal.Code))]
	return class == "23" || class == "25" || class == "42" || class == "53" || class == "P0"
}

// noteFailure closes all connections after a failed commit, because they may lead to a server that is gone or
// has been replaced. resets is the value of d.resets before that commit, so that several failures on the same
// server count once. ctx is that of the caller.
func (d *database) noteFailure(ctx context.Context, pool *pgxpool.Pool, resets uint64, err error) {
	if ctx.Err() != nil {
		return
	}
	d.failures.Add(1)
	if pool != d.shared && errors.Is(err, errNotCommitted) {
		// The pool is busy, or the statement is at fault.
		return
	}
	if d.resets.CompareAndSwap(resets, resets+1) {
		d.shared.Reset()
		d.other.Reset()
	}
	if pool == d.shared && !d.isFailing.Swap(true) {
		d.log.Warn("the database is not available", "err", oneLine(err))
	}
}

// query runs a statement that needs no confirmation, and passes its rows to read, which may be nil. Its error
// wraps commitlog.ErrNoDatabase.
func (d *database) query(ctx context.Context, pool *pgxpool.Pool, read func(pgx.Rows) error, sql string, args ...any) error {
	limited, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	rows, err := pool.Query(limited, sql, args...)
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

// scanEach returns a reader of rows that scans each row into dest, and then calls use, which may be nil.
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
