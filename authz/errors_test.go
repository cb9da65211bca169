package authz

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/proto/consistencytoken"
)

// Errors in normal operation, such as a lost leader, are never INTERNAL.
func TestNodeError_HasACode(t *testing.T) {
	for err, want := range map[error]apierr.Code{
		fmt.Errorf("%w: %w", cluster.ErrUnknownOutcome, cluster.ErrClosed):      apierr.CodeUnknownOutcome,
		fmt.Errorf("%w: %w", cluster.ErrNotProposed, cluster.ErrNotLeader):      apierr.CodeUnavailable,
		fmt.Errorf("%w: leader n1 at x: %v", cluster.ErrNotLeader, "no answer"): apierr.CodeUnavailable,
		cluster.ErrClosed: apierr.CodeUnavailable,
		fmt.Errorf("%w: %w", cluster.ErrFailed, errors.New("the disk hangs")): apierr.CodeUnavailable,
		cluster.ErrDiskFull:                    apierr.CodeUnavailable,
		cluster.ErrStoreFull:                   apierr.CodeResourceExhausted,
		cluster.ErrOverloaded:                  apierr.CodeResourceExhausted,
		cluster.ErrTooLarge:                    apierr.CodeInvalidArgument,
		cluster.ErrLevel:                       apierr.CodeFailedPrecondition,
		fmt.Errorf("9: %w", cluster.ErrFuture): apierr.CodeOutOfRange,
		context.DeadlineExceeded:               apierr.CodeDeadlineExceeded,
		context.Canceled:                       apierr.CodeCanceled,
		fmt.Errorf("%w: %w", cluster.ErrNotProposed, &Error{Reason: "NODE_SHUTTING_DOWN"}): apierr.CodeUnavailable,
	} {
		if got := nodeError(err); got.Code() != want {
			t.Errorf("%v: got code %v, want %v", err, got.Code(), want)
		}
	}
}

// Clients keep using a node that returns NO_LEADER, because that reason concerns the whole cluster.
func TestNodeError_SendsClientsAwayFromAHangingDisk(t *testing.T) {
	if got := nodeError(cluster.ErrDiskHangs).Reason; got != apierr.NodeNotReady {
		t.Errorf("got the reason %s, want %s", got, apierr.NodeNotReady)
	}
}

// An API adapter that shuts down cancels its contexts with a specific cause. Requests that are waiting in the
// node must return that cause, not an internal error.
func TestWatch_ReportsWhyItsContextEnded(t *testing.T) {
	w := newWorld(t)
	going := &Error{Reason: "NODE_SHUTTING_DOWN", Message: "this node is shutting down"}
	stopping := &world{New(w.cluster, w.checker, Options{StartSpan: func(ctx context.Context, _ string) (context.Context, func()) {
		ctx, cancel := context.WithCancelCause(ctx)
		cancel(going)
		return ctx, func() {}
	}}), t, ""}
	p, err := consistencytoken.Parse(w.touch("doc:a#viewer@user:ann"))
	if err != nil {
		t.Fatal(err)
	}
	p.Revision += 10
	for range 100 {
		_, err = stopping.Watch(t.Context(), stopping.name, WatchRequest{StartToken: p.String()})
		if reasonOf(t, err) != "CONSISTENCY_TOKEN_IN_FUTURE" { // the node had already answered
			break
		}
	}
	if reasonOf(t, err) != "NODE_SHUTTING_DOWN" {
		t.Errorf("got %v", err)
	}
}
