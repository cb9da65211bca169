package pglog

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/pemba-authz/pemba/internal/work"
)

// maxCallerConnections returns how many connections one caller may use or wait for. The limit is a quarter of
// the pool. Connections are handed out in FIFO order, so without a limit, one caller's flood of requests
// would delay everyone's loads.
func (d *database) maxCallerConnections() int { return max(1, d.poolSize/4) }

// withinShare runs a function under the connection limit of the caller identified by ctx, waiting for a slot
// if necessary. It returns the function's error, or context.Cause(ctx).
//
// The function receives the node's context instead of ctx. The driver closes a connection when its statement
// is canceled, so a caller with short deadlines could otherwise close all connections.
func (n *Node) withinShare(ctx context.Context, run func(context.Context) error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	defer work.Suspend(ctx).Resume(ctx)
	leave, err := n.callerConnections.Acquire(ctx, work.Of(ctx).Owner())
	if err != nil {
		return err
	}
	defer leave()
	return run(n.running)
}

// queryAsCaller is like database.query, but counts against the connection limit of the caller identified by
// ctx.
func (n *Node) queryAsCaller(ctx context.Context, read func(pgx.Rows) error, sql string, args ...any) error {
	return n.withinShare(ctx, func(ctx context.Context) error { return n.db.query(ctx, n.db.other, read, sql, args...) })
}

// commitAsCaller is like database.commit, but counts against the connection limit of the caller identified by
// ctx.
func (n *Node) commitAsCaller(ctx context.Context, read func(pgx.Rows) error, sql string, args ...any) error {
	return n.withinShare(ctx, func(ctx context.Context) error {
		_, err := n.db.commit(ctx, n.db.other, read, sql, args...)
		return err
	})
}
