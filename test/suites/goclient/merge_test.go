package goclient

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/testserver"
	"github.com/pemba-authz/pemba/tuple"
)

// counted returns a client that merges checks, and a counter of its BatchCheck calls.
func counted(t *testing.T, config client.Config) (*client.Client, *atomic.Int64) {
	t.Helper()
	n := new(atomic.Int64)
	config.Merge = client.MergeAlways
	config.DialOptions = append(config.DialOptions, grpc.WithUnaryInterceptor(
		func(ctx context.Context, method string, in, out any, conn *grpc.ClientConn, call grpc.UnaryInvoker, options ...grpc.CallOption) error {
			if method == pb.PermissionService_BatchCheck_FullMethodName {
				n.Add(1)
			}
			return call(ctx, method, in, out, conn, options...)
		}))
	c := dial(t, config)
	awaitReady(t, c)
	return c, n
}

// queries returns one check of each kind, both valid and invalid.
func queries(t testing.TB, token string) map[string]client.Check {
	t.Helper()
	foreign := testserver.Open(t)
	foreign.WriteSchema(schema)
	other := dial(t, client.Config{Addrs: []string{foreign.Serve(testserver.Config{}).Addr}})
	elsewhere := touch(t, other, "doc:a#viewer@user:ann")

	base := checkOf(t, "doc:a#view@user:ann")
	with := func(change func(*client.Check)) client.Check {
		r := base
		change(&r)
		return r
	}
	at := func(c client.Consistency) client.Check {
		return with(func(r *client.Check) { r.Consistency = c })
	}

	return map[string]client.Check{
		"allowed":           base,
		"denied":            checkOf(t, "doc:a#view@user:bob"),
		"conditional":       checkOf(t, "doc:a#view@user:kim"),
		"context":           with(func(r *client.Check) { r.Subject.ID, r.Context = "kim", map[string]any{"age": 20} }),
		"context denies":    with(func(r *client.Check) { r.Subject.ID, r.Context = "kim", map[string]any{"age": 2} }),
		"context of no use": with(func(r *client.Check) { r.Subject.ID, r.Context = "kim", map[string]any{"age": "x"} }),
		"context too long":  with(func(r *client.Check) { r.Context = map[string]any{"age": strings.Repeat("x", 70_000)} }),
		"contextual tuple": with(func(r *client.Check) {
			r.Subject.ID, r.ContextualTuples = "bob", []tuple.Tuple{parse(t, "doc:a#owner@user:bob")}
		}),
		"relation":            checkOf(t, "doc:a#viewer@user:ann"),
		"no such object":      checkOf(t, "doc:zzz#view@user:ann"),
		"type":                with(func(r *client.Check) { r.Object.Type = "dok" }),
		"no type":             with(func(r *client.Check) { r.Object.Type = "" }),
		"no id":               with(func(r *client.Check) { r.Object.ID = "" }),
		"bad id":              with(func(r *client.Check) { r.Object.ID = "a b" }),
		"long id":             with(func(r *client.Check) { r.Object.ID = strings.Repeat("x", 2000) }),
		"very long id":        with(func(r *client.Check) { r.Object.ID = strings.Repeat("x", 20_000) }),
		"not UTF-8":           with(func(r *client.Check) { r.Object.ID = "\xff" }),
		"permission":          with(func(r *client.Check) { r.Permission = "fly" }),
		"no permission":       with(func(r *client.Check) { r.Permission = "" }),
		"subject's type":      with(func(r *client.Check) { r.Subject.Type = "robot" }),
		"no subject":          with(func(r *client.Check) { r.Subject = tuple.Subject{} }),
		"wildcard":            with(func(r *client.Check) { r.Subject.ID = "*" }),
		"subject's relation":  with(func(r *client.Check) { r.Subject.Relation = "friend" }),
		"plain":               with(func(r *client.Check) { r.Subject.Relation = "..." }),
		"tenant":              with(func(r *client.Check) { r.Tenant = "nobody" }),
		"reserved tenant":     with(func(r *client.Check) { r.Tenant = "_pemba" }),
		"tenant not UTF-8":    with(func(r *client.Check) { r.Tenant = "\xff" }),
		"any":                 at(client.Any()),
		"latest":              at(client.Latest()),
		"at least":            at(client.AtLeast(token)),
		"exactly":             at(client.Exactly(token)),
		"exactly, no token":   at(client.Exactly("")),
		"no token":            at(client.AtLeast("junk")),
		"long token":          at(client.AtLeast(strings.Repeat("x", 1000))),
		"foreign token":       at(client.AtLeast(elsewhere)),
		"token and type":      with(func(r *client.Check) { r.Object.Type, r.Consistency = "dok", client.AtLeast("junk") }),
		"token and no object": with(func(r *client.Check) { r.Permission, r.Consistency = "", client.AtLeast("junk") }),
	}
}

// outcome returns the result that a caller sees, without the fields that differ from call to call.
type outcome struct {
	Result client.CheckResult
	Err    *client.Error
}

func outcomeOf(a client.CheckResult, err error) outcome {
	a.DecisionTime, a.Steps, a.Reads = time.Time{}, 0, 0 // the cost differs for a cached result
	var e *client.Error
	if err != nil && !errors.As(err, &e) {
		e = &client.Error{Message: "no *Error: " + err.Error()}
	}
	if e != nil {
		e.Cause = nil
	}
	return outcome{a, e}
}

func TestMerge_MatchesUnbatchedChecks(t *testing.T) {
	node := testserver.Open(t)
	node.WriteSchema(schema)
	addr := node.Serve(testserver.Config{}).Addr
	alone := dial(t, client.Config{Addrs: []string{addr}, Merge: client.MergeNever})
	merged, batches := counted(t, client.Config{Addrs: []string{addr}})
	token := touch(t, alone, "doc:a#viewer@user:ann", `doc:a#viewer@user:kim[adult]`)
	all := queries(t, token)
	want := map[string]outcome{}
	for name, r := range all {
		want[name] = outcomeOf(alone.Decide(within(t, time.Minute), r))
	}
	for name, r := range all {
		if diff := cmp.Diff(want[name], outcomeOf(merged.Decide(within(t, time.Minute), r))); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
	// Send all checks concurrently and repeatedly, so that batches contain a mix of them.
	var workers sync.WaitGroup
	for range 8 {
		for name, r := range all {
			workers.Go(func() {
				for range 5 {
					if diff := cmp.Diff(want[name], outcomeOf(merged.Decide(within(t, time.Minute), r))); diff != "" {
						t.Errorf("%s, among others: %s", name, diff)
					}
				}
			})
		}
	}
	workers.Wait()
	if batches.Load() == 0 {
		t.Error("no batch was sent")
	}
}
