package openfga_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/api/authzen"
	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/api/openfga"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/openfgatest"
	"github.com/pemba-authz/pemba/test/testnode"
)

// A faultyNode injects log failures into the requests that ask for them with a header.
type faultyNode struct{ *cluster.Node }

func (n faultyNode) Propose(ctx context.Context, c store.Command) (store.Outcome, error) {
	switch faultOf(ctx) {
	case "no-leader":
		return store.Outcome{}, commitlog.ErrNotLeader
	case "overload":
		return store.Outcome{}, commitlog.ErrOverloaded
	case "lost-outcome":
		_, _ = n.Node.Propose(ctx, c)
		fallthrough
	case "unknown-outcome":
		return store.Outcome{}, commitlog.ErrUnknownOutcome
	}
	return n.Node.Propose(ctx, c)
}

func (n faultyNode) ReadIndex(ctx context.Context) (uint64, error) {
	if faultOf(ctx) == "timeout" {
		return 0, context.DeadlineExceeded
	}
	return n.Node.ReadIndex(ctx)
}

func faultOf(ctx context.Context) string {
	return strings.Join(metadata.ValueFromIncomingContext(ctx, "fault"), "")
}

// openFaulty returns a function that serves one faultyNode with a default deadline.
func openFaulty(t *testing.T) func(maxWait time.Duration) *openfgatest.Endpoint {
	service := authz.New(faultyNode{testnode.Open(t, cluster.Config{})}, testnode.Checker(t, check.Options{}), authz.Options{})
	return func(maxWait time.Duration) *openfgatest.Endpoint {
		g := guard.New(guard.Config{Log: harness.Discard, MaxWait: maxWait})
		openfga.Register(g, openfga.Config{Service: service})
		authzen.Register(g, authzen.Config{Service: service})
		listener := harness.Listen(t)
		go func() { _ = g.Serve(listener) }()
		// The context has ended by the time of the cleanup, so Shutdown does not wait.
		t.Cleanup(func() { _ = g.Shutdown(t.Context()) })
		return openfgatest.Dial(t, listener.Addr().String(), listener.Addr().String())
	}
}

// SDKs retry after 429 and 5xx, so a write that may have taken effect must not return these statuses.
func TestErrors_OfTheCluster(t *testing.T) {
	serve := openFaulty(t)
	patient, hasty := serve(time.Minute), serve(300*time.Millisecond)
	for _, test := range []struct {
		e                    *openfgatest.Endpoint
		fault, methods, want string
	}{
		{patient, "lost-outcome", "Write", "200  (0)"},
		{hasty, "unknown-outcome", "Write WriteAuthorizationModel WriteAssertions CreateStore DeleteStore", "409 Aborted (10)"},
		{patient, "overload", "Write", "429 resource_exhausted (8)"},
		{patient, "no-leader", "Write", "500 internal_error (4000)"},
		{patient, "timeout", "Check ListObjects ListUsers ListStores Evaluation ResourceSearch", "500 deadline_exceeded (4004)"},
	} {
		for _, x := range examples {
			if !slices.Contains(strings.Fields(test.methods), x.method) {
				continue
			}
			send := func(call openfgatest.Protocol) openfgatest.Reply {
				store, model := patient.CreateStore(t.Context(), docsModel)
				return call(test.e, x.method, requestOf(x.method, x.fields, store, model), map[string]string{"fault": test.fault})
			}
			a, b := send(openfgatest.Protocols["HTTP"]), send(openfgatest.Protocols["gRPC"])
			if got := fmt.Sprintf("%d %s (%d)", a.Status, a.Name, b.Code); got != test.want || (a.Status == 429) != (a.Header("Retry-After") != "") {
				t.Errorf("%s with %s: got %s: %s; want %s", x.method, test.fault, got, a.Message, test.want)
			}
		}
	}
}
