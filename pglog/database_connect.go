package pglog

import (
	"context"
	"errors"
	"io"
	"net"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pemba-authz/pemba/internal/pgconnect"
	"github.com/pemba-authz/pemba/internal/wait"
)

// awaitServer waits until a primary responds or a server rejects the connection. It fails only if ctx ends.
// Nodes and their database often start at the same time, so an unreachable database is not an error.
func (d *database) awaitServer(ctx context.Context) error {
	const attemptsPerWarning = 30
	for attempt := 0; ; attempt++ {
		limited, cancel := context.WithTimeout(ctx, 30*time.Second)
		err := d.withConnection(limited, func(c *pgconnect.Conn) error { return c.Ping(limited) })
		cancel()
		if ctx.Err() == nil && !isUnreachable(err) {
			// If the server rejected the connection, checkSettings will report that.
			return nil
		}
		if ctx.Err() == nil && attempt%attemptsPerWarning == 0 {
			d.log.Warn("waiting for the database, which does not respond", "err", pgconnect.OneLine(err))
		}
		if !wait.Sleep(ctx, time.Second) {
			return context.Cause(ctx)
		}
	}
}

// awaitCommit waits until a primary confirms a commit. Each attempt tries the next host in the URL, in case
// the current host has been replaced in a failover. It fails only if a server rejects the commit or ctx is
// done.
func (d *database) awaitCommit(ctx context.Context) error {
	for {
		_, err := d.commit(ctx, d.shared, scanEach(nil, nil), `SELECT 1`)
		if err == nil || isRolledBack(err) {
			return err
		}
		// d.commit has already logged the first failure, so retry silently.
		if !wait.Sleep(ctx, retryDelay) {
			return context.Cause(ctx)
		}
	}
}

// isUnreachable reports whether err means that the server cannot be reached, is still starting, or has too
// many connections. It returns false if a server rejected the node for any other reason.
func isUnreachable(err error) bool {
	if rejection, ok := errors.AsType[*pgconn.PgError](err); ok {
		return rejection.Code == "57P03" || rejection.Code == "53300"
	}
	_, isNetwork := errors.AsType[*net.OpError](err)
	_, isLookup := errors.AsType[*net.DNSError](err)
	return isNetwork || isLookup || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF)
}

// reachableAddr converts a HOST:PORT to a form that other machines can use. It replaces a wildcard host, such
// as 0.0.0.0, with the local address of a database connection.
func (d *database) reachableAddr(ctx context.Context, addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || !net.ParseIP(host).IsUnspecified() {
		return addr
	}
	// On error, keep the original address.
	_ = d.withConnection(ctx, func(c *pgconnect.Conn) error {
		if local, ok := c.PgConn().Conn().LocalAddr().(*net.TCPAddr); ok {
			addr = net.JoinHostPort(local.IP.String(), port)
		}
		return nil
	})
	return addr
}
