package datacmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

func newTupleReadCommand(env *cli.Env) *cobra.Command {
	p := &cli.PageFlags{}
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
		return readTuples(ctx, env, s, args, p)
	})
	p.Add(cmd)
	return cmd
}

// readTuples prints what the filter in args selects, or everything.
func readTuples(ctx context.Context, env *cli.Env, s *cli.Servers, args []string, p *cli.PageFlags) error {
	consistency, err := p.Message()
	if err != nil {
		return err
	}
	paged := p.Limit > 0 || p.Cursor != ""
	if paged && (len(args) == 0 || args[0] == "-") {
		return errors.New("--limit and --cursor require exactly one FILTER; to print everything, use \"pemba tuple export\"")
	}
	out := bufio.NewWriter(env.Out)
	if len(args) == 0 {
		e := &export{env: env, consistency: consistency, out: out}
		return e.run(ctx, s)
	}
	filters, err := readFilters(ctx, env.IO, args)
	if err != nil {
		return err
	}
	for _, f := range filters {
		r := &read{env: env, filter: f, consistency: consistency, limit: p.Limit, cursor: p.Cursor}
		r.visit = func(tuples []*pb.Tuple) error { return printTuples(env.IO, out, tuples) }
		if err := r.run(ctx, s); err != nil {
			return err
		}
		consistency = cli.Exactly(r.token)
	}
	return nil
}

// readFilters are those that args name.
func readFilters(ctx context.Context, stdio *cli.IO, args []string) ([]tuple.Filter, error) {
	var filters []tuple.Filter
	for in, err := range inputItems(ctx, stdio, args) {
		if err != nil {
			return nil, err
		}
		f, err := tuple.ParseFilter(in.Text)
		if err != nil {
			return nil, in.WrapError(err)
		}
		filters = append(filters, f)
	}
	return slices.Clip(filters), nil
}

// read visits the tuples of one filter.
type read struct {
	env         *cli.Env
	filter      tuple.Filter
	consistency *pb.Consistency
	visit       func([]*pb.Tuple) error

	limit  uint32 // of what is left, 0 = none
	full   bool   // the limit is reached
	cursor string // behind the last tuple
	token  string // of the view, "" = nothing has come yet
}

func (r *read) run(ctx context.Context, s *cli.Servers) error {
	f := &cli.Stream[pb.TupleServiceClient, pb.ReadRequest, pb.ReadResponse]{
		Client: pb.NewTupleServiceClient, Method: pb.TupleServiceClient.Read,
		NextRequest: r.request, Handle: r.handle,
	}
	if err := f.Run(ctx, s); err != nil {
		return cli.WithCursor(err, r.token != "", r.cursor)
	}
	if r.cursor != "" {
		fmt.Fprintf(r.env.Err, "more: --cursor %s\n", r.cursor)
	}
	return nil
}

func (r *read) request() *pb.ReadRequest {
	if r.token != "" {
		if r.cursor == "" || r.full {
			return nil
		}
		r.consistency = nil // the cursor names the view
	}
	return &pb.ReadRequest{
		Tenant: r.env.Tenant, Filter: cli.FilterMessage(r.filter), Consistency: r.consistency, Limit: r.limit, Cursor: r.cursor,
	}
}

func (r *read) handle(reply *pb.ReadResponse) error {
	r.token, r.cursor = reply.GetToken(), reply.GetCursor()
	if r.limit > 0 {
		received := uint32(len(reply.GetTuples()))
		r.full = received >= r.limit
		r.limit -= min(received, r.limit)
	}
	return r.visit(reply.GetTuples())
}

// printTuples prints tuples as "tuple write -" and "import" read them.
func printTuples(stdio *cli.IO, out *bufio.Writer, messages []*pb.Tuple) error {
	for _, m := range messages {
		t := cli.TupleFrom(m)
		if !stdio.JSON {
			out.WriteString(t.String())
			out.WriteByte('\n')
		} else if err := cli.PrintJSON(out, cli.TupleToJSON(t)); err != nil {
			return err
		}
	}
	return out.Flush()
}
