package authz

import (
	"context"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// A task connects one operation, such as a query, to the scheduler. It implements graph.Scheduler. On its
// first pause, it joins the request's work.Task. If the context has no active work.Task, as in a long stream
// or a replica, it starts a new one.
//
// Only one goroutine may use a task at a time, and it must call release at the end. To create a task, set
// only the scheduler field.
type task struct {
	// scheduler is used if the context belongs to no request.
	scheduler *work.Scheduler
	// joined points to the request's work.Task, or to t.own if there is none. It is nil until the first
	// pause, so that cheap queries skip the lookup.
	joined *work.Task
	own    work.Task
	// leased is the total size in bytes of the operation's memory leases. It is nil until the first lease.
	leased *int64
}

func (t *task) join(ctx context.Context) *work.Task {
	if t.joined != nil {
		return t.joined
	}
	switch request := work.Of(ctx); {
	case request.IsActive():
		t.joined = request
		return request
	case request != nil:
		t.own.InitFrom(request)
	default:
		t.own.Init(t.scheduler, work.TaskConfig{})
	}
	t.own.Begin(ctx)
	t.joined = &t.own
	return t.joined
}

// Pause implements graph.Scheduler. See work.Task.Pause.
func (t *task) Pause(ctx context.Context) error { return t.join(ctx).Pause(ctx) }

// Acquire implements graph.Scheduler. See work.Task.Acquire.
func (t *task) Acquire(ctx context.Context) error { return t.join(ctx).Acquire(ctx) }

var _ check.Waiter = (*task)(nil)

// MayWait implements check.Waiter.
func (t *task) MayWait(ctx context.Context) bool { return !t.join(ctx).IsCheapOnly(ctx) }

// Wait implements check.Waiter.
func (t *task) Wait(ctx context.Context, done <-chan struct{}) {
	defer t.join(ctx).Suspend().Resume(ctx)
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// Lease implements graph.Lender.
func (t *task) Lease(ctx context.Context) graph.Lease {
	if t.leased == nil {
		t.leased = new(int64)
	}
	return t.scheduler.Memory.LeasePart(work.Of(ctx).Owner(), t.leased)
}

// yield lets other requests run between two items of this request. See work.Task.Yield. Errors have type
// *Error.
func (t *task) yield(ctx context.Context) error {
	if err := t.join(ctx).Yield(ctx); err != nil {
		return contextError(err)
	}
	return nil
}

// pauser returns a function that yields, for use as a schema.Pauser.
func (t *task) pauser(ctx context.Context) func() error { return func() error { return t.yield(ctx) } }

// release gives up the task's slot, if it has one. The operation may continue, and acquires another slot
// at its next pause.
func (t *task) release() {
	if t.joined == &t.own {
		t.own.Suspend()
	} else {
		t.joined.ReleaseSlot()
	}
}

// acquireSlot returns a task that holds a scheduler slot, waiting for one if necessary. Use it for work that
// is always expensive. The caller must release the task.
func acquireSlot(ctx context.Context, scheduler *work.Scheduler) (*task, error) {
	t := &task{scheduler: scheduler}
	if err := t.Acquire(ctx); err != nil {
		t.release()
		return nil, contextError(err)
	}
	return t, nil
}

// chargeRequest charges the rest of the request's work to this tenant in the scheduler. The tenant must
// exist.
func (tn *Tenant) chargeRequest(ctx context.Context) {
	owner := tn.name.stored
	if tn.isReserved {
		// Work on a reserved tenant stays charged to its caller, such as an IAM organization.
		owner = ""
	}
	work.Of(ctx).Serve(ctx, owner)
}

// Yield lets other requests run, and returns an error if the request has been canceled. API adapters call it
// between items while they translate a large request. Errors have type *Error.
func Yield(ctx context.Context) error {
	if err := work.Of(ctx).Yield(ctx); err != nil {
		return contextError(err)
	}
	return nil
}

// WorkError converts an error from a work.Task to an *Error.
func WorkError(err error) *Error { return contextError(err) }

var errExpensive = &Error{
	Reason:  apierr.ExpensiveQuerySkipped,
	Message: "the query is expensive, and the request asks for cheap answers only",
	Fix:     "send the request without the header pemba-cheap-only",
}

// BudgetError returns the *Error for a request that a resource budget has rejected. The error names the
// budget, and the tenant or organization that exceeded its share.
func BudgetError(reason apierr.Reason, e *work.BudgetError) *Error {
	return &Error{
		Reason:   reason,
		Message:  e.Error(),
		Metadata: map[string]string{"budget": e.Budget, "owner": e.Owner.String()},
		Err:      e,
		Fix:      "try again later, with fewer or smaller requests at a time; further nodes add to each budget, and a higher --memory-limit to most",
	}
}

// overloaded returns the *Error for a request that the scheduler has rejected for lack of CPU time or memory.
func overloaded(rejection *work.BudgetError) *Error {
	if rejection.NeverFits {
		e := BudgetError(apierr.RequestTooLarge, rejection)
		e.Detail = apierr.LimitQueryMemory
		e.Message = fmt.Sprintf("this request needs more memory than %s may ever hold of this node's budget %s", rejection.Owner, rejection.Budget)
		e.Fix = "narrow the query, or start the nodes with a higher --memory-limit"
		return e
	}
	e := BudgetError(apierr.Overloaded, rejection)
	e.RetryDelay = time.Second
	return e
}

// Scheduler returns the scheduler that shares CPU time and memory among requests. Package guard uses the same
// one.
func (s *Service) Scheduler() *work.Scheduler { return s.scheduler }
