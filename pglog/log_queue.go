package pglog

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/queue"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

// A proposal is a command that is waiting to be appended to the log.
type proposal struct {
	queue.Proposal
	// queuedAt is the monotonic time at which the command was queued.
	queuedAt int64
}

// Propose sets c's time, appends c to the log, and returns its outcome once this node has applied it. An
// Outcome other than OK is not an error. Every error wraps its cause and either commitlog.ErrNotProposed or
// commitlog.ErrUnknownOutcome.
//
// A command that creates or deletes a tenant may name any tenant. All other commands must name the log's own
// tenant.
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
		// Count each write as a use, so that the log is not evicted during a long import.
		l.noteUse()
	}
	p := &proposal{}
	p.Tracked = l.node.stalls.Begin(l.tenant)
	if err := l.enqueue(ctx, &c, p); err != nil {
		p.Tracked.End(err)
		return nil, commitlog.NotProposed(err)
	}
	return p, nil
}

// enqueue validates and encodes c into p, and queues p.
func (l *Log) enqueue(ctx context.Context, c *store.Command, p *proposal) error {
	if err := l.prepare(ctx, c); err != nil {
		return err
	}
	p.queuedAt = monotonic()
	if err := p.Init(ctx, l.node.running, c, l.store); err != nil {
		return err
	}
	if c.Kind == store.KindWrite && logOf(c.Tenant) != l.tenant {
		return fmt.Errorf("a write to tenant %q was sent to the log of %q", c.Tenant, l.tenant)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.queue.Add(p); err != nil {
		return err
	}
	l.startWorker()
	return nil
}

// prepare sets the time and the feature level of c. The error wraps commitlog.ErrLevel if c needs a higher level.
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
	return commitlog.CheckLevel(c.FeatureLevel, c.RequiredLevel())
}

// logOf returns the name of the log that holds a tenant.
func logOf(tenant string) string { return tenantname.Name(tenant).Final() }

// QueueBudget returns the budget of the commands that wait to be appended to any log, for metrics.
func (n *Node) QueueBudget() *work.Budget { return n.queueBudget }
