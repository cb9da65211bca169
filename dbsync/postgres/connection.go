package postgres

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pemba-authz/pemba/internal/pgconnect"
)

// A connection is a database connection that is opened on demand. It keeps no session state on the server
// between transactions, so it works through a pooler. It is not safe for concurrent use.
type connection struct {
	connector *pgconnect.Connector
	// conn is nil before the first use. pg is conn's underlying low-level connection.
	conn *pgconnect.Conn
	pg   *pgconn.PgConn
	// parseTree is the last parse tree that the server sent because of debug_print_rewritten.
	parseTree string
	// isUnconfirmed is true if the server gave up waiting for its synchronous standby during a commit. The
	// server still reports success in that case.
	isUnconfirmed bool
}

const (
	// closeTimeout limits how long to wait for the server when ending a transaction.
	closeTimeout = 5 * time.Second
	// commitTimeout limits the wait for a commit that needs the synchronous standby.
	commitTimeout = 10 * time.Second
)

// open connects to the database if necessary.
//
// A DB has two connections, which must use the same server. If the other one has moved to a new server, open
// closes this one and returns an error. The next call reconnects.
func (c *connection) open(ctx context.Context) error {
	if c.conn != nil && !c.conn.IsClosed() {
		if c.conn.IsOutdated() {
			c.close()
			return errors.New("the primary or the URL of the database has changed")
		}
		return nil
	}
	conn, err := c.connector.Connect(ctx, func(_ *pgconn.PgConn, notice *pgconn.Notice) {
		if strings.HasPrefix(notice.Message, "rewritten parse tree") {
			c.parseTree = notice.Detail
		}
		c.isUnconfirmed = c.isUnconfirmed || notice.Routine == "SyncRepWaitForLSN"
	})
	if err != nil {
		return connectError(ctx, err)
	}
	c.conn = conn
	c.pg = conn.PgConn()
	return nil
}

func (c *connection) close() {
	if c.conn != nil {
		c.conn.Close()
	}
}

// closeIfSuspect closes the connection if the DB's other connection has given up on the server. A server that has
// lost power closes nothing, so the next query would wait for its whole timeout.
func (c *connection) closeIfSuspect() {
	if c.conn != nil && c.conn.IsSuspect() {
		c.close()
	}
}

// query runs statements in their own transaction, and connects first if necessary. The whole transaction is
// sent in one message, so a follower that hangs cannot leave rows locked.
//
// The commit is asynchronous, and a crash may lose it. To the follower, such a loss looks like a restore from
// a backup, which it detects.
func (c *connection) query(ctx context.Context, statements string) ([][]string, error) {
	return c.transact(ctx, "off", statements)
}

// queryWithin is like query, but abandons the connection if the server does not respond in time. The timeout does not
// include connecting, which has its own limit for each host. Otherwise dead hosts could use up the time of a working one.
func (c *connection) queryWithin(ctx context.Context, timeout time.Duration, statements string) ([][]string, error) {
	if err := c.open(ctx); err != nil {
		return nil, err
	}

	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	rows, err := c.query(limited, statements)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		c.conn.Abandon()
		return nil, fmt.Errorf("the database has not responded for %v; check that it is reachable, and that no transaction has locked the sync's tables", timeout)
	}
	return rows, err
}

// transact runs statements as one transaction, with the given value for synchronous_commit.
func (c *connection) transact(ctx context.Context, synchronousCommit, statements string) ([][]string, error) {
	if err := c.open(ctx); err != nil {
		return nil, err
	}
	// Override the role's search path. Otherwise a function in the public schema could shadow a built-in
	// function and forge tokens. A single statement applies all settings, and returns no row.
	const settings = readCommitted + `SELECT WHERE pg_catalog.concat(pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true),
		pg_catalog.set_config('synchronous_commit', '%s', true), pg_catalog.set_config('client_min_messages', 'warning', true),
		pg_catalog.set_config('jit', 'off', true), pg_catalog.set_config('enable_seqscan', 'off', true)) IS NULL;`
	return run(ctx, c.pg, fmt.Sprintf(settings, synchronousCommit)+statements)
}

const readCommitted = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED;"

// commit is like query, but commits synchronously. If the statements change a row, success means that the
// synchronous standby has this commit and all earlier ones.
//
// A failure may mean that the server was replaced in a failover and has lost its standby. The next connection
// therefore tries the other hosts first.
func (c *connection) commit(ctx context.Context, statements string) ([][]string, error) {
	if err := c.open(ctx); err != nil {
		return nil, err
	}
	limited, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	c.isUnconfirmed = false
	rows, err := c.transact(limited, "on", statements)
	if ctx.Err() == nil && (c.isUnconfirmed || (err != nil && limited.Err() != nil)) {
		err = errors.New("the database has not confirmed a commit; it may have lost its synchronous standby, or may no longer be the primary")
	}
	if ctx.Err() == nil && err != nil {
		c.conn.Abandon()
	}
	return rows, err
}

// run sends statements in one message, and returns the rows of all of them as text. NULL becomes "".
func run(ctx context.Context, pg *pgconn.PgConn, statements string) ([][]string, error) {
	results, err := pg.Exec(ctx, statements).ReadAll()
	if err != nil {
		return nil, queryError(ctx, err)
	}
	var rows [][]string
	for _, result := range results {
		for _, values := range result.Rows {
			row := make([]string, len(values))
			for i, value := range values {
				row[i] = string(value)
			}
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// sqlTrue is how PostgreSQL formats the Boolean value true.
const sqlTrue = "t"
