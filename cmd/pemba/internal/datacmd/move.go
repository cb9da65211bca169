package datacmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

const moveHelp = `--from-spicedb copies the schema and the tuples of a running SpiceDB at one revision, instead
of a file. The tenant must be new or have no schema, and answers nothing until the copy is
complete. --follow then applies the source's changes until you interrupt the command once.
At the end it compares both sides; if they differ, the exit status is 1.

--from-openfga does the same for all stores of a running OpenFGA, or for one (--store). Each
becomes a tenant named by its ID, with its models, assertions and tuples. --follow also copies
new models.`

// moveOptions are the flags with which "pemba import" copies from another server.
type moveOptions struct {
	spicedb string // HOST:PORT
	openfga string // URL
	store   string // "" = all
	follow  bool
	cli.SourceFlags
}

// add adds the flags to an import command, which then runs a move if they name a source.
func (o *moveOptions) add(env *cli.Env, cmd *cobra.Command) {
	cmd.Flags().StringVar(&o.spicedb, "from-spicedb", "", "copy from the SpiceDB at `HOST:PORT` (gRPC) instead of a file")
	cmd.Flags().StringVar(&o.openfga, "from-openfga", "", "copy the stores of the OpenFGA at this `URL` (HTTP) instead of a file")
	cmd.Flags().StringVar(&o.store, "store", "", "with --from-openfga: copy only the store with this `ID`")
	cmd.Flags().BoolVar(&o.follow, "follow", false, "after the copy, apply the changes of the source until interrupted")
	o.Add(cmd)
	fileArgs, importFile := cmd.Args, cmd.RunE
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		switch {
		case !o.isSet():
			return cmp.Or(cli.RefuseFlags(cmd, "with a file", append([]string{"follow"}, cli.SourceFlagNames...)...), fileArgs(cmd, args))
		case len(args) > 0:
			return cli.UsageError(cmd, "import either a file or from a server")
		case o.openfga != "":
			return cli.RefuseFlags(cmd, "with --from-openfga", "id", "resume", "batch", "from-spicedb", "from-tls", "tenant")
		}
		return cli.RefuseFlags(cmd, "with a server as the source", "id", "resume", "batch")
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !o.isSet() {
			return importFile(cmd, args)
		}
		return env.WithServers(func(ctx context.Context, s *cli.Servers, _ []string) error { return o.run(ctx, env, s) })(cmd, args)
	}
}

func (o *moveOptions) isSet() bool { return o.spicedb != "" || o.openfga != "" }

func (o *moveOptions) run(ctx context.Context, env *cli.Env, s *cli.Servers) error {
	if o.openfga != "" {
		return moveStores(ctx, env, o)
	}
	source, err := dialSpiceDB(env, o)
	if err != nil {
		return err
	}
	defer source.close()
	m := &move{env: env, servers: s, source: source, announce: func(phase string) { fmt.Fprintln(env.Err, phase) }}
	m.write = m.writeInOrder
	return m.run(ctx, o.follow)
}

// A moveSource is a server that a tenant is copied from. watch runs concurrently with the rest.
type moveSource interface {
	// snapshot returns the source's current state.
	snapshot(ctx context.Context) (*moveSnapshot, error)
	// watch visits the changes after a snapshot's position in their order, until ctx ends or it
	// cannot continue. It survives lost connections, after which it may repeat the last changes.
	watch(ctx context.Context, from *moveSnapshot, visit func([]update) error) error
}

// A moveSnapshot is the state of a source at one moment.
type moveSnapshot struct {
	begin    *pb.BeginRestoreRequest // without Tenant; Source is the same for all snapshots of a source
	position string
	tuples   func(visit func(tuple.Tuple) error) error
	// copyModels copies the models of a store, and describes those that it omits. nil = it is no store.
	copyModels func(ctx context.Context, restoring bool) (omitted []string, err error)
}

// A move copies a source into the tenant of env.
type move struct {
	env     *cli.Env
	servers *cli.Servers
	source  moveSource
	write   func(context.Context, []update) error // applies changes and sets token
	// announce tells the user of a new phase. Moves that run together share it.
	announce func(phase string)

	token   string // of the last write
	changes uint64 // applied after the copy
}

func (m *move) tenant() string { return cmp.Or(m.env.Tenant, "default") }

// run copies the source, follows it until ctx ends if follow is set, and compares both sides.
func (m *move) run(ctx context.Context, follow bool) error {
	from, err := m.source.snapshot(ctx)
	if err != nil {
		return err
	}
	if err := m.begin(ctx, from.begin); err != nil {
		return err
	}
	if err := m.copy(ctx, from); err != nil {
		return &cli.HintError{Err: err, OnSignal: true, Hint: "repeat the command to start again, or give up with: " + m.deleteCommand()}
	}
	if follow {
		return m.follow(ctx, from)
	}
	c, err := m.compare(ctx, from)
	if err != nil {
		return &cli.HintError{Err: err, OnSignal: true, Hint: "the copy is complete, but was not compared with the source"}
	}
	return m.report(c)
}

func (m *move) deleteCommand() string {
	return fmt.Sprintf("pemba tenant delete %s --yes", cli.ShellWord(m.tenant()))
}

// begin starts the restore of the tenant. It first deletes a tenant without a schema, which cannot have
// tuples, and what an interrupted copy of the same source has left.
func (m *move) begin(ctx context.Context, request *pb.BeginRestoreRequest) error {
	request.Tenant = m.tenant()
	begin := func() error {
		_, err := cli.Call(ctx, m.servers.Retrying, pb.NewTenantServiceClient, pb.TenantServiceClient.BeginRestore, request)
		return err
	}
	_, err := cli.Call(ctx, m.servers.Retrying, pb.NewSchemaServiceClient, pb.SchemaServiceClient.ReadSchema,
		&pb.ReadSchemaRequest{Tenant: m.tenant(), Consistency: cli.Latest()})
	switch reason := failover.Reason(err); {
	case err == nil:
		return fmt.Errorf("tenant %q is not empty; choose a new one with --tenant, or delete it with: %s", m.tenant(), m.deleteCommand())
	case reason == apierr.UnknownTenant:
		return begin()
	case reason != apierr.NoSchema && reason != apierr.TenantRestoring:
		return err
	}
	// This refuses an invalid schema and the restore of other data before anything is deleted.
	if err := begin(); err != nil && cli.CodeOf(err) != codes.AlreadyExists {
		return err
	}
	if _, err := cli.Call(ctx, m.servers.Once, pb.NewTenantServiceClient, pb.TenantServiceClient.DeleteTenant, &pb.DeleteTenantRequest{Name: m.tenant()}); err != nil {
		return err
	}
	return begin()
}

// copy imports the tuples and opens the tenant.
func (m *move) copy(ctx context.Context, from *moveSnapshot) error {
	t := &importer{
		env: m.env, servers: m.servers, options: &importOptions{id: rand.Text(), batch: defaultBatch, restoring: true}, progress: m.env.NewProgress("tuples"),
		input: func(visit func(update) error) error {
			return from.tuples(func(t tuple.Tuple) error { return visit(updateOf(t, pb.Update_OPERATION_TOUCH)) })
		},
	}
	var err error
	what := "the schema"
	if from.copyModels != nil {
		what = "the models"
		_, err = from.copyModels(ctx, true)
	}
	if err == nil && from.begin.GetSchema() != "" { // a store may have no model yet
		err = t.run(ctx)
	}
	t.progress.Done(int64(t.durable))
	if err != nil {
		return err
	}
	reply, err := cli.Call(ctx, m.servers.Retrying, pb.NewTenantServiceClient, pb.TenantServiceClient.FinishRestore,
		&pb.FinishRestoreRequest{Tenant: m.tenant(), Source: from.begin.GetSource(), Tuples: t.durable})
	if err != nil {
		return err
	}
	m.token = reply.GetToken()
	fmt.Fprintf(m.env.Err, "copied %s and %s to tenant %s\n", what, cli.TuplesText(int(t.durable)), m.tenant())
	return nil
}

func updateOf(t tuple.Tuple, op pb.Update_Operation) update {
	return update{cli.Input{Text: t.String()}, op}
}

// report prints the result of a move.
func (m *move) report(c *comparison) (err error) {
	switch {
	case m.env.JSON:
		err = cli.PrintJSON(m.env.Out, map[string]any{
			"tenant": m.tenant(), "tuples": c.tuples, "changes": m.changes, "differences": c.differences, "token": m.token,
		})
	case c.differences == 0:
		fmt.Fprintf(m.env.Err, "tenant %s equals the source: %s\n", m.tenant(), cli.TuplesText(c.tuples))
		_, err = fmt.Fprintln(m.env.Out, m.token)
	}
	if err != nil || c.differences == 0 {
		return err
	}
	fmt.Fprintf(m.env.Err, "tenant %s differs from the source; differences: %d\n", m.tenant(), c.differences)
	for _, example := range c.examples {
		fmt.Fprintln(m.env.Err, "  "+example)
	}
	fmt.Fprintf(m.env.Err, "if clients were still writing to either side, stop them earlier next time; to start again: %s\n", m.deleteCommand())
	return cli.ExitStatus(cli.ExitNo)
}
