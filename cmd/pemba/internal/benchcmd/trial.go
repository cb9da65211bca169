package benchcmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/trial"
	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/internal/system"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// One in every checksPerDrawnList generated queries is a list query. The others are checks.
const checksPerDrawnList = 25

// A trialRun holds the state of one invocation of "pemba trial".
type trialRun struct {
	env     *cli.Env
	options *trialOptions
	api     trial.API
	servers [2]trial.Server

	// native connects to pemba's native API, which the trial uses to explain differences.
	native *cli.Servers

	// addr is the address of the pemba node under test, and conn is the connection to it.
	addr string
	conn *grpc.ClientConn

	// closers holds the functions that close the connections.
	closers []func()

	report trialReport
}

// runTrial implements "pemba trial".
func runTrial(ctx context.Context, env *cli.Env, o *trialOptions) error {
	t := &trialRun{env: env, options: o, api: trial.SpiceDBAPI}
	if strings.Contains(o.peerAddr, "://") {
		t.api = trial.OpenFGAAPI
	}
	defer func() {
		for _, closeConnection := range t.closers {
			closeConnection()
		}
	}()
	if err := t.connect(); err != nil {
		return err
	}
	queries, err := t.queries(ctx)
	if err != nil {
		return err
	}
	queries, err = t.probe(ctx, queries)
	if err != nil {
		return err
	}
	t.run(ctx, queries)
	return cli.AfterSignal(cmp.Or(t.report.print(env.IO, o), t.report.status()))
}

// connect creates clients for pemba and for the other server. The clients use the same API but separate
// credentials.
func (t *trialRun) connect() (err error) {
	o := t.options
	if t.native, err = t.env.Dial(); err != nil {
		return err
	}
	t.closers = append(t.closers, func() { t.native.Close() })
	t.addr = t.native.Addrs[0]
	if slices.ContainsFunc(t.native.Addrs, func(addr string) bool { return isSameServer(addr, o.peerAddr) }) {
		return fmt.Errorf("--source %s is also the address of pemba, so the trial would compare a server with itself; "+
			"start pemba on another port with --listen, and name that with --addr", o.peerAddr)
	}

	dial := func(s *cli.Servers) (*grpc.ClientConn, error) {
		conn, err := failover.Dial(s.Addrs[0], append(slices.Clone(s.Options), grpc.WithUserAgent(trial.UserAgent+" "+cli.UserAgent()))...)
		if err == nil {
			t.closers = append(t.closers, func() { conn.Close() })
		}
		return conn, err
	}
	conn, err := dial(t.native)
	if err != nil {
		return err
	}
	t.conn = conn

	if t.api == trial.OpenFGAAPI {
		return t.connectOpenFGA()
	}

	peer, err := o.peer.Dial(t.env, o.peerAddr)
	if err != nil {
		return err
	}
	defer peer.Close()
	peerConn, err := dial(peer)
	t.servers = [2]trial.Server{trial.Peer: trial.SpiceDB{Conn: peerConn}, trial.Pemba: trial.SpiceDB{Conn: conn, Tenant: t.env.Tenant}}
	return err
}

// connectOpenFGA creates clients for the OpenFGA HTTP API of both servers. t.native must already be set.
func (t *trialRun) connectOpenFGA() error {
	o := t.options
	peer, err := o.peer.HTTPClient(t.env, o.peerAddr, o.callers)
	if err != nil {
		return err
	}
	url, own, err := t.native.HTTPClient(o.callers)
	if err != nil {
		return err
	}

	t.closers = append(t.closers, peer.CloseIdleConnections, own.CloseIdleConnections)
	t.servers = [2]trial.Server{trial.Peer: trial.OpenFGA{URL: o.peerAddr, HTTP: peer}, trial.Pemba: trial.OpenFGA{URL: url, HTTP: own}}
	return nil
}

// isSameServer reports whether two addresses name the same host and port. The first has the form HOST:PORT,
// and the second may also be a URL. It is easy to compare a server with itself by accident, because pemba and
// SpiceDB have the same default port.
func isSameServer(addr, against string) bool {
	if _, rest, isURL := strings.Cut(against, "://"); isURL {
		against, _, _ = strings.Cut(rest, "/")
	}
	host, port, _ := net.SplitHostPort(addr)
	otherHost, otherPort, _ := net.SplitHostPort(against)
	// Treat "localhost" as equal to any loopback address. Two different numeric loopback addresses may belong
	// to different servers.
	isAlias := slices.Contains([]string{host, otherHost}, "localhost") && system.IsLoopback(host) && system.IsLoopback(otherHost)
	return port == otherPort && (strings.EqualFold(host, otherHost) || isAlias)
}

// queries returns the queries that --queries or --permission specifies. If the other server is OpenFGA, the
// Tenant of each query is set to an OpenFGA store ID.
func (t *trialRun) queries(ctx context.Context) (queries []trial.Query, err error) {
	if t.options.queries != "" {
		queries, err = t.readQueries(ctx)
	} else if err = t.chooseStore(ctx); err == nil {
		queries, err = t.drawQueries(ctx)
	}
	for i := 0; i < len(queries) && err == nil; i++ {
		if queries[i].Tenant == "" || t.api == trial.SpiceDBAPI {
			err = t.chooseStore(ctx)
			queries[i].Tenant = t.env.Tenant
		}
	}
	return queries, err
}

// chooseStore picks the tenant for a trial against OpenFGA when --tenant is not set. It succeeds only if
// pemba has exactly one OpenFGA store.
func (t *trialRun) chooseStore(ctx context.Context) error {
	own, isOpenFGA := t.servers[trial.Pemba].(trial.OpenFGA)
	if !isOpenFGA || t.env.Tenant != "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, t.env.Timeout)
	defer cancel()
	switch stores, err := own.Stores(ctx); {
	case err != nil:
		return fmt.Errorf("list the stores of pemba at %s: %w; check --addr and the key, or name the store with --tenant", t.addr, err)
	case len(stores) == 0:
		return fmt.Errorf("pemba at %s has no stores; %s", t.addr, t.copyAdvice())
	case len(stores) > 1:
		return fmt.Errorf("pemba has several stores, such as %s and %s; choose one with --tenant", stores[0], stores[1])
	default:
		t.env.Tenant = stores[0]
		return nil
	}
}

func (t *trialRun) copyAdvice() string {
	return fmt.Sprintf(`run "pemba migrate %s %s --follow", and wait until it follows the source`, strings.ToLower(string(t.api)), t.options.peerAddr)
}

// readQueries reads the --queries file, and records the skipped lines in the report.
func (t *trialRun) readQueries(ctx context.Context) ([]trial.Query, error) {
	o := t.options
	in, err := t.env.Open(ctx, o.queries)
	if err != nil {
		return nil, err
	}
	defer in.Close()

	name := cli.InputName(o.queries)
	file, err := trial.Read(in, name, t.api)
	if err != nil {
		return nil, err
	}

	// A SpiceDB server maps to a single pemba tenant. A trial against OpenFGA covers all OpenFGA stores
	// unless --tenant is set.
	tenant := t.env.Tenant
	if t.api == trial.SpiceDBAPI {
		tenant = cmp.Or(tenant, "default")
	}
	file.Drop("queries about other stores or tenants than "+tenant+", which --tenant selects", func(q trial.Query) bool {
		return tenant != "" && q.Tenant != "" && q.Tenant != tenant
	})
	file.Drop("queries of kinds that --op leaves out", func(q trial.Query) bool { return !slices.Contains(o.ops, string(q.Op)) })

	for _, what := range slices.Sorted(maps.Keys(file.Skipped)) {
		t.skip(what, file.Skipped[what])
	}
	if len(file.Queries) == 0 {
		return nil, fmt.Errorf("%s has no queries to send", name)
	}
	return file.Queries, nil
}

// skip warns that n input items will not be sent, and records them in the report under the given description.
func (t *trialRun) skip(what string, n int) {
	t.report.Skipped = append(t.report.Skipped, skipped{What: what, Count: n})
	cli.Warnf(t.env.Err, "skipped %s: %s", what, numfmt.Thousands(n))
}

// drawQueries generates as many random queries as can be sent within --duration. It generates checks, and
// converts some of them to lists.
func (t *trialRun) drawQueries(ctx context.Context) (queries []trial.Query, err error) {
	o := t.options
	n := time.Duration(len(o.permissions))
	size := int(min(o.rate*o.duration.Seconds(), trial.MaxQueries)) / len(o.permissions)
	seed := cmp.Or(o.order, uint64(time.Now().UnixNano()))
	d := bench.Draw{Conn: t.conn, Tenant: t.env.Tenant, Allowed: o.allowed, Seed: seed, Checks: max(size, 1), Time: o.duration / n}
	lines, _, err := draw(ctx, t.env, t.addr, d, o.permissions)
	if err != nil {
		return nil, err
	}
	lists := slices.DeleteFunc(slices.Clone(o.ops), func(op string) bool { return op == string(bench.Check) })
	for i, l := range lines {
		q := trial.Query{Op: bench.Check, Object: l.Object, Permission: l.Permission, Subject: l.Subject}
		// Consecutive lines cycle through the permissions. Choose the operation once per cycle, so that every
		// permission gets the same mix of checks and lists.
		switch turn := i / len(o.permissions); {
		case len(lists) == len(o.ops):
			q = q.ListFor(bench.Op(lists[turn%len(lists)]))
		case len(lists) > 0 && turn%checksPerDrawnList == checksPerDrawnList-1:
			q = q.ListFor(bench.Op(lists[turn/checksPerDrawnList%len(lists)]))
		}
		queries = append(queries, q)
	}
	return queries, nil
}

// probe tests both servers before the trial starts, so that a wrong address or key produces a clear error
// right away. It sends pemba one query per tenant, and then sends the other server a single query. It returns
// the queries to run, leaving out any for OpenFGA stores that pemba lacks.
func (t *trialRun) probe(ctx context.Context, queries []trial.Query) ([]trial.Query, error) {
	isMissing := map[string]bool{}
	for _, q := range queries {
		if _, isKnown := isMissing[q.Tenant]; isKnown {
			continue
		}
		_, failure := trial.Send(ctx, t.servers[trial.Pemba], q, t.env.Timeout)
		isMissing[q.Tenant] = failure != nil && failure.Kind == trial.NotFound
		if failure != nil && (failure.Kind == trial.Broken || failure.Kind == trial.Unauthorized) {
			return nil, fmt.Errorf("ask pemba at %s: %w; check --addr, --key-file and --tls", t.addr, failure)
		}
	}

	example := queries[0].Tenant
	all := len(queries)
	queries = slices.DeleteFunc(queries, func(q trial.Query) bool { return isMissing[q.Tenant] })
	if len(queries) == 0 {
		return nil, fmt.Errorf("pemba at %s has no complete copy of %s; %s", t.addr, cmp.Or(example, "the data"), t.copyAdvice())
	} else if len(queries) < all {
		t.report.lacksStores = true
		t.skip("queries about stores that pemba has no copy of (migrate them, remove them from the log, or use --tenant)", all-len(queries))
	}

	_, failure := trial.Send(ctx, t.servers[trial.Peer], queries[0], t.env.Timeout)
	switch {
	case failure == nil || failure.Kind == trial.InvalidQuery || failure.Kind == trial.TimedOut:
		return queries, nil
	case failure.Kind == trial.Unauthorized:
		return nil, fmt.Errorf("ask %s at %s: %w; check --source-key-file, or --source-header for a gateway", t.api, t.options.peerAddr, failure)
	}
	return nil, fmt.Errorf("ask %s at %s: %w; --source takes the URL of OpenFGA's HTTP API, or HOST:PORT of SpiceDB's gRPC API, "+
		"which may need --source-tls", t.api, t.options.peerAddr, failure)
}

// run runs the trial until ctx or --duration ends, and completes the report.
func (t *trialRun) run(ctx context.Context, queries []trial.Query) {
	options := t.options
	stop, cancel := context.WithTimeout(ctx, options.duration)
	defer cancel()

	var progress *cli.Progress
	acknowledge := sync.OnceFunc(func() {
		progress.Erase()
		fmt.Fprintln(t.env.Err, "finishing the report, which may take a minute if answers differ; another Ctrl-C would lose it")
	})

	start := time.Now()
	result := trial.Run(stop, trial.Config{
		Servers:   t.servers,
		Rate:      options.rate,
		Callers:   options.callers,
		Timeout:   t.env.Timeout,
		MaxErrors: options.maxErrors,
		Explain:   t.explain,
		OnStep: func(step trial.Step, n int) {
			progress.Erase()
			t.announce(step, n, stop.Err() != nil)
			progress = t.env.NewProgress("queries")
		},
		OnProgress: func(sent int) {
			if ctx.Err() != nil {
				acknowledge()
			}
			progress.Show(int64(sent))
		},
	}, queries)
	progress.Erase()

	if options.queries == "" {
		// The queries were generated, so there is no need to report how many were left unsent.
		result.Unsent = 0
	}

	r := &t.report
	r.Report = result
	r.Time = start.UTC()
	r.Commit = bench.Commit()
	r.API = t.api
	r.PeerAddr = options.peerAddr
	r.PembaAddr = t.addr
	r.File = cli.InputName(options.queries)
	r.Rate = options.rate
	r.Callers = options.callers
	r.Summary = r.summary().String()
	r.NotComparable = r.notComparable()
}

// announce prints a description and a time estimate for the next step of the trial, which has n queries. If
// isStopped is true, the trial is ending, and the step may have time for only some of the queries.
func (t *trialRun) announce(step trial.Step, n int, isStopped bool) {
	o := t.options
	w := t.env.Err
	amount := numfmt.Thousands(n)
	if reach := o.rate * trial.GracePeriod.Seconds(); isStopped && step != trial.ConfirmingLists && float64(n) > reach {
		n = int(reach)
		amount = numfmt.Thousands(n) + " of " + amount
	}
	needed := time.Duration(float64(n) / o.rate * float64(time.Second)).Round(time.Second)
	switch step {
	case trial.Sending:
		fmt.Fprintf(w, "sending %s and pemba %s, at most %s per second (--rate); this takes about %s, and Ctrl-C ends it with a report\n",
			t.api, numfmt.Count(int64(n), "request"), numfmt.Thousands(o.rate), max(min(needed, o.duration), time.Second))
	case trial.CheckingEntries:
		fmt.Fprintf(w, "some lists differ, so the entries in which they do are checked: %s in about %s\n", amount, max(needed, time.Second))
	case trial.Confirming:
		fmt.Fprintf(w, "some checks differ, so they are asked %d more times: %s in about %s\n", trial.Tries, amount, trial.ConfirmTime+trial.Tries*needed)
	case trial.ConfirmingLists:
		fmt.Fprintf(w, "some of pemba's lists contradict a check, so they are retried: %s in about %s\n", amount, trial.ConfirmTime)
	}
}

// nativeSubject returns the subject of the check q for use with pemba's native API. Unlike OpenFGA's API, the
// native API does not accept a wildcard subject, so trial.Anybody replaces the wildcard.
func nativeSubject(q trial.Query) tuple.Subject {
	if q.Subject.IsWildcard() {
		q.Subject.ID = trial.Anybody
	}
	return q.Subject
}

// explain returns pemba's explanation of its decision on the check q. If the request fails, it returns a
// description of the error instead.
func (t *trialRun) explain(ctx context.Context, q trial.Query) string {
	reply, err := pb.NewPermissionServiceClient(t.native).Explain(ctx, &pb.ExplainRequest{
		OpenfgaModelId: q.Model,
		Check: &pb.CheckRequest{
			Tenant:           q.Tenant,
			Object:           tuplepb.Object(q.Object),
			Permission:       q.Permission,
			Subject:          tuplepb.Subject(nativeSubject(q)),
			ContextJson:      q.Context,
			ContextualTuples: tuplepb.Tuples(q.Contextual),
			Consistency:      cli.Latest(),
		},
	})
	if err != nil {
		return "pemba has given no explanation: " + cli.FormatError(err)
	}
	return strings.TrimRight(reply.GetSummary().GetText(), "\n")
}
