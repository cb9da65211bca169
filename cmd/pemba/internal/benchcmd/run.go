package benchcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/failover"
	"github.com/pemba-authz/pemba/internal/system/gc"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// benchRun is a measurement under way.
type benchRun struct {
	env        *cli.Env
	options    *benchOptions
	population *bench.Population // nil = the user's own data
	mix        bench.Mix
	server     string
	spawned    spawnedCluster // empty = the servers are not this program's
	addrs      []string
	conns      []*grpc.ClientConn // conns[i] leads to addrs[i%len(addrs)]
	merging    []*client.Client   // as many; none unless they are measured
	installed  *bench.Installed
}

func runBench(ctx context.Context, env *cli.Env, o *benchOptions) (err error) {
	if err := o.validate(); err != nil {
		return err
	}
	b := &benchRun{env: env, options: o, server: "given by address"}
	if b.mix, err = bench.ParseMix(o.mix); err != nil {
		return fmt.Errorf("--mix: %w", err)
	}
	gc.Tune(gc.MemoryLimit()) // the load generator's garbage is not what is measured
	if !o.hasOwnData() {
		if b.population, err = o.plan.Population(); err != nil {
			return fmt.Errorf("plan the population: %w", err)
		}
	} else if b.uses(bench.Write) {
		return errors.New("--questions and --permission write nothing; remove write from --op and --mix")
	}
	defer b.close()
	if o.spawn {
		if err := b.spawned.start(ctx, o.nodes, "--cache-size", o.cacheSize.String()); err != nil {
			return err
		}
		env.Addrs = b.spawned.addrs()
		b.server = "own process, cache " + o.cacheSize.String()
	}
	if err := b.dial(); err != nil {
		return err
	}
	if o.load || o.loadOnly || o.spawn {
		if err := b.install(ctx); err != nil {
			return err
		}
	}
	report, err := b.measure(ctx)
	if refused := (*cli.RemoteError)(nil); b.population != nil && b.installed == nil && errors.As(err, &refused) && refused.Status.Code() != codes.Unavailable {
		return &cli.HintError{Err: err, Hint: "the server needs the schema and tuples of the workload: add --load, or --spawn to measure a temporary server"}
	}
	if err != nil {
		return err
	}
	return printReport(env.IO, o, report)
}

// uses reports whether op is measured, also as a part of a mix.
func (b *benchRun) uses(op bench.Op) bool {
	ops := b.options.ops
	return slices.Contains(ops, string(op)) || slices.Contains(ops, string(bench.Mixed)) && b.mix.Has(op)
}

// dial connects to all addresses.
func (b *benchRun) dial() error {
	servers, err := b.env.Dial()
	if err != nil {
		return err
	}
	b.addrs = servers.Addrs
	for i := range b.options.connections * len(b.addrs) {
		i %= len(b.addrs)
		conn, err := failover.Dial(b.addrs[i], servers.Options...)
		if err != nil {
			return err
		}
		b.conns = append(b.conns, conn)
		if !b.uses(bench.Merged) {
			continue
		}
		addrs := b.addrs[i : i+1]
		if b.options.killLeader {
			addrs = slices.Concat(b.addrs[i:], b.addrs[:i])
		}
		merging, err := client.Dial(client.Config{Addrs: addrs, Timeout: b.env.Timeout, Merge: client.MergeAlways, DialOptions: servers.Options})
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

func (b *benchRun) warn(text string) { fmt.Fprintln(b.env.Err, "warning:", text) }

func (b *benchRun) close() {
	for _, conn := range b.conns {
		conn.Close()
	}
	for _, c := range b.merging {
		_ = c.Close()
	}
	b.spawned.stop()
}

// install writes the workload's schema and the population.
func (b *benchRun) install(ctx context.Context) error {
	before := b.spawned.resident()
	installed, err := b.population.Install(ctx, b.conns[0], b.env.Tenant)
	if err != nil {
		return remote(b.addrs[0], err)
	}
	installed.MemoryBefore, installed.MemoryAfter = before, b.spawned.resident()
	b.installed = &installed
	fmt.Fprintf(b.env.Err, "loaded %d tuples in %.2f s, %.0f per second", installed.Tuples, installed.Seconds, installed.PerSecond)
	if grown := installed.MemoryAfter - before; grown > 0 {
		fmt.Fprintf(b.env.Err, ", %d bytes of memory per tuple", grown/int64(installed.Tuples))
	}
	fmt.Fprintln(b.env.Err)
	return nil
}

func (b *benchRun) measure(ctx context.Context) (_ *bench.Report, err error) {
	o := b.options
	report := &bench.Report{
		Time: time.Now().UTC(), Commit: bench.Commit(), Machine: bench.ThisMachine(), Server: b.server, Addrs: b.addrs,
		Order: o.order, Skew: o.skew(), Consistency: o.consistency,
		Connections: o.connections, Rate: o.rate, Batch: o.batch, InFlight: o.inFlight, Mix: b.mix.String(), Installed: b.installed,
	}
	if report.Order == 0 {
		report.Order = uint64(time.Now().UnixNano())
	}
	load := bench.Load{
		Conns: b.conns, Merging: b.merging, Mix: b.mix, Duration: o.duration, Rate: o.rate, Batch: o.batch, InFlight: o.inFlight,
		Tenant: b.env.Tenant, Verify: o.verify, Timeout: b.env.Timeout,
	}
	if b.population != nil {
		report.Population, load.Questions = b.population.Plan(), b.population.Questions(report.Order, o.skew())
	} else if load.Questions, err = b.traffic(ctx, report.Order); err != nil {
		return nil, err
	}
	if o.loadOnly {
		return report, nil
	}
	if load.Consistency, err = b.consistency(ctx, load.Questions); err != nil {
		return nil, err
	}
	showProgress(b.env.IO, &load)
	if err := b.run(ctx, load, report); err != nil {
		return nil, remote(strings.Join(b.addrs, ","), err)
	}
	report.AddTraffic(ctx, &load)
	return report, requireDecisions(report.Series)
}

// run adds the measurements to report.
func (b *benchRun) run(ctx context.Context, load bench.Load, report *bench.Report) (err error) {
	o := b.options
	if o.bound.P99 > 0 {
		load.Op, load.Callers = bench.Op(o.ops[0]), o.callers[0]
		if report.Capacity, err = bench.FindCapacity(ctx, load, o.bound); err == nil {
			report.Series, report.Rate = []bench.Series{report.Capacity.Best}, 0
		}
		return err
	}
	if o.killLeader {
		load.Retry, load.FaultAfter = true, o.duration/3
		load.Fault = func(ctx context.Context) error { return b.spawned.killLeader(ctx, b.conns) }
		report.KilledAt = load.FaultAfter.Seconds()
	}
	for _, load.Callers = range o.callers {
		series, err := bench.Measure(ctx, load, o.operations(), o.rounds)
		if err != nil {
			return err
		}
		report.Series = append(report.Series, series...)
	}
	return nil
}

// consistency returns the level of --consistency. With several nodes, it waits until each has the
// newest revision, so that none is measured while it catches up.
func (b *benchRun) consistency(ctx context.Context, questions *bench.Questions) (*pb.Consistency, error) {
	level, token := b.options.consistency, ""
	if level == "at-least" || len(b.addrs) > 1 || b.options.bound.P99 > 0 { // a search would retry an address that is wrong
		q := questions.Source().Next()
		m := q.Request(b.env.Tenant)
		// A batch has a token even if its check fails.
		probe := &pb.BatchCheckRequest{Tenant: m.Tenant, Consistency: cli.Latest(), Items: []*pb.BatchCheckItem{{Object: m.Object, Permission: m.Permission, Subject: m.Subject}}}
		for i, addr := range b.addrs {
			ctx, cancel := context.WithTimeout(ctx, b.env.Timeout)
			answer, err := pb.NewPermissionServiceClient(b.conns[i]).BatchCheck(ctx, probe)
			cancel()
			if err != nil {
				return nil, remote(addr, err)
			}
			token = answer.GetToken()
		}
	}
	switch level {
	case "at-least":
		return &pb.Consistency{Level: &pb.Consistency_AtLeast{AtLeast: token}}, nil
	case "latest":
		return cli.Latest(), nil
	}
	return nil, nil
}

// showProgress prints a line after each run. During a run, it counts the answers: on a terminal in
// place, otherwise with a line every few seconds.
func showProgress(stdio *cli.IO, load *bench.Load) {
	const lineEvery = 3 * time.Second
	var counter *cli.Progress
	var lastLine time.Time // zero = the run has just begun
	load.OnProgress = func(answered int64) {
		switch {
		case lastLine.IsZero():
			lastLine, counter = time.Now(), stdio.NewProgress("answers")
			counter.Begin(answered)
		case counter != nil:
			counter.Show(answered)
		case time.Since(lastLine) >= lineEvery:
			lastLine = time.Now()
			fmt.Fprintf(stdio.Err, "running: %d answers so far\n", answered)
		}
	}
	load.OnResult = func(r *bench.Result) {
		if counter != nil {
			fmt.Fprint(stdio.Err.(*cli.Terminal).Raw, "\r\x1b[K")
		}
		counter, lastLine = nil, time.Time{}
		offered := ""
		if r.Offered > 0 {
			offered = fmt.Sprintf(" of %.0f/s", r.Offered)
		}
		fmt.Fprintf(stdio.Err, "ran %s with %d callers: %.0f/s%s, p99 %s\n", r.Op, r.Callers, r.PerSecond, offered, timeText(float64(r.P99)))
	}
}

// remote lets a failed call be explained as that of any other command.
func remote(addr string, err error) error {
	if st := failover.Status(err); st != nil {
		return &cli.RemoteError{Addr: addr, Status: st}
	}
	return err
}
