package openfgatest

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/api/authzen"
	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/api/openfga"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/store"
)

// A faultyNode fails at the log, for requests that ask for it with a header.
type faultyNode struct{ *cluster.Node }

func (n faultyNode) Propose(ctx context.Context, c store.Command) (store.Outcome, error) {
	switch faultOf(ctx) {
	case "no-leader":
		return store.Outcome{}, member.ErrNotLeader
	case "overload":
		return store.Outcome{}, member.ErrOverloaded
	case "lost-outcome":
		_, _ = n.Node.Propose(ctx, c)
		fallthrough
	case "unknown-outcome":
		return store.Outcome{}, member.ErrUnknownOutcome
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
func openFaulty(t *testing.T) func(maxWait time.Duration) *endpoint {
	log := slog.New(slog.DiscardHandler)
	node, err := cluster.Open(t.Context(), cluster.Config{DataDir: t.TempDir(), Logger: log})
	must(t, err)
	t.Cleanup(func() { must(t, node.Close()) })
	checker, err := check.New(check.Options{})
	must(t, err)
	t.Cleanup(checker.Close)
	service := authz.New(faultyNode{node}, checker, authz.Options{})
	return func(maxWait time.Duration) *endpoint {
		g := guard.New(guard.Config{Log: log, MaxWait: maxWait})
		openfga.Register(g, openfga.Config{Service: service})
		authzen.Register(g, authzen.Config{Service: service})
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		go func() { _ = g.Serve(listener) }()
		t.Cleanup(func() { _ = g.Shutdown(t.Context()) }) // which has ended
		return dial(t, listener.Addr().String(), listener.Addr().String())
	}
}

// SDKs repeat 429 and 5xx, so a write that may have taken effect must not end with them.
func TestErrors_OfTheCluster(t *testing.T) {
	serve := openFaulty(t)
	patient, hasty := serve(time.Minute), serve(300*time.Millisecond)
	for _, test := range []struct {
		e                    *endpoint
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
			send := func(call protocol) reply {
				store, model := patient.createStore(t.Context(), docsModel)
				return call(test.e, x.method, requestOf(x.method, x.fields, store, model), map[string]string{"fault": test.fault})
			}
			a, b := send(protocols["HTTP"]), send(protocols["gRPC"])
			if got := fmt.Sprintf("%d %s (%d)", a.status, a.name, b.code); got != test.want || (a.status == 429) != (a.header("Retry-After") != "") {
				t.Errorf("%s with %s: got %s: %s; want %s", x.method, test.fault, got, a.message, test.want)
			}
		}
	}
}
