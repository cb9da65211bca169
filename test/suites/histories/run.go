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

	"github.com/pemba-authz/pemba/internal/wait"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// plan describes one run of the harness.
type plan struct {
	setup
	seed uint64
	// length is how long the clients work while faults are injected.
	length time.Duration
	// faults names the faults to inject. If it is empty, all faults that the setup supports are used.
	faults []string
	// edges is the number of edges that follow the cluster. Faults are injected into them separately.
	edges int
	// sparesEdges turns off fault injection into edges. It is for tests whose steps function restarts the
	// edges.
	sparesEdges bool
	// checkConstantly adds clients that send checks at consistency "any" to every node all the time.
	checkConstantly bool
	// checkWatchDelay requires that subscribers receive each change within maxWatchDelay.
	checkWatchDelay bool
	// rapid makes the faults and the pauses between them shorter.
	rapid bool
	// quiet turns off the log line for each fault.
	quiet bool

	// steps, if set, runs instead of the random faults. The clients stop when it returns.
	steps func(context.Context, *run) error
	// inspect, if set, runs additional checks and returns their findings. It is called only if the standard
	// verification found nothing.
	inspect func(context.Context, *run, *verifier) []string

	logf func(format string, args ...any)
}

// run holds the state of one execution of a plan.
type run struct {
	plan
	cluster *cluster
	history *history
	tokens  tokenPool
	// base is the token of the schema write. Everything that clients write comes after it.
	base token
	// clients counts the clients that newClient has created.
	clients int
}

// execute launches a cluster in dir, runs the clients and faults of p, and returns a description of
// each broken guarantee. It returns an error if the run could not be started.
func (p plan) execute(ctx context.Context, dir string) (findings []string, err error) {
	if err := p.checkFaults(); err != nil {
		return nil, err
	}

	r := &run{plan: p, history: &history{began: time.Now()}}
	r.cluster, err = launch(ctx, dir, p.setup)
	if err != nil {
		return nil, err
	}
	defer r.cluster.close()
	if err := r.writeSchema(ctx); err != nil {
		return nil, err
	}
	if err := r.cluster.startEdges(p.edges); err != nil {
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
		return v.findings, nil
	}

	findings = v.verify()
	if len(findings) == 0 && p.inspect != nil {
		findings = p.inspect(ctx, r, v)
	}
	if len(findings) == 0 {
		if err := r.cluster.awaitNoAlarms(ctx); err != nil {
			findings = append(findings, "not healed: "+err.Error())
		}
	}

	if len(findings) > 0 {
		r.saveData()
	}
	r.logf("%s; converged in %v, verified in %v", r.summary(v), settled.Sub(worked).Round(time.Millisecond), time.Since(settled).Round(time.Millisecond))
	return findings, nil
}

// saveData stops the nodes and copies their data and logs to the directory $PEMBA_SAVE_RUNS. It does nothing
// if that variable is not set or r.quiet is true.
func (r *run) saveData() {
	dir := os.Getenv("PEMBA_SAVE_RUNS")
	if dir == "" || r.quiet {
		return
	}
	dir = filepath.Join(dir, fmt.Sprint("seed-", r.seed))
	err := os.MkdirAll(dir, 0o700)
	for _, n := range r.cluster.nodes {
		_ = n.signal(syscall.SIGQUIT, true) // adds stack traces to its log
		n.end(5 * time.Second)
		if r.usesRaft() {
			err = errors.Join(err, os.CopyFS(filepath.Join(dir, n.name()), os.DirFS(n.sandbox.path(n.dataDir()))))
		}
		text, readErr := os.ReadFile(n.logFile())
		err = errors.Join(err, readErr, os.WriteFile(filepath.Join(dir, n.name()+".log"), text, 0o600))
	}
	r.logf("kept in %s: %v", dir, err)
}

// newClient returns a client with its own random source. One client in three gets a wrong clock.
func (r *run) newClient() *client {
	r.clients++
	c := &client{
		number:  r.clients,
		cluster: r.cluster,
		history: r.history,
		tokens:  &r.tokens,
		last:    r.base,
		rand:    rand.New(rand.NewPCG(r.seed, uint64(r.clients))),
	}
	if c.rand.IntN(3) == 0 {
		c.clockOffset = time.Duration(c.rand.Int64N(int64(2*maxClockError))) - maxClockError
	}
	return c
}

// writeSchema writes the schema, sets r.base and waits until every node has the schema.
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
	r.base.text = reply.GetConsistencyToken()
	r.base.rev, err = revisionOf(r.base.text)
	if err != nil {
		return err
	}
	c := r.newClient()
	// Wait for every node, because a request at consistency "any" could otherwise miss the schema.
	for _, n := range r.cluster.nodes {
		if err := retryUntil(ctx, func() error { return c.readOnce(ctx, n, atLeast, r.base) }); err != nil {
			return fmt.Errorf("read on node %s: %w", n.name(), err)
		}
	}
	return nil
}

// work runs the clients and injects faults until r.length has passed.
func (r *run) work(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, r.length)
	var wg sync.WaitGroup
	// Stop the clients in deferred calls, because r.steps may abort the test.
	defer wg.Wait()
	defer cancel()

	// start runs f for n new clients, each in its own goroutine.
	start := func(n int, f func(*client, context.Context)) {
		for range n {
			c := r.newClient()
			wg.Go(func() { f(c, ctx) })
		}
	}

	start(3, (*client).setRegisters)
	start(2, (*client).setRegistersIfAllowed)
	start(2, (*client).readRegisters)
	start(2, (*client).changeWorld)
	start(2, (*client).sendChecks)
	start(1, (*client).testNewEnemy)
	start(1, (*client).churnTenants)
	start(1, (*client).pollStatus)
	if r.usesRaft() {
		start(1, (*client).backUp)
	}
	start(2, func(c *client, ctx context.Context) {
		// The watch returns an error only when ctx ends.
		_ = c.watch(ctx, fmt.Sprint("watcher ", c.number), r.base, 0, r.cluster.nodes)
	})

	for _, n := range r.cluster.nodes {
		start(1, func(c *client, ctx context.Context) { c.subscribe(ctx, n) })
		start(1, func(c *client, ctx context.Context) { c.queryReplica(ctx, n) })
		if r.checkConstantly {
			start(4, func(c *client, ctx context.Context) { c.checkConstantly(ctx, n) })
		}
	}
	for _, e := range r.cluster.edges {
		start(2, func(c *client, ctx context.Context) { c.queryEdge(ctx, e) })
		start(1, func(c *client, ctx context.Context) { c.checkConstantly(ctx, e.node) })
	}

	if !r.sparesEdges {
		wg.Go(func() { r.injectEdgeFaults(ctx) })
	}
	wg.Go(func() { r.watchExits(ctx, cancel) })
	err := r.injectFaults(ctx)
	if r.steps != nil {
		cancel()
	}
	<-ctx.Done()
	return err
}

// injectFaults runs two nemeses concurrently until ctx ends, one for processes and disks and one
// for the network. If the plan has steps, it runs those instead.
func (r *run) injectFaults(ctx context.Context) error {
	if r.steps != nil {
		return r.steps(ctx, r)
	}
	all := selectFaults(r.cluster, r.faults...)
	faultsOfKind := func(net bool) []fault {
		return slices.DeleteFunc(slices.Clone(all), func(f fault) bool { return f.net != net })
	}
	errs := make([]error, 2)
	var wg sync.WaitGroup
	for i, net := range []bool{false, true} {
		// The offset ensures that no nemesis uses the same random stream as a client.
		nem := &nemesis{cluster: r.cluster, rand: rand.New(rand.NewPCG(r.seed, 1<<32+uint64(i))), logf: r.logf, quiet: r.quiet, rapid: r.rapid}
		wg.Go(func() { errs[i] = nem.injectFaults(ctx, faultsOfKind(net)) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// watchExits ends the run if a process ends unexpectedly.
func (r *run) watchExits(ctx context.Context, cancel func()) {
	for wait.Sleep(ctx, 50*time.Millisecond) {
		for _, n := range r.cluster.nodes {
			if why := n.unexpectedExit(); why != "" {
				r.history.violation("%s", why)
				cancel()
				return
			}
		}
	}
}

// converge waits until the cluster has recovered, retries the writes whose outcome is unknown, and
// checks that all nodes have the same data. It returns a verifier for the recorded history.
func (r *run) converge(ctx context.Context) (*verifier, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*nodeTimeout)
	// Keep watching for exits: the hash comparison below makes a node with corrupt data exit.
	var watcher sync.WaitGroup
	watcher.Go(func() { r.watchExits(ctx, cancel) })
	defer watcher.Wait()
	defer cancel()

	if err := r.cluster.awaitAll(ctx); err != nil {
		return nil, err
	}
	c := r.newClient()
	if err := r.resolve(ctx, c); err != nil {
		return nil, err
	}
	if err := r.awaitEdges(ctx, c); err != nil {
		return nil, err
	}

	// Make a final write. Its revision marks the end of the history.
	last := c.write(ctx, touch(registerTuple(0, "the end")))
	for last.outcome != done {
		if ctx.Err() != nil {
			return nil, errors.New("the last write is not acknowledged")
		}
		last = c.write(ctx, touch(registerTuple(0, fmt.Sprint("the end ", r.history.now()))))
	}
	if err := r.checkTenants(ctx, c); err != nil {
		return nil, err
	}

	v := &verifier{history: r.history, first: r.base.rev, last: c.last.rev, checkWatchDelay: r.checkWatchDelay}
	if r.usesRaft() {
		if err := r.compareHashes(ctx); err != nil {
			return nil, err
		}
	}
	// With a short history retention, no node has the complete history.
	if r.retention == 0 {
		return v, r.compareHistories(ctx, c, v)
	}
	return v, nil
}

// compareHistories reads the complete history from every node. It checks that all histories are
// equal and that each node's tuples match them, and stores the history in v.log.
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
		} else if why := firstDifference(v.log, log); why != "" {
			r.history.violation("node %s has a history that differs from the first: it %s", n.name(), why)
		} else if why := firstDifference(log, v.log); why != "" {
			r.history.violation("node %s has a history that differs from the first, which %s", n.name(), why)
		}
		if err := r.compareExport(ctx, n, end, v.log); err != nil {
			return fmt.Errorf("export of node %s: %w", n.name(), err)
		}
	}
	return nil
}

// resolve retries each write with an unknown outcome until the outcome is known. It skips the
// writes that their clients abandoned on purpose.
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

// readHistory returns n's revisions from the schema write up to the given token.
func (r *run) readHistory(ctx context.Context, n *node, end token) ([]revision, error) {
	w := &watchedChanges{name: "account of " + n.name(), first: r.base.rev}
	c := r.newClient()
	from := r.base
	err := retryUntil(ctx, func() error { return c.stream(ctx, n, &from, w, end.rev) })
	return w.revisions, err
}

// compareExport exports n's tuples at the given token, and compares them with the state obtained by replaying
// the log. It records a violation for each difference.
func (r *run) compareExport(ctx context.Context, n *node, end token, log []revision) error {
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
			got[tuplepb.From(t).Key()] = contentOf(tuplepb.From(t))
		}
	}

	want := map[tuple.Key]content{}
	for _, l := range log {
		maps.Copy(want, l.changes)
	}

	for key, c := range want {
		// A tuple with an expiry may be missing, because exports omit expired tuples.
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

// compareHashes records a violation unless all nodes report the same state hash at the same revision.
func (r *run) compareHashes(ctx context.Context) error {
	var reply *pb.GetStatusResponse
	err := retryUntil(ctx, func() (err error) {
		ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		reply, err = pb.NewClusterServiceClient(r.cluster.conns[0]).GetStatus(ctx, &pb.GetStatusRequest{IncludeNodes: true, CompareHashes: true})
		if err != nil {
			return err
		}

		for _, n := range reply.GetNodes() {
			if isCorrupt(n) {
				// A corrupt node exits, so there is no point in retrying.
				r.history.violation("the state of %s contradicts itself: %s", n.GetId(), n.GetHashErrorMessage())
				return nil
			}
			if n.GetHash() == "" {
				return fmt.Errorf("no hash of %s: %s", n.GetId(), n.GetHashErrorMessage())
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

// summary returns statistics of the run, so that a reader can tell whether it tested anything.
func (r *run) summary(v *verifier) string {
	h := r.history
	outcomes := map[outcome]int{}
	for _, w := range h.writes {
		outcomes[w.outcome]++
	}

	levels := map[level]int{}
	for _, x := range h.reads {
		levels[x.level]++
	}
	replicas := 0
	for _, a := range h.checks {
		levels[a.level]++
		if a.stale > 0 {
			replicas++
		}
	}

	reconnections := 0
	for _, f := range h.watches {
		reconnections += f.reconnections
	}
	terms := map[uint64]bool{}
	for _, s := range h.statuses {
		terms[s.term] = true
	}

	var b strings.Builder
	fmt.Fprintf(&b, "%d revisions, %d terms; writes: %v; reads %d, checks %d (%d by replicas and edges), by level: %v; "+
		"watchers moved %d times; %d tenants; %d backups; %d statuses; order: %s",
		len(v.log), len(terms), outcomes, len(h.reads), len(h.checks), replicas, levels, reconnections, len(h.tenants), len(h.backups), len(h.statuses), v.order)
	b.WriteString("; " + h.authorizedSummary())
	return b.String()
}
