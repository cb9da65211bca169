package pglog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// recoveryBatch is the number of heads that one transaction of a Recovery marks.
const recoveryBatch = 200

// ErrAmbiguousTimeline says that the timeline of a loss cannot be told, so the operator must choose it.
var ErrAmbiguousTimeline = errors.New("the database has changed its timeline more than once, and no node has seen which change has lost writes")

// A Recovery begins a new incarnation of every tenant, after the database has lost commits. It needs no node,
// and nodes may keep running. OPERATIONS.md explains it. The exported fields describe the database.
type Recovery struct {
	db *database
	// Tenants counts the tenants that are not reserved, and Nodes the running nodes.
	Tenants, Nodes int
	// Timelines lists the timelines that nodes have used since the last recovery, and the current one, in ascending order.
	Timelines []Timeline
	// Current is the database's timeline.
	Current int64
	// Noticed is the timeline of a loss that a node has noticed or whose recovery was interrupted, or 0.
	Noticed int64
	// Previous is the time of the last recovery, or zero.
	Previous time.Time
}

// A Timeline is a timeline of PostgreSQL. A new one begins with each failover and each recovery to a point in time.
type Timeline struct {
	ID int64 `json:"id"`
	// FirstUsed is when a node first used the timeline. It is zero if none has.
	FirstUsed time.Time `json:"first_used,omitzero"`
}

// OpenRecovery connects to the database, and describes it. It changes nothing. The caller must close the result.
func OpenRecovery(ctx context.Context, at Location) (*Recovery, error) {
	db, err := newDatabase(at, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	r := &Recovery{db: db}
	if err := r.describe(ctx); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// Close closes the connections.
func (r *Recovery) Close() { r.db.close() }

func (r *Recovery) describe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := r.db.checkSettings(ctx); err != nil {
		return err
	}
	err := r.db.checkFormat(ctx)
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && refusal.Code == "42P01" {
		return errors.New("no node has ever used this database, so there is nothing to recover; check the URL and the schema")
	}
	if err != nil {
		return err
	}
	var previous, firstUsed *time.Time
	err = r.db.query(ctx, r.db.other, scanEach(nil, &r.Current, &r.Noticed, &previous, &r.Tenants, &r.Nodes), `
		SELECT pemba_log.timeline(), coalesce(loss_timeline, 0), recovered,
			(SELECT count(*) FROM pemba_log.heads WHERE left(name, 1) <> '_'),
			(SELECT count(*) FROM pemba_log.nodes WHERE is_running AND pemba_log.time_since(seen) < $1)
		FROM pemba_log.shared_state`, silentAfter)
	if err != nil {
		return err
	}
	r.Previous = timeOrZero(previous)
	var id int64
	return r.db.query(ctx, r.db.other, scanEach(func() { r.Timelines = append(r.Timelines, Timeline{id, timeOrZero(firstUsed)}) }, &id, &firstUsed),
		`SELECT timeline, first_used FROM pemba_log.timelines FULL JOIN (SELECT $1::bigint AS timeline) AS current USING (timeline) ORDER BY 1`, r.Current)
}

func timeOrZero(t *time.Time) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.UTC()
}

// LossTimeline returns the first timeline on which nodes may have written after the loss. Only the tokens of
// earlier timelines stay valid, so a lower result is always safe. requested is the operator's choice, or 0
// for none. Without one, the error may be ErrAmbiguousTimeline.
func (r *Recovery) LossTimeline(requested int64) (int64, error) {
	switch {
	case requested < 0 || requested > r.Current:
		return 0, fmt.Errorf("the database is on timeline %d, so the timeline of the loss must be between 1 and that", r.Current)
	case r.Noticed != 0 && requested > r.Noticed:
		return 0, fmt.Errorf("a loss is already known on timeline %d, so a later one would accept the tokens of lost writes", r.Noticed)
	case requested != 0:
		return requested, nil
	case r.Noticed != 0:
		return min(r.Noticed, r.Current), nil
	case len(r.Timelines) > 2:
		return 0, ErrAmbiguousTimeline
	}
	return r.Current, nil
}

// Run marks the head of every tenant. timeline is a result of LossTimeline. Each node finishes the recovery of a
// tenant when it next reads the head. If Run fails, the nodes have an alarm until it has been repeated.
func (r *Recovery) Run(ctx context.Context, timeline int64) error {
	// A node may have noticed an earlier loss since the plan was made.
	_, err := r.db.commit(ctx, r.db.other, scanEach(nil, &timeline),
		`UPDATE pemba_log.shared_state SET loss_timeline = least(loss_timeline, $1) RETURNING loss_timeline`, timeline)
	if err != nil {
		return err
	}
	for after, count := "", recoveryBatch; count == recoveryBatch; {
		_, err := r.db.commit(ctx, r.db.other, scanEach(nil, &after, &count), `WITH marked AS (`+beginRecovery+`
			tenant = ANY (ARRAY(SELECT tenant FROM pemba_log.heads WHERE tenant > $4 ORDER BY tenant LIMIT $5)) RETURNING tenant
		) SELECT coalesce(max(tenant), ''), count(*) FROM marked`, timeline, int64(math.MaxInt64), 0, after, recoveryBatch)
		if err != nil {
			return err
		}
	}
	var isFinished bool
	_, err = r.db.commit(ctx, r.db.other, scanEach(nil, &isFinished), `SELECT pemba_log.end_recovery($1, $2)`, r.Current, timeline)
	if err == nil && !isFinished {
		return errors.New("the database has failed over or lost further commits during the recovery")
	}
	return err
}
