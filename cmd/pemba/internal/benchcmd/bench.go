package benchcmd

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/workload"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/system"
)

// benchOptions holds the flags of "pemba bench". The help texts in addFlags describe them.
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
	consistency string
	// bound holds the latency and error limits of a capacity search. If bound.P99 is 0, the run is not a
	// capacity search.
	bound bench.Bound

	// queries is the name of a file with checks.
	queries       string
	permissions   []string
	writeRelation string

	// connectionFlags holds the connection flags of the command line, quoted for a shell.
	connectionFlags []string

	plan     workload.Plan
	order    uint64
	dist     string
	zipf     float64
	load     bool
	loadOnly bool

	spawn      bool
	cacheSize  cli.ByteSize
	nodes      int
	killLeader bool
	out, html  string

	// baseline is the name of a file with an earlier report.
	baseline  string
	tolerance float64
}

// NewBenchCommand returns the command "pemba bench".
func NewBenchCommand(env *cli.Env) *cobra.Command {
	options := &benchOptions{cacheSize: 64 << 20}
	cmd := env.AddTenantFlags(&cobra.Command{
		Use:   "bench",
		Short: "Measure the throughput and latency of a server",
		Long: `Measure the throughput and latency of a server or cluster, with generated tuples or
with your own data. --callers is the number of concurrent callers, which are spread
over all of --addr. --op selects the operations:

  check           one check per call
  batch           --batch-size checks per call
  merged          checks through package client, which combines those of several callers
  stream          one stream per caller with --in-flight requests at a time
  list-objects    all objects of a type that a subject can access
  list-subjects   all subjects of a type that can access an object
  write           write separate tuples and delete them again
  mixed           a random operation each time, with the proportions in --mix
  echo, batch-echo, stream-echo   the same messages without a decision

Several operations are measured in turn, in rounds. Throughput is the median of the
rounds, and percentiles cover the requests of all rounds.
check, batch and stream are compared with their echo, which shows the cost of gRPC,
and merged with check, unless --compare=false. Other operations are compared with the
first. Ratios compare checks, results or tuples per second within one round.

The report begins with one sentence: throughput, latency, errors and the bottleneck.
--html adds charts. After Ctrl-C, SIGTERM or the loss of all servers, the report covers
what was measured and is marked as partial, and the exit code is not 0.

--baseline compares the run with an earlier complete run, including each operation of a
mix. The exit code is then 1 if a figure is worse by more than both the noise and
--tolerance. It is 4 (inconclusive) if the runs have different settings, such as --rate,
fewer than 3 rounds, long stalls, or so much noise that it could hide a large change.

With several addresses, all nodes must be up at the start. If one stops, its callers
retry on the others for up to --timeout, and return when it is back (streams return in
the next round). Failed attempts count as errors, and their time counts as latency.
Unlike pemba's clients, the callers do not hedge, so they wait about 15 seconds for a
node that freezes without closing its connections. Meanwhile the other callers send the
requests, so one frozen node may show only in the maximum latency. With --op merged,
callers keep trying a frozen node, which inflates the error count.

By default, each caller sends its next request after the previous response (closed
loop), so a stall delays few requests and barely changes the percentiles. With --rate,
requests start at fixed times, and latency is measured from these times. A stalled server
therefore counts as slow for every request that would have waited. The report says if the
rate was not reached.

--target-p99 finds the capacity: it raises the rate until the latency or the error rate exceeds
its threshold twice, and reports the highest rate that held twice. It says if the load
generator was the bottleneck.

--queries replays the checks in a decision log, or lines in the format of
"pemba check -", against an existing tenant. It ignores recorded tokens. If the log covers
several tenants, it sends only the lines for --tenant. Without a log, --permission
generates queries from a sample of all stored tuples. With a fixed --rate, it limits its
load by reading only the oldest tuples, and says how many if there are more. Both report
latency and reads for each permission. To compare pemba with your OpenFGA or SpiceDB, use
"pemba trial".

Your tenant is never written unless --write-relation names a relation for the write
operation. The relation must accept a plain subject, such as user, and no sync may manage
it. The key needs the read and write scopes. The tuples have object and subject IDs of
their own, so nobody's access changes. They are deleted at the end, also after Ctrl-C. If
that fails, the exit code is 2, and the error shows a command that deletes them. Watches
and the audit trail see these writes, and they may invalidate fewer cached results than
real ones.

Otherwise --workload selects the kind of generated data:

  iam      the cloud example: roles inherited over four levels, nested groups
  docs     shared documents in nested folders, nested groups, banned users
  social   profiles with followers, a few of them with very many, and posts
  nested   documents shared with groups, --depth levels deep, with --members users
  fanout   a permission below "&" that any of 100,000 children can grant; that many
           need --tuples 500000
  teams    people in up to 1,000 groups, with memberships that expire

A sample of the answers is compared with an independent reference implementation; a
wrong answer is an error. Generated data and test writes go to the tenant "bench", or to
--tenant, but never to $PEMBA_TENANT. --populate creates that tenant and fills it first.
A tenant with other data is rejected. --spawn starts a server in a temporary directory,
loads the data, and stops it at the end. With --nodes 3 it starts a cluster, and
--kill-leader shows the impact of a failover.`,
		Example: `  pemba bench --spawn --callers 1,64
  pemba bench --populate --op check,batch,stream --compare=false
  pemba bench --op mixed --mix check=95,list=4,write=1 --rate 5000 --duration 30s
  pemba bench --spawn --workload nested --depth 20 --tuples 1000000
  pemba bench --op check --distribution zipf --json
  pemba bench --spawn --compare=false --rounds 10 --baseline old.json --out new.json
  pemba bench --tenant shop --queries decisions.jsonl --target-p99 5ms --html report.html
  pemba bench --tenant shop --permission document#view --allowed-ratio 0.9
  pemba bench --tenant shop --queries decisions.jsonl --op mixed --write-relation document#viewer
  pemba bench --spawn --nodes 3 --kill-leader --consistency latest --rate 2000`,
		Args: cli.ExactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := options.rejectIgnored(cmd); err != nil {
				return err
			}

			options.setDefaults(cmd.Flags().Changed)
			options.connectionFlags = cli.GivenFlags(cmd, func(name string) bool { return slices.Contains(cli.ConnectionFlags, name) })
			if !options.usesExistingData() && !cmd.Flags().Changed("tenant") {
				// Ignore $PEMBA_TENANT. It names an application's tenant, which must not receive generated
				// data even if it is still empty.
				env.Tenant = ""
			}
			return runBench(cmd.Context(), env, options)
		},
	})

	options.addFlags(cmd)
	tenant := cmd.Flags().Lookup("tenant")
	tenant.Usage = strings.Replace(tenant.Usage, "the default tenant", benchTenant+" for generated data, otherwise the default tenant", 1)
	return cmd
}

// rejectIgnored returns an error if the user set a flag that has no effect in combination with the other
// flags.
func (o *benchOptions) rejectIgnored(cmd *cobra.Command) (err error) {
	if o.spawn {
		err = cli.RejectFlags(cmd, "with --spawn, which starts its own server", cli.ConnectionFlags...)
	}
	if o.loadOnly {
		err = cmp.Or(err, cli.RejectFlags(cmd, "with --populate-only",
			"op", "compare", "callers", "rate", "duration", "rounds", "batch-size", "in-flight", "mix", "query-seed", "distribution", "verify", "out",
			"html", "baseline", "target-p99", "kill-leader", "consistency"))
	}
	if !slices.Contains(o.ops, "mixed") {
		err = cmp.Or(err, cli.RejectFlags(cmd, "without --op mixed", "mix"))
	}
	if !o.spawn {
		err = cmp.Or(err, cli.RejectFlags(cmd, "without --spawn", "kill-leader"))
	}

	if o.usesExistingData() {
		err = cmp.Or(err, cli.RejectFlags(cmd, "with --queries or --permission, which ask about the data of an existing tenant",
			"spawn", "populate", "populate-only",
			"workload", "tuples", "seed", "organizations", "depth", "width", "members", "skew", "distribution", "zipf-exponent", "verify"))
	} else {
		err = cmp.Or(err, cli.RejectFlags(cmd, "without --queries or --permission", "write-relation"))
	}
	if o.queries != "" {
		err = cmp.Or(err, cli.RejectFlags(cmd, "with --queries", "permission", "allowed-ratio", "query-seed"))
	}

	if cmd.Flags().Changed("target-p99") {
		err = cmp.Or(err, cli.RejectFlags(cmd, "with --target-p99", "compare", "rounds", "kill-leader"))
		if o.baseline != "" {
			err = cmp.Or(err, fmt.Errorf("--baseline cannot compare capacity searches; remove --target-p99, or replace it with a fixed --rate"))
		}
		if o.bound.P99 <= 0 {
			err = cmp.Or(err, fmt.Errorf("--target-p99 %s: it must be positive, for example 5ms", o.bound.P99))
		}
	}
	if !cmd.Flags().Changed("target-p99") {
		err = cmp.Or(err, cli.RejectFlags(cmd, "without --target-p99", "max-error-ratio"))
	}

	if o.killLeader {
		err = cmp.Or(err, cli.RejectFlags(cmd, "with --kill-leader, which makes one run", "compare", "rounds", "baseline"))
	}
	return err
}

// usesExistingData reports whether the benchmark queries the user's own data instead of generated data.
func (o *benchOptions) usesExistingData() bool { return o.queries != "" || len(o.permissions) > 0 }

// setDefaults sets the defaults that depend on other flags.
func (o *benchOptions) setDefaults(changed func(flag string) bool) {
	if !changed("compare") && (o.rate > 0 || o.killLeader) {
		o.compare = false
	}
	if o.killLeader {
		o.rounds = 1
		if !changed("duration") {
			o.duration = 6 * time.Second
		}
	}
	// A capacity search needs long runs. An overloaded server still meets the latency target at first, until
	// its queue has had time to grow.
	if !changed("duration") {
		const (
			runPerBound = 20
			maxBound    = 3 * time.Second
		)
		o.duration = max(o.duration, runPerBound*min(o.bound.P99, maxBound))
	}
	if o.usesExistingData() && o.writeRelation == "" && !changed("mix") {
		o.mix = "check=96,list=4"
	}
	if o.usesExistingData() && !changed("allowed-ratio") {
		o.plan.Allowed = defaultAllowedRatio
	}
}

func (o *benchOptions) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringSliceVar(&o.ops, "op", []string{"check"}, "`operations` to measure")
	f.BoolVar(&o.compare, "compare", true, "compare check, batch and stream with their echo, and merged with check (with --rate: off by default)")
	f.IntSliceVar(&o.callers, "callers", []int{64}, "numbers of concurrent callers; each number is measured separately")
	f.Float64Var(&o.rate, "rate", 0, "total requests per second across all callers, on a fixed schedule; 0 = closed loop")
	f.DurationVar(&o.duration, "duration", 2*time.Second, "duration of one run; with --target-p99, by default at least 20 times the latency target")
	f.IntVar(&o.rounds, "rounds", 5, "number of runs of each operation")
	f.IntVar(&o.batch, "batch-size", 0, "checks or tuples per request; 0 = 100 for batch, otherwise 1")
	f.IntVar(&o.inFlight, "in-flight", 64, "concurrent requests per stream")
	f.StringVar(&o.mix, "mix", bench.DefaultMix().String(), "proportion of each operation for mixed; list = both lists")
	f.IntVar(&o.connections, "connections", 0, "connections to each address; 0 = one for every two CPUs of this machine")
	f.StringVar(&o.consistency, "consistency", "any", "consistency `level` for checks and lists: any, at-least (with a token from the start) or latest")

	f.DurationVar(&o.bound.P99, "target-p99", 0, "find the highest rate at which 99% of requests finish within this time; --rate is the starting rate")
	f.Float64Var(&o.bound.MaxErrors, "max-error-ratio", 0.001, "with --target-p99: `share` of the requests that may fail or be rejected")

	f.StringVar(&o.queries, "queries", "", "send the queries in this `FILE`; - is standard input")
	f.StringSliceVar(&o.permissions, "permission", nil, "generate queries for this `PERMISSION`, written TYPE#NAME, from the stored tuples")
	f.StringVar(&o.writeRelation, "write-relation", "", "with --queries or --permission: write temporary tuples to this `RELATION`, written TYPE#NAME")

	addPlanFlags(f, &o.plan)
	f.Uint64Var(&o.order, "query-seed", 0, "seed for the query order; 0 = a random seed")
	f.StringVar(&o.dist, "distribution", "uniform", "how often queries repeat: `uniform` (never) or zipf")
	f.Float64Var(&o.zipf, "zipf-exponent", 1.1, "the exponent, greater than 1")
	cli.OnlyWith(cmd, cli.Setting{Flag: "distribution", Value: "zipf"}, "zipf-exponent")
	f.IntVar(&o.verify, "verify", 1000, "number of answers per operation to compare with the reference")

	f.BoolVar(&o.load, "populate", false, "first write the workload to a dedicated tenant")
	f.BoolVar(&o.loadOnly, "populate-only", false, "write the workload to a dedicated tenant without running the benchmark")

	f.BoolVar(&o.spawn, "spawn", false, "start a server and measure it")
	f.Var(&o.cacheSize, "cache-size", "size of the server's cache; 0 = no cache")
	f.IntVar(&o.nodes, "nodes", 1, "number of nodes, 1 to 7")
	cli.OnlyWith(cmd, cli.Setting{Flag: "spawn"}, "cache-size", "nodes")
	f.BoolVar(&o.killLeader, "kill-leader", false, "with --spawn --nodes 3: do a single run (6s by default) and kill the leader a third of the way through")

	f.StringVar(&o.html, "html", "", "also write the report as a web page with charts to this `FILE`")
	f.StringVar(&o.out, "out", "", "also write the report as JSON to this `FILE`")
	f.StringVar(&o.baseline, "baseline", "", "compare with the report in this `FILE`, from --out; the exit code is 1 if this run is worse")
	f.Float64Var(&o.tolerance, "tolerance", 0.05, "`share` by which throughput or latency may regress")
	cli.OnlyWith(cmd, cli.Setting{Flag: "baseline"}, "tolerance")
}

// connectionsPerAddress returns --connections or its default. One goroutine reads each connection, so a single
// connection cannot saturate a large server.
func (o *benchOptions) connectionsPerAddress() int {
	return cmp.Or(o.connections, max(runtime.GOMAXPROCS(0)/2, 1))
}

// validate checks the values of the flags. Floating-point ranges are tested as !(min <= x && x <= max), which
// also rejects NaN.
func (o *benchOptions) validate() error {
	for _, op := range o.ops {
		if !bench.Op(op).Valid() {
			return fmt.Errorf("--op %q: expected one of %s", op, joinOps(bench.Ops))
		}
	}
	for _, n := range append([]int{o.rounds, o.connectionsPerAddress(), o.inFlight}, o.callers...) {
		if n < 1 {
			return fmt.Errorf("--callers, --rounds, --connections and --in-flight must be at least 1, not %d", n)
		}
	}

	switch {
	case len(o.ops) == 0 || len(o.callers) == 0:
		return fmt.Errorf("--op and --callers need at least one value each")
	case o.duration <= 0:
		return fmt.Errorf("--duration %s: it must be positive, for example 2s", o.duration)
	case !(o.rate >= 0 && o.rate <= bench.MaxRate):
		return fmt.Errorf("--rate %g: expected requests per second, for example 5000", o.rate)
	case o.rate > 0 && o.rate*o.duration.Seconds() < 1:
		return fmt.Errorf("--rate %g: no request would start within --duration %s", o.rate, o.duration)
	case o.batch < 0 || o.batch > 1000:
		return fmt.Errorf("--batch-size %d: it must be between 1 and 1,000", o.batch)
	case o.dist != "uniform" && o.dist != "zipf":
		return fmt.Errorf("--distribution %q: expected uniform or zipf", o.dist)
	case !(o.zipf > 1 && o.zipf <= 10):
		return fmt.Errorf("--zipf-exponent %g: it must be greater than 1, for example 1.1", o.zipf)
	case o.verify < 0:
		return fmt.Errorf("--verify %d: it cannot be negative", o.verify)
	}
	return o.validateMode()
}

// validateMode validates the flags for clusters, capacity searches, existing data and report files.
func (o *benchOptions) validateMode() error {
	switch {
	case !slices.Contains([]string{"any", "at-least", "latest"}, o.consistency):
		return fmt.Errorf("--consistency %q: expected any, at-least or latest", o.consistency)
	case o.nodes < 1 || o.nodes > 7:
		return fmt.Errorf("--nodes %d: it must be between 1 and 7", o.nodes)
	case o.killLeader && o.nodes < 3:
		return fmt.Errorf("--kill-leader needs --nodes 3 or more, so that a majority remains")
	case (o.killLeader || o.bound.P99 > 0) && len(o.ops)+len(o.callers) > 2:
		return fmt.Errorf("--target-p99 and --kill-leader need a single value in --op and in --callers")
	case !(o.bound.MaxErrors >= 0 && o.bound.MaxErrors < 1):
		return fmt.Errorf("--max-error-ratio %g: expected a share below 1, for example 0.001", o.bound.MaxErrors)
	case !(o.tolerance >= 0 && o.tolerance <= 10):
		return fmt.Errorf("--tolerance %g: expected a share, for example 0.05 for 5 %%", o.tolerance)
	case o.usesExistingData() && !(o.plan.Allowed >= 0 && o.plan.Allowed <= 1):
		return fmt.Errorf("--allowed-ratio %g: expected a share between 0 and 1", o.plan.Allowed)
	}
	return cmp.Or(checkPermissions(o.permissions), checkReportDirs(o.out, o.html))
}

// checkPermissions validates the values of --permission.
func checkPermissions(permissions []string) error {
	for _, p := range permissions {
		if typ, name, _ := strings.Cut(p, "#"); typ == "" || name == "" {
			return fmt.Errorf("--permission %q: expected TYPE#PERMISSION, for example document#view", p)
		}
	}
	return nil
}

// checkReportDirs checks that the directories of the report files exist, so that a typo does not waste a whole run.
func checkReportDirs(files ...string) error {
	for _, file := range files {
		if _, err := os.Stat(filepath.Dir(file)); err != nil {
			return fmt.Errorf("write %s: %w", file, system.RootCause(err))
		}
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

// skew returns the exponent of the Zipf distribution of the queries, or 0 for a uniform distribution.
func (o *benchOptions) skew() float64 {
	if o.dist == "zipf" {
		return o.zipf
	}
	return 0
}

// operations returns the operations to measure, without duplicates. With --compare, it inserts a reference
// operation (see bench.Op.Against) before each one.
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
