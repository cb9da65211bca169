package datacmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

func newTupleReadCommand(env *cli.Env) *cobra.Command {
	flags := &cli.PageFlags{}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "read [FILTER]",
		Short: "Print tuples, one per line",
		Long: `Print the tuples that match a filter, one per line. Without a filter, print all tuples. A
filter is [type[:id]][#relation][@type[:id][#relation]]: "#viewer" matches all tuples with
that relation, "@user:eve" all with the subject user:eve.
"@type#..." matches subjects that are not usersets. "-" reads one filter per line from
standard input. All tuples are read at the same revision.

An ID may be a mail address: "group:eng@example.com". For any other ID with "@", write
relation and subject, too; "*" means any: "repo:git@example.com:api#*@*".`,
		Example: `  pemba tuple read 'doc#viewer'
  pemba tuple read 'doc:readme'
  pemba tuple read @user:eve
  pemba tuple read 'doc@group:eng#member' --limit 100`,
		Args: cli.MaxArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		return readTuples(ctx, env, s, args, flags)
	})
	flags.Add(cmd)
	return cmd
}

// readTuples prints the tuples that the filters in args select. Without a filter, it prints all tuples.
func readTuples(ctx context.Context, env *cli.Env, s *cli.Servers, args []string, flags *cli.PageFlags) error {
	consistency, err := flags.Message()
	if err != nil {
		return err
	}
	paged := flags.Limit > 0 || flags.Cursor != ""
	if paged && (len(args) == 0 || args[0] == "-") {
		return errors.New("--limit and --cursor require exactly one FILTER; to print everything, use \"pemba tuple export\"")
	}
	if len(args) == 0 {
		return readAllTuples(ctx, env, s, &flags.ConsistencyFlags)
	}
	out := bufio.NewWriter(env.Out)
	filters, err := readFilters(ctx, env.IO, args)
	if err != nil {
		return err
	}
	for _, f := range filters {
		r := &filterRead{env: env, filter: f, consistency: consistency, limit: flags.Limit, cursor: flags.Cursor}
		r.visit = func(tuples []tuple.Tuple) error { return printTuples(env.IO, out, tuples) }
		if err := r.run(ctx, s); err != nil {
			return err
		}
		// Read the following filters at the same revision.
		consistency = cli.Exactly(r.token)
	}
	return nil
}

func readAllTuples(ctx context.Context, env *cli.Env, s *cli.Servers, flags *cli.ConsistencyFlags) error {
	consistency, err := flags.Consistency()
	if err != nil {
		return err
	}
	c, err := env.NewClient(s, cli.FailFast)
	if err != nil {
		return err
	}
	defer c.Close()
	e := &exportPrinter{env: env, client: c, request: client.ExportRequest{Consistency: consistency}}
	return e.printTuples(ctx, env.Out)
}

// readFilters parses the filters in args, and those on standard input for "-".
func readFilters(ctx context.Context, stdio *cli.IO, args []string) ([]tuple.Filter, error) {
	var filters []tuple.Filter
	for in, err := range expandArgs(args, cli.Lines(ctx, stdio.In)) {
		if err != nil {
			return nil, err
		}
		f, err := tuple.ParseFilter(in.Text)
		if err != nil {
			return nil, in.WrapError(err)
		}
		filters = append(filters, f)
	}
	return filters, nil
}

// A filterRead visits the tuples that match one filter.
type filterRead struct {
	env         *cli.Env
	filter      tuple.Filter
	consistency *pb.Consistency
	visit       func([]tuple.Tuple) error

	// limit is the number of tuples that may still be read. If it is 0, there is no limit, unless
	// hasReachedLimit is set.
	limit           uint32
	hasReachedLimit bool

	// cursor is the position after the last tuple that was received.
	cursor string

	// token is the consistency token of the view. It is empty until the first message arrives.
	token string
}

// run reads the tuples and passes them to visit. If more tuples remain, it prints the cursor.
func (r *filterRead) run(ctx context.Context, s *cli.Servers) error {
	stream := &cli.Stream[pb.TupleServiceClient, pb.ReadRequest, pb.ReadResponse]{
		Client: pb.NewTupleServiceClient, Method: pb.TupleServiceClient.Read,
		NextRequest: r.request, Handle: r.handle,
	}
	if err := stream.Run(ctx, s); err != nil {
		return cli.WithCursor(err, r.token != "", r.cursor)
	}
	if r.cursor != "" {
		fmt.Fprintf(r.env.Err, "more: --cursor %s\n", r.cursor)
	}
	return nil
}

// request returns the request that starts or resumes the read, or nil if the read is complete.
func (r *filterRead) request() *pb.ReadRequest {
	if r.token != "" {
		if r.cursor == "" || r.hasReachedLimit {
			return nil
		}
		// The cursor selects the view.
		r.consistency = nil
	}
	return &pb.ReadRequest{
		Tenant: r.env.Tenant, Filter: cli.FilterMessage(r.filter), Consistency: r.consistency, Limit: r.limit, Cursor: r.cursor,
	}
}

// handle records the position after one message of the stream, and visits its tuples.
func (r *filterRead) handle(reply *pb.ReadResponse) error {
	r.token = reply.GetToken()
	r.cursor = reply.GetCursor()
	if r.limit > 0 {
		received := uint32(len(reply.GetTuples()))
		r.hasReachedLimit = received >= r.limit
		r.limit -= min(received, r.limit)
	}
	tuples := make([]tuple.Tuple, len(reply.GetTuples()))
	for i, m := range reply.GetTuples() {
		tuples[i] = cli.TupleFrom(m)
	}
	return r.visit(tuples)
}

// printTuples prints tuples in the form that "pemba tuple write -" and "pemba import" read, and
// flushes out.
func printTuples(stdio *cli.IO, out *bufio.Writer, tuples []tuple.Tuple) error {
	for _, t := range tuples {
		if !stdio.JSON {
			_, _ = out.WriteString(t.String())
			_ = out.WriteByte('\n')
		} else if err := cli.PrintJSON(out, cli.TupleToJSON(t)); err != nil {
			return err
		}
	}
	return out.Flush()
}
