//go:build linux

package histories

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// plan describes one run of the harness.
type plan struct {
	setup
	seed            uint64
	length          time.Duration // duration of the phase with clients and faults
	faults          []string      // names; nil = all possible faults
	askConstantly   bool          // ask every node at "any" all the time
	checkWatchDelay bool          // check that subscribers see changes in time
	rapid           bool          // short faults with short pauses
	quiet           bool          // do not log each fault

	steps func(context.Context, *run) error // in place of faults; the clients end after them

	logf func(format string, args ...any)
}

// run is a running plan with its findings.
type run struct {
	plan
	cluster *cluster
	history *history
	tokens  tokenPool
	base    token // of the schema; all other data are newer
	clients int
}

// execute runs a cluster in dir with clients and faults and returns the violations,
// in words. An error means that there is no result.
func (p plan) execute(ctx context.Context, dir string) (findings []string, err error) {
	r := &run{plan: p, history: &history{began: time.Now()}}
	if r.cluster, err = launch(ctx, dir, p.setup); err != nil {
		return nil, err
	}
	defer r.cluster.close()
	if err := r.writeSchema(ctx); err != nil {
		return nil, err
	}
	if err := r.work(ctx); err != nil {
		r.history.violation("%v", err)
	}
	worked := time.Now()
	v, err := r.converge(ctx)
	settled := time.Now()
	if err != nil {
		r.history.violation("%v\n%s", err, r.cluster.logs())
		r.saveData()
		v := &verifier{history: r.history}
		v.reportViolations()
		return v.found, nil
	}
	if findings = v.verify(); len(findings) > 0 {
		r.saveData()
	}
	r.logf("%s; converged in %v, verified in %v", r.summary(v), settled.Sub(worked).Round(time.Millisecond), time.Since(settled).Round(time.Millisecond))
	return findings, nil
}

// saveData copies the nodes' data and logs to the directory PEMBA_KEEP.
func (r *run) saveData() {
	to := os.Getenv("PEMBA_KEEP")
	if to == "" || r.quiet {
		return
	}
	to = filepath.Join(to, fmt.Sprint("seed-", r.seed))
	var err error
	for _, n := range r.cluster.nodes {
		_ = n.signal(syscall.SIGQUIT, true) // adds stack traces to its log
		n.end(5 * time.Second)
		err = errors.Join(err, os.CopyFS(filepath.Join(to, n.name()), os.DirFS(n.sandbox.path(n.dataDir()))))
		text, readErr := os.ReadFile(n.logFile())
		err = errors.Join(err, readErr, os.WriteFile(filepath.Join(to, n.name()+".log"), text, 0o600))
	}
	r.logf("kept in %s: %v", to, err)
}

// newClient returns a client with its own random numbers.
func (r *run) newClient() *client {
	r.clients++
	c := &client{number: r.clients, cluster: r.cluster, history: r.history, tokens: &r.tokens, last: r.base,
		rand: rand.New(rand.NewPCG(r.seed, uint64(r.clients)))}
	if c.rand.IntN(3) == 0 {
		c.clock = time.Duration(c.rand.Int64N(int64(2*maxClockError))) - maxClockError
	}
	return c
}

func (r *run) writeSchema(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	var reply *pb.WriteSchemaResponse
	err := retryUntil(ctx, func() (err error) {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		reply, err = pb.NewSchemaServiceClient(r.cluster.conns[0]).WriteSchema(ctx, &pb.WriteSchemaRequest{Schema: schemaText})
		return err
	})
	if err != nil {
		return fmt.Errorf("write the schema: %w", err)
	}
	r.base.text = reply.GetToken()
	if r.base.rev, err = revisionOf(r.base.text); err != nil {
		return err
	}
	c := r.newClient()
	for _, n := range r.cluster.nodes { // at "any" a node may not have the schema yet
		if err := retryUntil(ctx, func() error { return c.readOnce(ctx, n, atLeast, r.base) }); err != nil {
			return fmt.Errorf("read on node %s: %w", n.name(), err)
		}
	}
	return nil
}

// work runs clients and faults for the length of the run.
func (r *run) work(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, r.length)
	defer cancel()
	var wg sync.WaitGroup
	start := func(n int, f func(*client, context.Context)) {
		for range n {
			c := r.newClient()
			wg.Go(func() { f(c, ctx) })
		}
	}
	start(3, (*client).setRegisters)
	start(2, (*client).readRegisters)
	start(2, (*client).changeWorld)
	start(2, (*client).askQuestions)
	start(1, (*client).testNewEnemy)
	start(1, (*client).churnTenants)
	start(1, (*client).pollStatus)
	start(1, (*client).backUp)
	start(2, func(c *client, ctx context.Context) {
		_ = c.watch(ctx, fmt.Sprint("watcher ", c.number), r.base, 0, r.cluster.nodes) // it ends with ctx
	})
	for _, n := range r.cluster.nodes {
		start(1, func(c *client, ctx context.Context) { c.subscribe(ctx, n) })
		start(1, func(c *client, ctx context.Context) { c.askReplica(ctx, n) })
		if r.askConstantly {
			start(4, func(c *client, ctx context.Context) { c.askConstantly(ctx, n) })
		}
	}
	wg.Go(func() { r.watchExits(ctx, cancel) })
	err := r.injectFaults(ctx)
	if r.steps != nil {
		cancel()
	}
	<-ctx.Done()
	wg.Wait()
	return err
}

// injectFaults runs one nemesis for processes and disks and one for the network.
func (r *run) injectFaults(ctx context.Context) error {
	if r.steps != nil {
		return r.steps(ctx, r)
	}
	all := selectFaults(r.cluster, r.faults...)
	of := func(net bool) []fault {
		return slices.DeleteFunc(slices.Clone(all), func(f fault) bool { return f.net != net })
	}
	errs := make([]error, 2)
	var wg sync.WaitGroup
	for i, net := range []bool{false, true} {
		m := &nemesis{cluster: r.cluster, rand: rand.New(rand.NewPCG(r.seed, 1<<32+uint64(i))), logf: r.logf, quiet: r.quiet, rapid: r.rapid}
		wg.Go(func() { errs[i] = m.injectFaults(ctx, of(net)) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// watchExits ends the run if a process ends unexpectedly.
func (r *run) watchExits(ctx context.Context, cancel func()) {
	for pause(ctx, 50*time.Millisecond) {
		for _, n := range r.cluster.nodes {
			if why := n.unexpectedExit(); why != "" {
				r.history.violation("%s", why)
				cancel()
				return
			}
		}
	}
}

// converge waits until the cluster is healthy, determines the outcomes of all writes,
// and compares the nodes with each other.
func (r *run) converge(ctx context.Context) (*verifier, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*nodeTimeout)
	defer cancel()
	if err := r.cluster.awaitAll(ctx); err != nil {
		return nil, err
	}
	c := r.newClient()
	if err := r.resolve(ctx, c); err != nil {
		return nil, err
	}
	last := c.write(ctx, touch(registerTuple(0, "the end")))
	for last.outcome != done {
		if ctx.Err() != nil {
			return nil, errors.New("the last write is not acknowledged")
		}
		last = c.write(ctx, touch(registerTuple(0, fmt.Sprint("the end ", r.history.now()))))
	}
	if err := r.checkOwnTenants(ctx, c); err != nil {
		return nil, err
	}
	v := &verifier{history: r.history, first: r.base.rev, last: c.last.rev, checkWatchDelay: r.checkWatchDelay}
	if err := r.compareHashes(ctx); err != nil {
		return nil, err
	}
	if r.horizon == 0 { // otherwise no node has the complete history
		return v, r.compareHistories(ctx, c, v)
	}
	return v, nil
}

// compareHistories reads the complete history from every node and compares the histories and
// the data.
func (r *run) compareHistories(ctx context.Context, c *client, v *verifier) error {
	end := c.last
	for i, n := range r.cluster.nodes {
		if err := retryUntil(ctx, func() error { return c.readOnce(ctx, n, latest, token{}) }); err != nil {
			return fmt.Errorf("node %s does not answer at latest: %w", n.name(), err)
		}
		log, err := r.readHistory(ctx, n, end)
		if err != nil {
			return fmt.Errorf("node %s does not return its history: %w", n.name(), err)
		}
		if i == 0 {
			v.log = log
		} else if why := differs(v.log, log); why != "" {
			r.history.violation("node %s has a history that differs from the first: it %s", n.name(), why)
		} else if why := differs(log, v.log); why != "" {
			r.history.violation("node %s has a history that differs from the first, which %s", n.name(), why)
		}
		if err := r.compare(ctx, n, end, v.log); err != nil {
			return fmt.Errorf("export of node %s: %w", n.name(), err)
		}
	}
	return nil
}

// resolve repeats writes with an unknown outcome, except some.
func (r *run) resolve(ctx context.Context, c *client) error {
	for _, w := range r.history.writes {
		if w.outcome != unknown || w.abandoned {
			continue
		}
		err := retryUntil(ctx, func() error {
			if !c.attempt(ctx, w, true) {
				return c.lastErr
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("client %d's write never gets an outcome: %w", w.client, err)
		}
	}
	return nil
}

// readHistory returns the complete history according to n.
func (r *run) readHistory(ctx context.Context, n *node, end token) ([]revision, error) {
	f := &watchedChanges{name: "account of " + n.name(), first: r.base.rev}
	c, from := r.newClient(), r.base
	err := retryUntil(ctx, func() error { return c.stream(ctx, n, &from, f, end.rev) })
	return f.revisions, err
}

// compare compares an export of n with the history.
func (r *run) compare(ctx context.Context, n *node, end token, log []revision) error {
	stream, err := pb.NewTupleServiceClient(r.cluster.conns[n.index]).Export(ctx, &pb.ExportRequest{Consistency: consistency(exactly, end.text)})
	if err != nil {
		return err
	}
	got := map[tuple.Key]content{}
	for {
		reply, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		for _, t := range reply.GetTuples() {
			got[tupleOf(t).Key()] = contentOf(tupleOf(t))
		}
	}
	want := map[tuple.Key]content{}
	for _, l := range log {
		maps.Copy(want, l.changes)
	}
	for key, c := range want {
		// Exports omit expired tuples.
		if have, ok := got[key]; have != c && (ok || c.expires == 0) {
			r.history.violation("node %s exports %s as %v, want %v", n.name(), key, have, c)
		}
	}
	for key := range got {
		if _, ok := want[key]; !ok {
			r.history.violation("node %s exports %s, which no client wrote", n.name(), key)
		}
	}
	return nil
}

// compareHashes compares the state hashes of all nodes at one revision.
func (r *run) compareHashes(ctx context.Context) error {
	var reply *pb.StatusResponse
	err := retryUntil(ctx, func() (err error) {
		ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		reply, err = pb.NewClusterServiceClient(r.cluster.conns[0]).Status(ctx, &pb.StatusRequest{Nodes: true, Hash: true})
		if err != nil {
			return err
		}
		for _, n := range reply.GetNodes() {
			if n.GetHash() == "" {
				return fmt.Errorf("no hash of %s: %s", n.GetId(), n.GetProblem())
			}
		}
		if len(reply.GetNodes()) != len(r.cluster.nodes) {
			return fmt.Errorf("%d nodes of %d report their hash", len(reply.GetNodes()), len(r.cluster.nodes))
		}
		return nil
	})
	if err != nil {
		return err
	}
	first := reply.GetNodes()[0]
	for _, n := range reply.GetNodes()[1:] {
		if n.GetHash() != first.GetHash() || n.GetHashRevision() != first.GetHashRevision() {
			r.history.violation("the state of %s at %d is %s, that of %s at %d is %s",
				first.GetId(), first.GetHashRevision(), first.GetHash(), n.GetId(), n.GetHashRevision(), n.GetHash())
		}
	}
	return nil
}

// summary returns statistics of a run, to reveal runs without content.
func (r *run) summary(v *verifier) string {
	h, outcomes := r.history, map[outcome]int{}
	for _, w := range h.writes {
		outcomes[w.outcome]++
	}
	levels, replicas := map[level]int{}, 0
	for _, x := range h.reads {
		levels[x.level]++
	}
	for _, a := range h.checks {
		levels[a.level]++
		if a.stale > 0 {
			replicas++
		}
	}
	moves := 0
	for _, f := range h.watches {
		moves += f.moves
	}
	var b strings.Builder
	terms := map[uint64]bool{}
	for _, s := range h.statuses {
		terms[s.term] = true
	}
	fmt.Fprintf(&b, "%d revisions, %d terms; writes: %v; reads %d, checks %d (%d by replicas), by level: %v; watchers moved %d times; %d tenants; %d backups; %d statuses; order: %s",
		len(v.log), len(terms), outcomes, len(h.reads), len(h.checks), replicas, levels, moves, len(h.tenants), len(h.backups), len(h.statuses), v.order)
	return b.String()
}
