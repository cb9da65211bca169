package benchcmd

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

// drawnTrialDuration is the default --duration when the queries are generated with --permission. With
// --queries, the default is to run to the end of the file.
const drawnTrialDuration = time.Minute

var trialOps = []bench.Op{bench.Check, bench.ListObjects, bench.ListSubjects}

// trialOptions holds the flags of "pemba trial". The help texts in addFlags describe them.
type trialOptions struct {
	// peerAddr is the address of the other server, and peer holds the flags for connecting to it.
	peerAddr string
	peer     cli.SourceFlags

	queries     string
	permissions []string
	allowed     float64
	order       uint64
	ops         []string

	rate      float64
	callers   int
	duration  time.Duration
	maxErrors float64

	out, html string
}

// NewTrialCommand returns the command "pemba trial".
func NewTrialCommand(env *cli.Env) *cobra.Command {
	options := &trialOptions{}
	cmd := env.AddTenantFlags(&cobra.Command{
		Use:   "trial",
		Short: "Compare pemba's answers and latency with your OpenFGA or SpiceDB",
		Long: `Send the same checks and lists to a running OpenFGA or SpiceDB, and to the copy that
"pemba migrate --follow" maintains. The report shows how many answers matched, the
latency of both servers, and each difference with pemba's explanation.

--queries takes the other server's request log, a decision log, or lines in the
format of "pemba check -". Without a log, --permission generates queries from the
tuples.

These count as differences if they persist for ten seconds:

  - The servers decide a check differently.
  - The other server rejects a check, for example for its depth, and pemba allows it.
  - pemba's list contradicts a check on which both servers agree, for example
    because pemba has a lower limit on results.

The trial is read-only. --rate and --callers limit the load on the other server, and
the trial stops if more than --max-error-ratio of the last 100 requests fail. --duration or
Ctrl-C ends it early, with a report.

The exit code is 1 if there are differences. It is 4 if answers are unverified, if
nothing could be compared, if pemba is missing a store, or if it failed a query that
the other server answered.`,
		Example: `  pemba trial --queries openfga.log --source http://openfga:8080 --html trial.html
  pemba trial --permission document#view --source spicedb:50051 --source-tls --source-key-file spicedb.key`,
		Args: cli.ExactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !cmd.Flags().Changed("duration") {
				options.duration = drawnTrialDuration
				if options.queries != "" {
					options.duration = math.MaxInt64
				}
			}

			if err := options.validate(cmd); err != nil {
				return err
			}
			return runTrial(cmd.Context(), env, options)
		},
	})

	options.addFlags(cmd)
	return cmd
}

func (o *trialOptions) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&o.peerAddr, "source", "", "`URL` of OpenFGA's HTTP API, or HOST:PORT of SpiceDB's gRPC API")
	o.peer.Add(cmd)
	o.peer.AddTLS(cmd)
	f.StringVar(&o.queries, "queries", "", "send the queries in this `FILE`; - is standard input")
	f.StringSliceVar(&o.permissions, "permission", nil, "generate queries for this `PERMISSION`, written TYPE#NAME, from the stored tuples")
	f.Float64Var(&o.allowed, "allowed-ratio", defaultAllowedRatio, "with --permission: fraction of checks that are allowed")
	f.Uint64Var(&o.order, "query-seed", 0, "with --permission: seed for the queries; 0 = a random seed")
	f.StringSliceVar(&o.ops, "op", strings.Split(joinOps(trialOps), ", "), "`operations` to compare")
	// The other server usually serves production traffic, so the default load is low.
	f.Float64Var(&o.rate, "rate", 20, "maximum requests per second to the other server")
	f.IntVar(&o.callers, "callers", 4, "maximum concurrent requests to each server")
	f.DurationVar(&o.duration, "duration", 0, "stop sending queries after this time (default: at the end of --queries, or 1m with --permission)")
	f.Float64Var(&o.maxErrors, "max-error-ratio", 0.2, "`share` of a server's last 100 requests that may fail before the trial stops")
	f.StringVar(&o.html, "html", "", "also write the report as a web page to this `FILE`")
	f.StringVar(&o.out, "out", "", "also write the report as JSON to this `FILE`")
}

// validate checks the flags. Floating-point ranges are tested as !(min <= x && x <= max), which also rejects
// NaN.
func (o *trialOptions) validate(cmd *cobra.Command) error {
	switch i := slices.IndexFunc(o.ops, func(op string) bool { return !slices.Contains(trialOps, bench.Op(op)) }); {
	case o.peerAddr == "":
		return cli.UsageError(cmd, "a trial needs --source, with the URL of OpenFGA's HTTP API or HOST:PORT of SpiceDB's gRPC API")
	case o.queries == "" && len(o.permissions) == 0:
		return cli.UsageError(cmd, "a trial needs --queries FILE, such as the other server's request log, or --permission TYPE#NAME")
	case i >= 0:
		return fmt.Errorf("--op %q: expected some of %s", o.ops[i], joinOps(trialOps))
	case len(o.ops) == 0:
		return errors.New("--op needs at least one value")
	case !(o.rate >= 1 && o.rate <= bench.MaxRate):
		return fmt.Errorf("--rate %g: expected at least 1 request per second, for example 100", o.rate)
	case o.callers < 1:
		return fmt.Errorf("--callers %d: it must be at least 1", o.callers)
	case o.duration <= 0:
		return fmt.Errorf("--duration %s: it must be positive, for example 5m", o.duration)
	case !(o.maxErrors >= 0 && o.maxErrors < 1):
		return fmt.Errorf("--max-error-ratio %g: expected a share below 1, for example 0.2", o.maxErrors)
	case !(o.allowed >= 0 && o.allowed <= 1):
		return fmt.Errorf("--allowed-ratio %g: expected a share between 0 and 1", o.allowed)
	case o.queries != "":
		if err := cli.RejectFlags(cmd, "with --queries", "permission", "allowed-ratio", "query-seed"); err != nil {
			return err
		}
	}
	return cmp.Or(checkPermissions(o.permissions), checkReportDirs(o.out, o.html))
}
