package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/results"
	"github.com/pemba-authz/pemba/internal/numfmt"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A cacheLoad is a kind of request, together with the writes that accompany it.
type cacheLoad struct {
	op                                 bench.Op
	checksPerRequest, requestsPerWrite int
}

var (
	singleChecks = cacheLoad{bench.Check, 1, 200}
	batchChecks  = cacheLoad{bench.Batch, pageSize, 50}
)

// cacheAgreed is the number of checks on which the two nodes must agree after each round.
const cacheAgreed = 100

// measureCache measures what the decision cache gains in each of saasWorkloads, with concurrent writes.
func measureCache(ctx context.Context, p *publisher, s *results.Section) error {
	teams := p.setting.peerTuples / 200
	s.Text = fmt.Sprintf("One customer of `examples/saas.yaml` has %s users, with nested teams, a custom role and suspended members.\n%s\n\n",
		numfmt.Thousands(float64(teams*usersPerTeam)), saasTraffic)
	for _, w := range saasWorkloads {
		s.Text += fmt.Sprintf("- `%s`: %s\n", w.name, w.description)
	}
	s.Text += fmt.Sprintf("\nOne node has the default cache, warmed with %s checks, and the other runs with `--cache-size 0`. They take turns with %d callers.\n"+
		"Each round draws new requests and sends them to both, with one write per %d single checks or per %d batches of %d.\n"+
		"After each round, the nodes agreed on %d more checks. Relative throughput is the median of the per-round ratios.\n"+
		"Work is the average number of steps and reads per check. It excludes the validation of cached results.\n\n"+
		"| Workload | Request | Rounds | Checks per second, cache off | Cache on | Relative throughput | Work, cache off | Cache on |\n"+
		"|---|---|---:|---:|---:|---:|---:|---:|\n",
		numfmt.Thousands(float64(p.setting.peerTuples)), matchupCallers, singleChecks.requestsPerWrite, batchChecks.requestsPerWrite, pageSize, cacheAgreed)
	for _, w := range saasWorkloads {
		cc := cacheComparison{publisher: p, company: newSaaSCompany(w, teams)}
		if err := cc.run(ctx, s); err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
	}
	return nil
}

// A cacheComparison sends the same checks and writes to a node with a cache and to a node without one.
type cacheComparison struct {
	*publisher
	company *saasCompany
	on, off *pembaServer
}

// run starts the two nodes, and adds the workload's rows to s.
func (cc *cacheComparison) run(ctx context.Context, s *results.Section) (err error) {
	c := &comparison{options: cc.options}
	defer func() { err = errors.Join(err, c.end(ctx)) }()
	if cc.on, err = c.startSaaS(ctx, cc.company); err != nil {
		return err
	}
	if cc.off, err = c.startSaaS(ctx, cc.company, "--cache-size", "0"); err != nil {
		return err
	}
	// The tuples would slow down the load generator's garbage collector.
	cc.company.tuples = nil

	warmUp := cc.draw(batchChecks, cc.setting.peerTuples)
	if _, err := warmUp.send(ctx, cc.on); err != nil {
		return err
	}
	// The other node has no cache to fill, but it needs the same writes.
	warmUp.requests = warmUp.requests[:len(warmUp.writes)]
	if _, err := warmUp.send(ctx, cc.off); err != nil {
		return err
	}
	if !cc.company.hasPages {
		if err := cc.measure(ctx, s, singleChecks, cc.setting.peerTuples/50); err != nil {
			return err
		}
	}
	return cc.measure(ctx, s, batchChecks, 4*cc.setting.peerTuples/50)
}

// startSaaS starts a node with the company's schema and tuples. It runs until c.end is called.
func (c *comparison) startSaaS(ctx context.Context, company *saasCompany, flags ...string) (*pembaServer, error) {
	schema, err := company.schema()
	if err != nil {
		return nil, err
	}
	node, err := bench.StartNode(ctx, c.spawn, flags...)
	if err != nil {
		return nil, err
	}
	c.cleanups = append(c.cleanups, node.Close)
	server, err := openPemba(node.Addr, "", c.connections, fast)
	if err != nil {
		return nil, err
	}
	c.cleanups = append(c.cleanups, server.close)
	if _, err := pb.NewSchemaServiceClient(server.conns[0]).WriteSchema(ctx, &pb.WriteSchemaRequest{Schema: schema}); err != nil {
		return nil, fmt.Errorf("write the schema: %w", err)
	}
	for part := range slices.Chunk(company.tuples, 4000) {
		if err := server.clients()[0].Write(part, nil)(ctx); err != nil {
			return nil, fmt.Errorf("write the tuples: %w", err)
		}
	}
	return server, nil
}

// measure runs rounds of n checks on both nodes, and adds a row to s. The full setting runs at least seven
// rounds. Fast workloads run more, because short rounds vary more.
func (cc *cacheComparison) measure(ctx context.Context, s *results.Section, load cacheLoad, n int) error {
	type tally struct {
		figures
		server        *pembaServer
		seconds, work float64
	}
	on, off := &tally{server: cc.on}, &tally{server: cc.off}
	order := []*tally{on, off}

	minRounds := 2*cc.setting.rounds + 1
	end := time.Now().Add(time.Duration(minRounds) * cc.setting.duration)
	for len(on.Rounds) < minRounds || time.Now().Before(end) {
		// Every round draws new checks, because replaying a list would favor the cache.
		round := cc.draw(load, n)
		for _, t := range order {
			start := time.Now()
			all, err := round.send(ctx, t.server)
			if err != nil {
				return err
			}

			seconds := time.Since(start).Seconds()
			t.Rounds = append(t.Rounds, float64(n)/seconds)
			t.seconds += seconds
			for _, r := range all {
				t.work += float64(r.GetCost().GetSteps() + r.GetCost().GetReads())
			}
		}

		slices.Reverse(order)
		if err := cc.compareDecisions(ctx, load); err != nil {
			return err
		}
	}

	name := cc.company.name
	checks := float64(n * len(on.Rounds))
	ratio := on.ratio(&off.figures)
	s.Text += fmt.Sprintf("| %s | %s | %d | %s | %s | %.2f | %.0f | %.0f |\n", name, load.op, len(on.Rounds),
		numfmt.Thousands(checks/off.seconds), numfmt.Thousands(checks/on.seconds), ratio, off.work/checks, on.work/checks)
	s.Figures = append(s.Figures, results.Figure{Name: fmt.Sprint(name, "-", load.op), Value: formatShare(ratio), Meaning: "throughput relative to no cache"})
	return nil
}

// compareDecisions returns an error unless both nodes make the same decisions. It sends no writes, because a
// check could see a concurrent write on only one of the nodes.
func (cc *cacheComparison) compareDecisions(ctx context.Context, load cacheLoad) error {
	checks := cc.company.checks(cacheAgreed)
	sample := cacheRound{requests: slices.Collect(slices.Chunk(checks, load.checksPerRequest))}
	on, errOn := sample.send(ctx, cc.on)
	off, errOff := sample.send(ctx, cc.off)
	if err := errors.Join(errOn, errOff); err != nil {
		return err
	}
	for i, check := range checks {
		if on[i].GetDecision() != off[i].GetDecision() {
			return fmt.Errorf("%v: got %s with the cache and %s without it", check, on[i].GetDecision(), off[i].GetDecision())
		}
	}
	return nil
}

// A cacheRound holds requests, and writes that are spread evenly among them. It has at most one write per
// request. Unlike a fixed write rate, this gives a fast and a slow node the same work.
type cacheRound struct {
	requests [][]*pb.BatchCheckItem
	writes   []saasWrite
}

// draw returns a round of n checks.
func (cc *cacheComparison) draw(load cacheLoad, n int) cacheRound {
	r := cacheRound{requests: slices.Collect(slices.Chunk(cc.company.checks(n), load.checksPerRequest))}
	for range max(1, len(r.requests)/load.requestsPerWrite) {
		r.writes = append(r.writes, cc.company.write())
	}
	return r
}

// send sends the round from concurrent callers, and returns the results in the order of the checks.
func (r cacheRound) send(ctx context.Context, server *pembaServer) ([]*pb.BatchCheckResult, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)

	var (
		callers sync.WaitGroup
		next    atomic.Int64
		// writing guards written. It also keeps the writes in order, so that both nodes end up with the same tuples.
		writing sync.Mutex
		written int
	)
	writeNext := func() error {
		writing.Lock()
		defer writing.Unlock()
		w := r.writes[written]
		written++
		return server.clients()[0].Write(w.touch, w.remove)(ctx)
	}

	all := make([][]*pb.BatchCheckResult, len(r.requests))
	for caller := range matchupCallers {
		client := pb.NewPermissionServiceClient(server.conns[caller%len(server.conns)])
		callers.Go(func() {
			for i := int(next.Add(1)) - 1; i < len(all) && ctx.Err() == nil; i = int(next.Add(1)) - 1 {
				var err error
				if isWriteDue := i*len(r.writes)%len(all) < len(r.writes); isWriteDue {
					err = writeNext()
				}
				if err == nil {
					all[i], err = sendChecks(ctx, client, r.requests[i])
				}
				if err != nil {
					fail(err)
				}
			}
		})
	}
	callers.Wait()
	return slices.Concat(all...), context.Cause(ctx)
}

// sendChecks sends one check with Check, or several with BatchCheck. It fails if any of them fails.
func sendChecks(ctx context.Context, client pb.PermissionServiceClient, checks []*pb.BatchCheckItem) ([]*pb.BatchCheckResult, error) {
	if len(checks) == 1 {
		q := checks[0]
		r, err := client.Check(ctx, &pb.CheckRequest{Object: q.Object, Permission: q.Permission, Subject: q.Subject, ContextJson: q.ContextJson})
		return []*pb.BatchCheckResult{{Decision: r.GetDecision(), Cost: r.GetCost()}}, err
	}
	response, err := client.BatchCheck(ctx, &pb.BatchCheckRequest{Items: checks})
	for i, r := range response.GetResults() {
		if r.GetError() != nil {
			return nil, fmt.Errorf("%v: %s", checks[i], r.GetError().GetMessage())
		}
	}
	return response.GetResults(), err
}
