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

// A connection keeps no state in the server between transactions, so it works through a pooler. It is
// not safe for concurrent use.
type connection struct {
	connector *pgconnect.Connector
	// conn is nil before the first use. pg is its lower level.
	conn *pgconnect.Conn
	pg   *pgconn.PgConn
	// parseTree is the last parse tree that the server sent because of debug_print_rewritten.
	parseTree string
	// isUnconfirmed says that the server has stopped waiting for its synchronous standby, and reports success anyway.
	isUnconfirmed bool
}

const (
	// closeTimeout limits the wait for a server when a transaction ends.
	closeTimeout = 5 * time.Second
	// commitTimeout limits the wait for a commit that needs the synchronous standby.
	commitTimeout = 10 * time.Second
)

// open connects unless the connection is open. It fails once if the other connection has moved to another server.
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
	c.conn, c.pg = conn, conn.PgConn()
	return nil
}

func (c *connection) close() {
	if c.conn != nil {
		c.conn.Close()
	}
}

// query opens the connection if necessary, and runs statements outside a snapshot. They form one
// transaction, which the server completes without waiting for the client. So a paused follower holds no
// locks on rows. A commit that a crash loses is noticed like a restore, so nothing waits for the disk.
func (c *connection) query(ctx context.Context, statements string) ([][]string, error) {
	return c.transact(ctx, "off", statements)
}

// transact runs statements with a value of the setting synchronous_commit.
func (c *connection) transact(ctx context.Context, synchronousCommit, statements string) ([][]string, error) {
	if err := c.open(ctx); err != nil {
		return nil, err
	}
	// With the role's own search path, a function in the schema public could replace a built-in one, and forge tokens.
	// One statement makes all settings, and returns no row.
	const settings = readCommitted + `SELECT WHERE pg_catalog.concat(pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true),
		pg_catalog.set_config('synchronous_commit', '%s', true), pg_catalog.set_config('client_min_messages', 'warning', true),
		pg_catalog.set_config('jit', 'off', true), pg_catalog.set_config('enable_seqscan', 'off', true)) IS NULL;`
	return run(ctx, c.pg, fmt.Sprintf(settings, synchronousCommit)+statements)
}

const readCommitted = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED;"

// commit works like query, but if the statements change a row, success means that the synchronous standby has
// them and all earlier commits. A primary that has been replaced has no such standby. So after a failure,
// the next connection tries the other hosts first.
func (c *connection) commit(ctx context.Context, statements string) ([][]string, error) {
	if err := c.open(ctx); err != nil {
		return nil, err
	}
	limited, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	c.isUnconfirmed = false
	rows, err := c.transact(limited, "on", statements)
	if ctx.Err() == nil && (c.isUnconfirmed || err != nil && limited.Err() != nil) {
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

// sqlTrue is the text of the Boolean value true.
const sqlTrue = "t"
