package benchcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/failover"
	"github.com/pemba-authz/pemba/internal/system/gc"
)

// benchOptions say what is measured.
type benchOptions struct {
	ops      []string
	compare  bool
	callers  []int
	duration time.Duration
	rounds   int
	rate     float64
	batch    int
	inFlight int
	mix      string
	verify   int

	connections int

	plan     bench.Plan
	order    uint64
	dist     string
	zipf     float64
	load     bool
	loadOnly bool

	spawn     bool
	cacheSize cli.ByteSize // of a spawned server
	out       string
}

func NewBenchCommand(env *cli.Env) *cobra.Command {
	o := &benchOptions{cacheSize: 64 << 20}
	cmd := env.AddTenantFlags(&cobra.Command{
		Use:   "bench",
		Short: "Measure the throughput and latency of a server",
		Long: `Measure the throughput and latency of a server with generated tuples. --callers is
the number of concurrent callers. --op selects the operations:

  check           one check per call
  batch           --batch checks per call
  merged          checks through package client, which combines those of several callers
  stream          one stream per caller with --in-flight requests at a time
  list-objects    all objects of a type that a subject can access
  list-subjects   all subjects of a type that can access an object
  write           write separate tuples and delete them again
  mixed           a random operation each time, with the shares in --mix
  echo, batch-echo, stream-echo   the same messages without a decision

Several operations are measured in turn, in rounds, and the medians are printed.
check, batch and stream are compared with their echo, which shows the cost of gRPC,
and merged with check, unless --compare=false. Otherwise the first operation is the
baseline. Ratios compare checks, results or tuples per second within one round.

By default, each caller sends its next request after the previous answer (closed
loop). With --rate, requests start at fixed times, and latency is measured from
these times. A stalled server therefore counts as slow for every request that would
have waited. The report says if the rate was not reached.

--workload selects the kind of generated data:

  iam      the cloud example: roles inherited over four levels, nested groups
  docs     shared documents in nested folders, nested groups, banned users
  social   profiles with followers, a few of them with very many, and posts
  nested   documents shared with groups, --depth levels deep, with --members users

A sample of the answers is compared with an independent reference implementation; a
wrong answer is an error. --load writes the schema and the tuples first. --spawn
starts a server in a temporary directory, loads the data, and stops it at the end.`,
		Example: `  pemba bench --spawn --callers 1,64
  pemba bench --load --op check,batch,stream --compare=false
  pemba bench --op mixed --mix check=95,list=4,write=1 --rate 5000 --duration 30s
  pemba bench --spawn --workload nested --depth 20 --tuples 1000000
  pemba bench --op check --dist zipf --json`,
		Args: cli.ExactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := o.refuseIgnored(cmd); err != nil {
				return err
			}
			if !cmd.Flags().Changed("compare") && o.rate > 0 {
				o.compare = false
			}
			return runBench(cmd.Context(), env, o)
		},
	})
	o.addFlags(cmd)
	return cmd
}

// refuseIgnored refuses flags that have no effect with the others.
func (o *benchOptions) refuseIgnored(cmd *cobra.Command) (err error) {
	if o.spawn {
		err = cli.RefuseFlags(cmd, "with --spawn, which starts its own server", cli.ConnectionFlags...)
	}
	if o.loadOnly {
		err = cmp.Or(err, cli.RefuseFlags(cmd, "with --load-only", "op", "compare", "callers", "rate", "duration", "rounds", "batch", "in-flight", "mix", "order", "dist", "verify", "out"))
	}
	if !slices.Contains(o.ops, "mixed") {
		err = cmp.Or(err, cli.RefuseFlags(cmd, "without --op mixed", "mix"))
	}
	return err
}

func (o *benchOptions) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringSliceVar(&o.ops, "op", []string{"check"}, "`operations` to measure")
	f.BoolVar(&o.compare, "compare", true, "compare check, batch and stream with their echo, and merged with check (with --rate: off by default)")
	f.IntSliceVar(&o.callers, "callers", []int{64}, "numbers of concurrent callers; each number is measured separately")
	f.Float64Var(&o.rate, "rate", 0, "requests per second of all callers together, at fixed times; 0 = closed loop")
	f.DurationVar(&o.duration, "duration", 2*time.Second, "duration of one run")
	f.IntVar(&o.rounds, "rounds", 5, "number of runs of each operation")
	f.IntVar(&o.batch, "batch", 0, "checks or tuples per request; 0 = 100 for batch, otherwise 1")
	f.IntVar(&o.inFlight, "in-flight", 64, "concurrent requests per stream")
	f.StringVar(&o.mix, "mix", bench.DefaultMix().String(), "shares of the operations for mixed; list = both lists")
	f.IntVar(&o.connections, "connections", 1, "connections that the callers share; a gRPC client uses one by default")
	addPlanFlags(f, &o.plan)
	f.Uint64Var(&o.order, "order", 0, "seed for the order of the questions; 0 = a random seed")
	f.StringVar(&o.dist, "dist", "uniform", "how often questions repeat: `uniform` (never) or zipf")
	f.Float64Var(&o.zipf, "zipf", 1.1, "with --dist zipf: the exponent, greater than 1")
	f.IntVar(&o.verify, "verify", 1000, "number of answers of each operation to compare with the reference")
	f.BoolVar(&o.load, "load", false, "write the schema and the tuples of the workload first")
	f.BoolVar(&o.loadOnly, "load-only", false, "write the schema and the tuples of the workload, and measure nothing")
	f.BoolVar(&o.spawn, "spawn", false, "start a server and measure it")
	f.Var(&o.cacheSize, "cache-size", "with --spawn: size of the server's cache; 0 = no cache")
	f.StringVar(&o.out, "out", "", "also write the report as JSON to this `FILE`")
}

func (o *benchOptions) validate() error {
	for _, op := range o.ops {
		if !bench.Op(op).Valid() {
			return fmt.Errorf("--op %q: expected one of %s", op, joinOps(bench.Ops))
		}
	}
	for _, n := range append([]int{o.rounds, o.connections, o.inFlight}, o.callers...) {
		if n < 1 {
			return fmt.Errorf("--callers, --rounds, --connections and --in-flight must be at least 1, not %d", n)
		}
	}
	switch {
	case len(o.ops) == 0 || len(o.callers) == 0:
		return fmt.Errorf("--op and --callers need at least one value each")
	case o.duration <= 0:
		return fmt.Errorf("--duration %s: it must be positive, for example 2s", o.duration)
	case !(o.rate >= 0 && o.rate <= 1e7):
		return fmt.Errorf("--rate %g: expected requests per second, for example 5000", o.rate)
	case o.rate > 0 && o.rate*o.duration.Seconds() < 1:
		return fmt.Errorf("--rate %g: no request would start within --duration %s", o.rate, o.duration)
	case o.batch < 0 || o.batch > 1000:
		return fmt.Errorf("--batch %d: it must be between 1 and 1,000", o.batch)
	case o.dist != "uniform" && o.dist != "zipf":
		return fmt.Errorf("--dist %q: expected uniform or zipf", o.dist)
	case !(o.zipf > 1 && o.zipf <= 10):
		return fmt.Errorf("--zipf %g: it must be greater than 1, for example 1.1", o.zipf)
	case o.verify < 0:
		return fmt.Errorf("--verify %d: it cannot be negative", o.verify)
	}
	return nil
}

func joinOps(ops []bench.Op) string {
	var names []string
	for _, op := range ops {
		names = append(names, string(op))
	}
	return strings.Join(names, ", ")
}

// skew is the exponent of the questions' distribution, 0 = uniform.
func (o *benchOptions) skew() float64 {
	if o.dist == "zipf" {
		return o.zipf
	}
	return 0
}

// operations are those to measure, each once, with what they are compared to.
func (o *benchOptions) operations() []bench.Op {
	var ops []bench.Op
	add := func(op bench.Op) {
		if op != "" && !slices.Contains(ops, op) {
			ops = append(ops, op)
		}
	}
	for _, name := range o.ops {
		if o.compare {
			add(bench.Op(name).Against())
		}
		add(bench.Op(name))
	}
	return ops
}

func runBench(ctx context.Context, env *cli.Env, o *benchOptions) error {
	if err := o.validate(); err != nil {
		return err
	}
	mix, err := bench.ParseMix(o.mix)
	if err != nil {
		return fmt.Errorf("--mix: %w", err)
	}
	gc.Tune(gc.MemoryLimit()) // the load generator's garbage is not what is measured
	population, err := o.plan.Population()
	if err != nil {
		return fmt.Errorf("plan the population: %w", err)
	}
	b := &benchRun{env: env, options: o, population: population, mix: mix, server: "given by address"}
	if o.spawn {
		if b.spawned, err = spawnServer(ctx, "--cache-size", o.cacheSize.String()); err != nil {
			return err
		}
		defer b.spawned.stop()
		env.Addrs = b.spawned.addr
		b.server = "own process, cache " + o.cacheSize.String()
	}
	if err := b.dial(); err != nil {
		return err
	}
	defer b.close()
	if o.load || o.loadOnly || o.spawn {
		if err := b.install(ctx); err != nil {
			return err
		}
	}
	report, err := b.measure(ctx)
	if refused := (*cli.RemoteError)(nil); b.installed == nil && errors.As(err, &refused) && refused.Status.Code() != codes.Unavailable {
		return &cli.HintError{Err: err, Hint: "the server needs the schema and tuples of the workload: add --load, or --spawn to measure a temporary server"}
	}
	if err != nil {
		return err
	}
	return printReport(env.IO, o, report)
}

// benchRun is a measurement under way.
type benchRun struct {
	env        *cli.Env
	options    *benchOptions
	population *bench.Population
	mix        bench.Mix
	server     string
	spawned    *spawnedServer // nil = the server is not this program's
	conns      []*grpc.ClientConn
	merging    []*client.Client // as many; none unless they are measured
	installed  *bench.Installed
}

// dial connects to the first address.
func (b *benchRun) dial() error {
	first, err := b.env.Dial()
	if err != nil {
		return err
	}
	for range b.options.connections {
		conn, err := failover.Dial(first.Addrs[0], first.Options...)
		if err != nil {
			return err
		}
		b.conns = append(b.conns, conn)
		if !slices.Contains(b.options.ops, string(bench.Merged)) {
			continue
		}
		merging, err := client.Dial(client.Config{
			Addrs: first.Addrs[:1], Timeout: b.env.Timeout, Merge: client.MergeAlways, DialOptions: first.Options,
		})
		if err != nil {
			return err
		}
		b.merging = append(b.merging, merging)
	}
	return nil
}

func (b *benchRun) close() {
	for _, conn := range b.conns {
		conn.Close()
	}
	for _, c := range b.merging {
		_ = c.Close()
	}
}

// install writes the workload's schema and the population.
func (b *benchRun) install(ctx context.Context) error {
	before := b.spawned.resident()
	installed, err := b.population.Install(ctx, b.conns[0], b.env.Tenant)
	if err != nil {
		return b.remote(err)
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

func (b *benchRun) measure(ctx context.Context) (*bench.Report, error) {
	o := b.options
	order := o.order
	if order == 0 {
		order = uint64(time.Now().UnixNano())
	}
	report := &bench.Report{
		Time: time.Now().UTC(), Commit: bench.Commit(), Machine: bench.ThisMachine(), Server: b.server,
		Population: b.population.Plan(), Order: order, Skew: o.skew(),
		Connections: o.connections, Rate: o.rate, Batch: o.batch, InFlight: o.inFlight, Mix: b.mix.String(), Installed: b.installed,
	}
	if o.loadOnly {
		return report, nil
	}
	load := bench.Load{
		Conns: b.conns, Merging: b.merging, Mix: b.mix, Duration: o.duration, Rate: o.rate, Batch: o.batch, InFlight: o.inFlight,
		Questions: b.population.Questions(order, o.skew()), Tenant: b.env.Tenant, Verify: o.verify,
	}
	for _, load.Callers = range o.callers {
		series, err := bench.Measure(ctx, load, o.operations(), o.rounds)
		if err != nil {
			return nil, b.remote(err)
		}
		report.Series = append(report.Series, series...)
	}
	return report, nil
}

// remote lets a failed call be explained as that of any other command.
func (b *benchRun) remote(err error) error {
	if st := failover.Status(err); st != nil {
		return &cli.RemoteError{Addr: b.conns[0].Target()[len("passthrough:///"):], Status: st}
	}
	return err
}
