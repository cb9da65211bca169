package pglog

import (
	"context"
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/admission"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

// A proposal is one caller's command. It implements commitlog.Pending.
type proposal struct {
	commitlog.Ticket
	log   *Log
	data  []byte
	claim admission.Claim
	// queuedAt is a monotonic time.
	queuedAt int64
	// isAbandoned says that the caller has stopped waiting. Guarded by the log's mu.
	isAbandoned bool

	// done is closed after out and err have been set.
	done chan struct{}
	out  store.Outcome
	err  error
}

// Propose appends c to the log and returns its outcome, which this node's store has applied. It sets c's time.
// Every error wraps either commitlog.ErrNotProposed or commitlog.ErrUnknownOutcome, and a cause. An Outcome other
// than OK is not an error.
//
// A command that creates or deletes a tenant may name any tenant. Other commands must name that of the log.
func (l *Log) Propose(ctx context.Context, c store.Command) (store.Outcome, error) {
	if c.Kind == store.KindCreateTenant || c.Kind == store.KindDeleteTenant || c.Kind == store.KindOpenTenant {
		return l.changeTenant(ctx, c)
	}
	p, err := l.Submit(ctx, c)
	if err != nil {
		return store.Outcome{}, err
	}
	return p.Wait(ctx)
}

// Submit queues c and returns without waiting for the outcome. Its error always wraps commitlog.ErrNotProposed.
// c must not create, open or delete a tenant.
//
// Commands that one goroutine submits are applied in the order of the calls. Only a command whose outcome is
// unknown may be applied after later ones.
func (l *Log) Submit(ctx context.Context, c store.Command) (commitlog.Pending, error) {
	if c.Actor != actor {
		// An import holds its log for long.
		l.noteUse()
	}
	if err := l.prepare(ctx, &c); err != nil {
		return nil, commitlog.NotProposed(err)
	}
	p := &proposal{log: l, data: c.Append(nil), queuedAt: monotonic(), done: make(chan struct{})}
	switch {
	case len(p.data) > store.MaxCommandBytes:
		return nil, commitlog.NotProposed(fmt.Errorf("%w: %d bytes, at most %d", commitlog.ErrTooLarge, len(p.data), store.MaxCommandBytes))
	case c.Kind == store.KindWrite && logOf(c.Tenant) != l.tenant:
		return nil, commitlog.NotProposed(fmt.Errorf("a write to tenant %q was sent to the log of %q", c.Tenant, l.tenant))
	}
	p.claim = admission.ClaimOf(&c, p.data)
	p.Ticket = commitlog.NewTicket(ctx, &c, len(p.data), l.store)

	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.queue.Add(p); err != nil {
		return nil, commitlog.NotProposed(err)
	}
	l.startWorker()
	return p, nil
}

// prepare sets the time and the feature level of c, and validates it.
func (l *Log) prepare(ctx context.Context, c *store.Command) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if l.node.running.Err() != nil {
		return commitlog.ErrClosed
	}
	now, err := l.node.clock.Verified(ctx)
	if err != nil {
		return err
	}
	c.SetTime(now.Time(), now.Watermark)
	c.FeatureLevel = l.node.FeatureLevel()
	if err := c.Validate(); err != nil {
		return fmt.Errorf("validate command: %w", err)
	}
	return nil
}

// logOf returns the name of the log that holds a tenant.
func logOf(tenant string) string { return strings.TrimPrefix(tenant, store.RestoringPrefix) }

// Wait returns the command's outcome; see Log.Propose.
func (p *proposal) Wait(ctx context.Context) (store.Outcome, error) {
	defer work.Suspend(ctx).Resume(ctx)
	select {
	case <-p.done:
		return p.out, p.err
	case <-ctx.Done():
		return p.abandon(context.Cause(ctx))
	case <-p.log.node.running.Done():
		return p.abandon(commitlog.ErrClosed)
	}
}

// abandon is called when the caller stops waiting for p, for the reason why. If p is still queued, it will
// never be sent. Otherwise the outcome is unknown, unless the result has just arrived.
func (p *proposal) abandon(why error) (store.Outcome, error) {
	p.log.mu.Lock()
	defer p.log.mu.Unlock()
	p.isAbandoned = true
	if len(p.log.queue.Remove(func(other *proposal) bool { return other == p })) > 0 {
		p.finish(store.Outcome{}, commitlog.NotProposed(why))
	}
	select {
	case <-p.done:
		return p.out, p.err
	default:
		return store.Outcome{}, commitlog.UnknownOutcome(why)
	}
}

func (p *proposal) finish(out store.Outcome, err error) {
	p.out, p.err = out, err
	close(p.done)
}

// QueueBudget returns the budget of the commands that wait to be appended to any log, for metrics.
func (n *Node) QueueBudget() *work.Budget { return n.queueBudget }
