package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/api/node"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
	"github.com/pemba-authz/pemba/tuple"
)

// A heldLog is a Raft log whose writes can be blocked, which makes its node lag.
type heldLog struct {
	raft.LogStore
	// Writes to the log wait while gate is locked for writing.
	gate *sync.RWMutex
}

func (l heldLog) StoreLogs(logs []*raft.Log) error {
	l.gate.RLock()
	defer l.gate.RUnlock()
	return l.LogStore.StoreLogs(logs)
}

func (l heldLog) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// threeNodes is a cluster of three nodes in this process, which find each other by name.
type threeNodes struct {
	mu    sync.Mutex
	nodes map[string]*cluster.Node // guarded by mu
	gates map[string]*sync.RWMutex
}

func (tn *threeNodes) Discover(_ context.Context, name string) ([]cluster.NodeInfo, error) {
	tn.mu.Lock()
	n := tn.nodes[name]
	tn.mu.Unlock()
	if n == nil {
		return nil, errors.New("not there yet")
	}
	return []cluster.NodeInfo{n.Info()}, nil
}

func newThreeNodes(t *testing.T) *threeNodes {
	t.Helper()
	names := []string{"n1", "n2", "n3"}
	c := &threeNodes{nodes: map[string]*cluster.Node{}, gates: map[string]*sync.RWMutex{}}
	for _, name := range names {
		gate := &sync.RWMutex{}
		c.gates[name] = gate
		n, err := cluster.Start(cluster.Config{
			NodeID: name, DataDir: t.TempDir(), RaftAddr: "127.0.0.1:0", MinFreeDisk: -1, Logger: slog.New(slog.DiscardHandler),
			ClientAddr: name, Join: names, BootstrapExpect: len(names), Peers: node.New(slog.New(slog.DiscardHandler)), Discovery: c,
			WrapLog: func(l raft.LogStore) raft.LogStore { return heldLog{l, gate} },
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { n.Close() })
		c.mu.Lock()
		c.nodes[name] = n
		c.mu.Unlock()
	}
	for _, n := range c.nodes {
		if err := n.AwaitReady(harness.Context(t)); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

// pick returns the leader and the name of a follower.
func (tn *threeNodes) pick(t *testing.T) (leader *cluster.Node, other string) {
	t.Helper()
	for ctx := harness.Context(t); ctx.Err() == nil; {
		for name, n := range tn.nodes {
			if n.Status().State == "Leader" {
				leader = n
			} else {
				other = name
			}
		}
		if leader != nil {
			return leader, other
		}
		<-time.After(50 * time.Millisecond)
	}
	t.Fatal("no leader")
	return nil, ""
}

// sameState checks that all nodes eventually have the same data.
func (tn *threeNodes) sameState(t *testing.T) {
	t.Helper()
	var states []string
	for ctx := harness.Context(t); ctx.Err() == nil; <-time.After(20 * time.Millisecond) {
		states = nil
		for _, n := range tn.nodes {
			at, sum := n.Store().Hash()
			states = append(states, fmt.Sprintf("%d %x", at, sum))
		}
		if len(slices.Compact(states)) == 1 {
			return
		}
	}
	t.Errorf("states differ: %s", states)
}

// retry retries a step while there is no leader, as clients do. On a busy machine, the leader can be lost at
// any time.
func retry(t *testing.T, step func() error) {
	t.Helper()
	if err := retryContext(harness.Context(t), step); err != nil {
		t.Fatal(err)
	}
}

// retryContext retries a step while it fails as unavailable or with an unknown outcome. It returns the last
// error instead of failing the test, so any goroutine can call it.
func retryContext(ctx context.Context, step func() error) error {
	for {
		err := step()
		var e *authz.Error
		if ctx.Err() != nil || !errors.As(err, &e) || (e.Code() != apierr.CodeUnavailable && e.Code() != apierr.CodeUnknownOutcome) {
			return err
		}
		<-time.After(20 * time.Millisecond)
	}
}

// serviceOn returns a service on the node n. contacted is closed when the service first requests the
// cluster's latest revision, or sends a write.
func serviceOn(t *testing.T, n *cluster.Node) (s *authz.Service, contacted chan struct{}) {
	t.Helper()
	checker := testnode.Checker(t, check.Options{})
	contacted = make(chan struct{})
	report := sync.OnceFunc(func() { close(contacted) })
	return authz.New(n, checker, authz.Options{StartSpan: func(ctx context.Context, _ string) (context.Context, func()) {
		report()
		return ctx, func() {}
	}}), contacted
}

// An acknowledged write is retried with its request ID through a node that has seen neither the write nor the
// recent schemas. The write must not be applied twice, and must not be rejected as invalid.
func TestRetry_ThroughANodeThatLags(t *testing.T) {
	const (
		bare = "definition user {}\ndefinition doc { relation viewer: user }"
		wide = "definition user {}\ndefinition doc { relation viewer: user\n relation editor: user }"
	)
	c := newThreeNodes(t)
	by := authz.Caller{Name: "ann"}

	// Each case has the schemas before the first attempt, during it, and after it.
	for name, schemas := range map[string][3]string{
		"the node knows only a schema that forbids the write": {bare, wide, wide},
		"the schema in force forbids the write":               {wide, wide, bare},
		"the schema allows it all along":                      {wide, wide, wide},
	} {
		t.Run(name, func(t *testing.T) {
			leader, lagging := c.pick(t)
			here, _ := serviceOn(t, leader)
			there, contacted := serviceOn(t, c.nodes[lagging])

			schema := func(source string) {
				t.Helper()
				retry(t, func() error {
					_, _, err := testnode.Tenant(t, here, "").Schemas().Write(harness.Context(t), by, authz.WriteSchemaRequest{Source: source})
					return err
				})
			}
			edit := func(op authz.Op, id string) authz.WriteRequest {
				tp, err := tuple.ParseTuple("doc:a#editor@user:ann")
				if err != nil {
					t.Fatal(err)
				}
				return authz.WriteRequest{RequestID: id, Updates: []authz.Update{{Op: op, Tuple: tp}}}
			}

			schema(schemas[0])
			if err := c.nodes[lagging].Wait(harness.Context(t), leader.Store().Revision()); err != nil {
				t.Fatal(err)
			}

			c.gates[lagging].Lock()
			release := sync.OnceFunc(c.gates[lagging].Unlock)
			t.Cleanup(release)
			schema(schemas[1])

			try, token := edit(authz.Create, uuid.Must(uuid.NewV7()).String()), ""
			retry(t, func() error {
				result, err := testnode.Tenant(t, here, "").Write(harness.Context(t), by, try)
				token = result.Token
				return err
			})
			retry(t, func() error {
				_, err := testnode.Tenant(t, here, "").Write(harness.Context(t), by, edit(authz.Delete, ""))
				return err
			})
			schema(schemas[2])

			told := make(chan string, 1)
			go func() {
				var again string
				err := retryContext(harness.Context(t), func() error {
					result, err := testnode.Tenant(t, there, "").Write(harness.Context(t), by, try)
					again = result.Token
					return err
				})
				if err != nil {
					again = err.Error()
				}
				told <- again
			}()
			<-contacted
			release()
			if got := <-told; got != token {
				t.Errorf("the retry is told %s, the first try was told %s", got, token)
			}

			c.sameState(t)
			v, err := leader.Store().View(cluster.DefaultTenant, 0)
			if err != nil {
				t.Fatal(err)
			}
			for tp := range v.Tuples(tuple.Filter{Type: "doc"}) {
				t.Errorf("the retry has written %s", tp)
			}
		})
	}
}
