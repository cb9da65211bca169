//go:build linux && external

package histories

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/test/pgtest"
)

// TestDatabaseHistory runs the clients against three nodes on a primary with two standbys, and injects each
// fault of the database once. If PEMBA_SIM is set, it runs rounds with random faults instead.
func TestDatabaseHistory(t *testing.T) {
	seed, length := simulation(t)
	if length == 0 {
		t.Parallel()
		p := plan{setup: setup{program: buildProgram(t, false)}, seed: seed, rapid: true, edges: 1}
		runPlan(t, withDatabase(t, p, 0))
		return
	}
	buildProgram(t, false)
	buildProgram(t, true)
	end := time.Now().Add(length)
	for s := seed; s == seed || time.Now().Before(end); s++ {
		t.Run(fmt.Sprint("seed ", s), func(t *testing.T) {
			p := plan{setup: setup{program: buildProgram(t, s%3 == 2)}, seed: s, rapid: s%4 >= 2, edges: 2}
			if s%3 == 2 {
				p.env = []string{"PEMBA_FAULT_EVICT_AT_ONCE=true"}
			}
			if s%7 == 6 {
				p.retention = 5 * time.Second
			}
			runPlan(t, withDatabase(t, p, min(length, roundTime)))
		})
	}
}

// withDatabase starts a primary with two standbys, and returns a plan for three nodes that use it. The plan
// injects each fault of the database once, in random order, and repeats that until length has passed.
func withDatabase(t *testing.T, p plan, length time.Duration) plan {
	p.nodes = 3
	// Make the time limit unreachable, because the steps decide when the run ends.
	p.length = length + time.Hour
	group := pgtest.StartGroup(t, pgtest.GroupConfig{})
	route := newDatabaseRoute(t, group.Primary, &p.setup)
	p.inspect = func(ctx context.Context, r *run, v *verifier) []string { return inspectTrail(ctx, t, r, v) }
	p.steps = func(ctx context.Context, r *run) (err error) {
		newNemesis := func(stream uint64) *nemesis {
			return &nemesis{cluster: r.cluster, rand: rand.New(rand.NewPCG(r.seed, 1<<32+stream)), logf: r.logf, rapid: r.rapid}
		}
		ctx, cancel := context.WithCancel(ctx)
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		var nodeErr error
		wg.Go(func() {
			nodeErr = newNemesis(0).injectFaults(ctx, selectFaults(r.cluster, "kill", "restart", "suspend", "terminate", "kill all"))
		})
		// The functions of pgtest may stop the test, so this nemesis needs the test's goroutine.
		m := &databaseNemesis{nemesis: newNemesis(1), t: t, group: group, databaseRoute: route}
		end := time.Now().Add(length)
		m.injectEach(ctx)
		for time.Now().Before(end) && ctx.Err() == nil {
			m.injectEach(ctx)
		}
		cancel()
		wg.Wait()
		return nodeErr
	}
	return p
}

// A databaseNemesis injects the faults of a database, none of which may lose a confirmed commit.
type databaseNemesis struct {
	*nemesis
	*databaseRoute
	t     testing.TB
	group *pgtest.Group
}

var databaseFaults = []struct {
	name   string
	inject func(*databaseNemesis, context.Context)
}{
	{"cut commits", (*databaseNemesis).cutCommits},
	{"silence the connections of a node", (*databaseNemesis).silence},
	{"pause the primary", (*databaseNemesis).pausePrimary},
	{"cancel waits for the standbys", (*databaseNemesis).cancelWaitsAndAttach},
	{"crash the primary without standbys", (*databaseNemesis).crashPrimary},
	{"replace a dead primary", (*databaseNemesis).replaceDeadPrimary},
	{"replace a running primary", (*databaseNemesis).replaceRunningPrimary},
}

// injectEach injects every fault once, unless ctx ends first.
func (n *databaseNemesis) injectEach(ctx context.Context) {
	for _, i := range n.rand.Perm(len(databaseFaults)) {
		if !wait.Sleep(ctx, n.faultInterval()) {
			return
		}
		n.logf("database: %s", databaseFaults[i].name)
		databaseFaults[i].inject(n, ctx)
	}
}

func (n *databaseNemesis) anyProxy() *pgtest.Proxy { return n.proxies[n.rand.IntN(len(n.proxies))] }

// cutCommits interrupts register writes. It drops a write, drops its response, or lets it commit after its
// node has given up.
func (n *databaseNemesis) cutCommits(ctx context.Context) {
	for range 9 {
		limited, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
		caught := n.anyProxy().Intercept(limited, "register")
		select {
		case r := <-caught:
			n.cutCommit(ctx, r)
		case <-limited.Done():
		}
		cancel()
	}
	for _, proxy := range n.proxies {
		proxy.Cut()
	}
}

func (n *databaseNemesis) cutCommit(ctx context.Context, r *pgtest.Request) {
	switch n.rand.IntN(3) {
	case 0:
		r.Disconnect()
	case 1:
		loseResponse(r)
	case 2:
		r.Disconnect()
		wait.Sleep(ctx, n.randomDuration(0, 200))
		r.Deliver()
	}
}

func (n *databaseNemesis) silence(ctx context.Context) {
	proxy := n.anyProxy()
	proxy.Block()
	n.hold(ctx)
	proxy.Unblock()
	// In a long run, the node must sometimes notice by itself that its connections are dead.
	if n.rapid || n.rand.IntN(2) == 0 {
		proxy.Cut()
	}
}

func (n *databaseNemesis) pausePrimary(ctx context.Context) {
	n.group.Primary.Pause(n.t)
	n.hold(ctx)
	n.group.Primary.Resume(n.t)
}

// cancelWaitsOf keeps canceling the replication waits on a server that has no standbys, for a while. The
// commits then appear to succeed.
func (n *databaseNemesis) cancelWaitsOf(ctx context.Context, server *pgtest.Server) {
	for range 3 + n.rand.IntN(8) {
		server.CancelWaits(n.t)
		wait.Sleep(ctx, n.randomDuration(0, 60))
	}
}

func (n *databaseNemesis) cancelWaitsAndAttach(ctx context.Context) {
	n.group.Detach(n.t)
	n.cancelWaitsOf(ctx, n.group.Primary)
	n.group.Attach(n.t)
}

// crashPrimary restarts the primary while commits are waiting for a standby. After the restart, these commits
// are visible although no standby has them. Half of the time, a failover then loses them.
func (n *databaseNemesis) crashPrimary(ctx context.Context) {
	n.group.Detach(n.t)
	wait.Sleep(ctx, n.randomDuration(50, 200))
	n.group.Primary.Restart(n.t)
	n.hold(ctx)
	if n.rand.IntN(2) == 0 {
		n.replaceDeadPrimary(ctx)
		return
	}
	n.group.Attach(n.t)
}

func (n *databaseNemesis) replaceDeadPrimary(context.Context) {
	n.group.Primary.Kill(n.t)
	old := n.group.Failover(n.t)
	n.redirect(n.group.Primary)
	n.group.Rejoin(n.t, old)
}

// replaceRunningPrimary switches the nodes to a new primary one by one, while the old primary keeps serving
// the remaining nodes.
func (n *databaseNemesis) replaceRunningPrimary(ctx context.Context) {
	old := n.group.Failover(n.t)
	for _, i := range n.rand.Perm(len(n.proxies)) {
		n.cancelWaitsOf(ctx, old)
		n.proxies[i].Redirect(n.group.Primary.Addr())
		// Without a cut, the node must notice by itself that its connections lead to the wrong server.
		if n.rand.IntN(2) == 0 {
			n.proxies[i].Cut()
		}
	}
	n.group.Rejoin(n.t, old)
}
