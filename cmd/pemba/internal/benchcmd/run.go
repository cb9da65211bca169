package benchcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/internal/system/gc"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A benchRun holds the state of one invocation of "pemba bench".
type benchRun struct {
	env     *cli.Env
	options *benchOptions
	mix     bench.Mix

	// population is the generated data. It is nil if the queries are about existing data.
	population *bench.Population

	// server is the report's description of the server under test.
	server string

	// spawned is empty unless --spawn was given.
	spawned spawnedCluster

	addrs       []string
	dialOptions []grpc.DialOption

	// conns holds the server connections. There are --connections of them for each address, and conns[i] is
	// connected to addrs[i%len(addrs)].
	conns []*grpc.ClientConn

	// merging holds one client per connection. It is set only when the "merged" operation is measured.
	merging []*client.Client

	// scratch holds the tuples that the run writes. It is nil if the run measures no writes.
	scratch *bench.Scratch

	// sampleWarnings is the value of Report.SampleWarnings.
	sampleWarnings []string

	// installed holds statistics from importing the generated data. It is nil if this run imported nothing.
	installed *bench.Installed
}

// runBench prepares the data and the servers, runs the measurements, and prints the report.
func runBench(ctx context.Context, env *cli.Env, options *benchOptions) (err error) {
	if err := options.validate(); err != nil {
		return err
	}

	run := &benchRun{env: env, options: options, server: "given by address"}
	run.mix, err = bench.ParseMix(options.mix)
	if err != nil {
		return fmt.Errorf("--mix: %w", err)
	}
	if err := run.validateWrites(); err != nil {
		return err
	}

	var baseline *bench.Report
	if options.baseline != "" {
		baseline, err = readBaseline(options)
		if err != nil {
			return err
		}
	}

	// Collect garbage rarely, so that the load generator's own collector does not distort the results.
	gc.Tune(gc.MemoryLimit())
	if !options.usesExistingData() {
		run.population, err = bench.NewPopulation(options.plan)
		if err != nil {
			return fmt.Errorf("plan the population: %w", err)
		}
	}

	// Ignore SIGPIPE. Otherwise, piping the output to "head" would kill this process before it has stopped
	// its nodes or deleted its tuples.
	signal.Ignore(syscall.SIGPIPE)
	defer run.close()

	if options.spawn {
		if err := run.spawned.start(ctx, options.nodes, "--cache-size", options.cacheSize.String()); err != nil {
			return err
		}
		env.Addrs = run.spawned.addrs()
		run.server = "started by the benchmark, cache " + options.cacheSize.String()
	}

	if err := run.dial(); err != nil {
		return err
	}
	if run.population != nil {
		if err := run.prepareTenant(ctx); err != nil {
			return err
		}
	}
	if err := run.prepareScratch(ctx); err != nil {
		return err
	}

	err = run.measureAndPrint(ctx, baseline)
	cleanupErr := run.cleanUp(ctx)
	if cleanupErr != nil && err != nil && ctx.Err() == nil && !errors.As(err, new(cli.ExitStatus)) {
		// Only one error can be returned, so print the other.
		cli.PrintFailure(env.Err, cli.HideKnownSecrets(cli.FormatError(err)))
	}
	return cmp.Or(cleanupErr, err)
}

// measureAndPrint runs the measurements and prints the report, even if it is partial. baseline may be nil.
func (b *benchRun) measureAndPrint(ctx context.Context, baseline *bench.Report) error {
	report, err := b.measure(ctx)
	if report == nil {
		return err
	}
	if baseline != nil && !report.Partial {
		report.Changes = report.Compare(baseline, b.options.tolerance)
		report.ChangedConditions = report.Differences(baseline)
	}
	return cmp.Or(cli.AfterSignal(printReport(b.env.IO, b.options, report)), err, baselineStatus(report))
}

// uses reports whether op is measured, alone or as part of a mix.
func (b *benchRun) uses(op bench.Op) bool {
	ops := b.options.ops
	return slices.Contains(ops, string(op)) || (slices.Contains(ops, string(bench.Mixed)) && b.mix.Has(op))
}

// dial connects to all addresses.
func (b *benchRun) dial() error {
	servers, err := b.env.Dial()
	if err != nil {
		return err
	}
	b.addrs = servers.Addrs
	b.dialOptions = servers.Options

	for n := range b.options.connectionsPerAddress() * len(b.addrs) {
		i := n % len(b.addrs)
		conn, err := failover.Dial(b.addrs[i], servers.Options...)
		if err != nil {
			return err
		}
		b.conns = append(b.conns, conn)

		if !b.uses(bench.Merged) {
			continue
		}
		// Each client has one address. The load fails over between the clients, so that it can count the attempts.
		merging, err := client.Dial(client.Config{
			Addrs:       b.addrs[i : i+1],
			FailFast:    len(b.addrs) > 1,
			Timeout:     b.env.Timeout,
			Merge:       client.MergeAlways,
			DialOptions: servers.Options,
		})
		if err != nil {
			return err
		}
		b.merging = append(b.merging, merging)
	}

	if n := slices.Min(b.options.callers); n < len(b.addrs) {
		b.warn(fmt.Sprintf("a caller uses one address, so --callers %d leaves %d of them idle", n, len(b.addrs)-n))
	}
	return nil
}

func (b *benchRun) warn(text string) { cli.Warnf(b.env.Err, "%s", text) }

func (b *benchRun) close() {
	for _, conn := range b.conns {
		conn.Close()
	}
	for _, c := range b.merging {
		_ = c.Close()
	}
	b.spawned.stop()
}

// measure prepares the queries, runs the measurements, and returns the report. If they stop early, it returns
// the error together with a partial report, unless nothing useful was measured.
func (b *benchRun) measure(ctx context.Context) (_ *bench.Report, err error) {
	options := b.options
	report := b.newReport()
	load := b.newLoad()

	if b.population != nil {
		report.Population = b.population.Plan()
		load.Queries = b.population.Queries(report.Order, options.skew())
	} else {
		load.Queries, report.Queries, err = b.traffic(ctx, report.Order)
		if err != nil {
			return nil, err
		}
		report.SampleWarnings = b.sampleWarnings
		report.WriteRelation = options.writeRelation
	}
	if options.loadOnly {
		return report, nil
	}

	load.Consistency, err = b.consistency(ctx, load.Queries)
	if err != nil {
		return nil, err
	}

	erase := showProgress(b.env.IO, &load)
	err = remoteError(strings.Join(b.addrs, ","), b.run(ctx, load, report))
	erase()

	if errors.As(err, new(*bench.WrongResultError)) {
		return nil, cli.AfterSignal(err)
	}
	if len(report.Series) == 0 {
		return nil, err
	}
	if err := requireDecisions(report.Series); err != nil {
		return nil, err
	}

	report.AddTraffic(ctx, &load)
	if ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	if err != nil {
		report.Partial = true
		report.StopReason = cli.HideKnownSecrets(cli.FormatError(err))
	}
	report.Summary = summary(report)
	return report, err
}

// newReport returns a report that has the settings of the run, but no results yet.
func (b *benchRun) newReport() *bench.Report {
	options := b.options
	report := &bench.Report{
		Time:        time.Now().UTC(),
		Commit:      bench.Commit(),
		Machine:     bench.ThisMachine(),
		Server:      b.server,
		Addrs:       b.addrs,
		Op:          bench.Op(options.ops[0]),
		Order:       options.order,
		Skew:        options.skew(),
		Consistency: options.consistency,
		Connections: options.connectionsPerAddress(),
		Rate:        options.rate,
		Batch:       options.batch,
		InFlight:    options.inFlight,
		Mix:         b.mix.String(),
		Installed:   b.installed,
	}
	if report.Order == 0 {
		report.Order = uint64(time.Now().UnixNano())
	}
	return report
}

// newLoad returns the load to generate. The caller adds its queries and its consistency mode.
func (b *benchRun) newLoad() bench.Load {
	options := b.options
	return bench.Load{
		Conns:    b.conns,
		Merging:  b.merging,
		Mix:      b.mix,
		Duration: options.duration,
		Rate:     options.rate,
		Batch:    options.batch,
		InFlight: options.inFlight,
		Tenant:   b.env.Tenant,
		Verify:   options.verify,
		Timeout:  b.env.Timeout,
		Retry:    len(b.addrs) > 1,
		Scratch:  b.scratch,
	}
}

// run runs the capacity search or the series that the flags select, and adds the results to report.
func (b *benchRun) run(ctx context.Context, load bench.Load, report *bench.Report) (err error) {
	o := b.options
	if o.bound.P99 > 0 {
		load.Op = bench.Op(o.ops[0])
		load.Callers = o.callers[0]
		report.Capacity, err = bench.FindCapacity(ctx, load, o.bound)
		if report.Capacity != nil {
			report.Series = []bench.Series{report.Capacity.Best}
		}
		report.Rate = 0
		return err
	}
	if o.killLeader {
		load.FaultAfter = o.duration / 3
		load.Fault = func(ctx context.Context) error {
			report.KilledAt = load.FaultAfter.Seconds()
			return b.spawned.killLeader(ctx, b.conns)
		}
	}
	for _, callers := range o.callers {
		load.Callers = callers
		series, err := bench.Measure(ctx, load, o.operations(), o.rounds)
		report.Series = append(report.Series, series...)
		if err != nil {
			return err
		}
	}
	return nil
}

// consistency returns the consistency requirement that --consistency selects. With several nodes, it first
// waits until every node has the newest revision, so that no node is measured while it catches up.
func (b *benchRun) consistency(ctx context.Context, queries *bench.Queries) (*pb.Consistency, error) {
	level := b.options.consistency
	token := ""
	// A capacity search also needs the probe, to detect a wrong address. The search itself would keep
	// retrying.
	if level == "at-least" || len(b.addrs) > 1 || b.options.bound.P99 > 0 {
		q := queries.Source().Next()
		m := q.Request(b.env.Tenant)
		// Send the probe as a batch. A batch response carries a consistency token even if the check fails.
		probe := &pb.BatchCheckRequest{
			Tenant:      m.Tenant,
			Consistency: cli.Latest(),
			Items:       []*pb.BatchCheckItem{{Object: m.Object, Permission: m.Permission, Subject: m.Subject}},
		}

		for i, addr := range b.addrs {
			ctx, cancel := context.WithTimeout(ctx, b.env.Timeout)
			response, err := pb.NewPermissionServiceClient(b.conns[i]).BatchCheck(ctx, probe)
			cancel()
			if err != nil {
				return nil, remoteError(addr, err)
			}
			token = response.GetConsistencyToken()
		}
	}

	switch level {
	case "at-least":
		return &pb.Consistency{Mode: &pb.Consistency_AtLeast{AtLeast: token}}, nil
	case "latest":
		return cli.Latest(), nil
	}
	return nil, nil
}

// showProgress sets up progress output for load: the current figures, and one line after each run. On a
// terminal, the figures are updated in place until erase is called. Otherwise they are printed every few seconds.
func showProgress(stdio *cli.IO, load *bench.Load) (erase func()) {
	line := stdio.NewProgress("")
	load.ProgressInterval = 3 * time.Second
	if line != nil {
		load.ProgressInterval = 500 * time.Millisecond
	}
	load.OnProgress = func(p bench.Progress) {
		latency := "p99 " + timeText(p.P99)
		if p.PerSecond == 0 {
			latency = "no responses"
		}
		text := fmt.Sprintf("running: %.0f/s, %s, %s in this round", p.PerSecond, latency, numfmt.Count(p.Errors, "error"))
		if line != nil {
			line.ShowText(text)
		} else {
			fmt.Fprintln(stdio.Err, text)
		}
	}
	load.OnResult = func(r *bench.Result) {
		line.Erase()
		offered := ""
		if r.Offered > 0 {
			offered = fmt.Sprintf(" of %.0f/s", r.Offered)
		}
		fmt.Fprintf(stdio.Err, "ran %s with %d callers: %.0f/s%s, p99 %s, %s\n",
			r.Op, r.Callers, r.PerSecond, offered, timeText(r.P99), numfmt.Count(r.Errors(), "error"))
	}
	return line.Erase
}

// remoteError converts a gRPC error to a *cli.RemoteError, so that it is printed in the same way as
// the errors of other commands.
func remoteError(addr string, err error) error {
	if st := failover.Status(err); st != nil {
		return &cli.RemoteError{Addr: addr, Status: st}
	}
	return err
}
