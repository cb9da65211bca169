//go:build linux && external

package histories

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	pemba "github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/tuple"
)

// A syncWorker is one connection of the application. It is not safe for concurrent use.
type syncWorker struct {
	site  *syncSite
	index int
	// conn is nil before the first use and after an error.
	conn *pgx.Conn
}

// use calls f with the worker's connection. After an error, it closes the connection, which ends its transaction.
func (w *syncWorker) use(ctx context.Context, f func(*pgx.Conn) error) (err error) {
	if w.conn == nil {
		w.conn, err = pgx.Connect(ctx, w.site.db.OwnerURL)
		if err != nil {
			return err
		}
	}
	err = f(w.conn)
	if err != nil {
		w.close()
	}
	return err
}

func (w *syncWorker) close() {
	if w.conn != nil {
		_ = w.conn.Close(context.Background())
		w.conn = nil
	}
}

// commit runs statements in a transaction, and returns the worker's new step. After an error, the
// transaction may or may not be committed; the database's own records say which.
func (w *syncWorker) commit(ctx context.Context, statements ...string) (step int, err error) {
	begin := fmt.Sprintf(`BEGIN; SET LOCAL lock_timeout = '200ms'; SET LOCAL test.worker = %[1]d;
		UPDATE clocks SET step = step + 1 WHERE worker = %[1]d;
		SELECT set_config('test.step', step::text, true) FROM clocks WHERE worker = %[1]d;`, w.index)
	const record = "INSERT INTO commits SELECT array_agg(step ORDER BY worker) FROM clocks RETURNING seen[worker + 1]"
	err = w.use(ctx, func(conn *pgx.Conn) error {
		if _, err := conn.Exec(ctx, begin+strings.Join(statements, ";")); err != nil {
			return err
		}
		if err := conn.QueryRow(ctx, record).Scan(&step); err != nil {
			return err
		}
		_, err := conn.Exec(ctx, "COMMIT")
		return err
	})
	return step, err
}

// token calls token() until it succeeds or ctx ends.
func (w *syncWorker) token(ctx context.Context) (token string, err error) {
	err = retryUntil(ctx, func() error {
		return w.use(ctx, func(conn *pgx.Conn) error { return conn.QueryRow(ctx, "SELECT pemba_test.token('1s')").Scan(&token) })
	})
	return token, err
}

// syncCounts counts what the workers have achieved.
type syncCounts struct{ short, long, truncations, revocations atomic.Int64 }

// changeRandomly commits random transactions until ctx ends. Many of them fail, because of locks and faults.
func (w *syncWorker) changeRandomly(ctx context.Context, rng *rand.Rand, counts *syncCounts) {
	defer w.close()
	for wait.Sleep(ctx, time.Duration(rng.IntN(30))*time.Millisecond) {
		var statements []string
		for range 1 + rng.IntN(4) {
			statements = append(statements, randomStatement(rng))
		}
		count := &counts.short
		switch rng.IntN(40) {
		case 0:
			// The pause lets a follower begin a round while the table is locked.
			count = &counts.truncations
			statements = []string{randomTruncation(rng), "SELECT pg_sleep(0.1)", randomStatement(rng)}
		case 1:
			// This transaction marks keys early, and commits after many that began later.
			count = &counts.long
			statements = append(statements, fmt.Sprintf("SELECT pg_sleep(%.2f)", 0.1+rng.Float64()/2), randomStatement(rng))
		case 2:
			statements = append(statements, "SELECT 'roll back'::int")
		}
		if _, err := w.commit(ctx, statements...); err == nil {
			count.Add(1)
		}
	}
}

// revokeRepeatedly grants and revokes access for user 99 until ctx ends. No other worker grants that user
// anything. After each revocation, it gets a consistency token from the SQL function token(), and checks the
// access on all nodes with it.
func (w *syncWorker) revokeRepeatedly(ctx context.Context, rng *rand.Rand, counts *syncCounts) {
	defer w.close()
	const grant = `INSERT INTO users VALUES (99, 0) ON CONFLICT (id) DO UPDATE SET disabled = 0;
		INSERT INTO docs VALUES (99, 99, 0) ON CONFLICT DO NOTHING; INSERT INTO memberships VALUES (99, 99) ON CONFLICT DO NOTHING`
	revocations := []string{"UPDATE users SET disabled = 1 WHERE id = 99", "DELETE FROM memberships WHERE user_id = 99", "DELETE FROM docs WHERE id = 99"}
	for wait.Sleep(ctx, 10*time.Millisecond) {
		// Another worker's TRUNCATE may revoke the access early, so the grant is not guaranteed to be
		// visible.
		wasAllowed, _ := w.commitAndCheck(ctx, grant)
		revocation := revocations[rng.IntN(len(revocations))]
		allowed, denied := w.commitAndCheck(ctx, revocation)
		if len(allowed) > 0 {
			w.site.t.Errorf("after %q and token(), got allowed from %v, want denied", revocation, allowed)
		}
		if len(wasAllowed) > 0 && len(denied) > 0 {
			counts.revocations.Add(1)
		}
	}
}

// commitAndCheck commits a statement and gets a consistency token for it. It returns the nodes that allow
// user 99 to view document 99 at that token, and the nodes that deny it. It fails the test if a node's result
// does not reflect the transaction.
func (w *syncWorker) commitAndCheck(ctx context.Context, statement string) (allowed, denied []string) {
	step, err := w.commit(ctx, statement)
	if err != nil {
		return nil, nil
	}
	token, err := w.token(ctx)
	if err != nil {
		return nil, nil
	}
	for i, n := range w.site.cluster.nodes {
		if !n.isRunning() {
			continue
		}
		at, worker := pemba.AtLeast(token), tuple.Object{Type: "worker", ID: fmt.Sprint(w.index)}
		response, err := w.site.nodeClients[i].BatchCheck(ctx, []pemba.Check{
			{Object: tuple.Object{Type: "doc", ID: "99"}, Permission: "view", Subject: tuple.Subject{Type: "user", ID: "99"}, Consistency: at},
			{Object: worker, Permission: "at", Subject: tuple.Subject{Type: "step", ID: fmt.Sprint(step)}, Consistency: at},
		})
		switch {
		case err != nil:
			// Errors are expected during faults. The test separately waits until some checks succeed.
		case response.Results[1].Decision != pemba.Allowed:
			w.site.t.Errorf("node %s lacks step %d of worker %d at the token %s, which was requested after its commit", n.name(), step, w.index, token)
		case response.Results[0].Decision == pemba.Allowed:
			allowed = append(allowed, n.name())
		default:
			denied = append(denied, n.name())
		}
	}
	return allowed, denied
}
