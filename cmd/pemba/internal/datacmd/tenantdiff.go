package datacmd

import (
	"bufio"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// The kinds of difference, as "pemba tenant diff" prints them.
const (
	deletedTuple = "deleted"
	changedTuple = "changed"
	addedTuple   = "added"
)

// checkDifferenceKind checks the value of --only.
func checkDifferenceKind(kind string) error {
	if !slices.Contains([]string{"", deletedTuple, changedTuple, addedTuple}, kind) {
		return fmt.Errorf("--only %q: expected %s, %s or %s", kind, deletedTuple, changedTuple, addedTuple)
	}
	return nil
}

func newTenantDiffCommand(env *cli.Env) *cobra.Command {
	d := &tenantDiff{env: env}
	cmd := env.ClusterCommand(&cobra.Command{
		Use:   "diff OLD NEW",
		Short: "Print the tuples that differ between two tenants, for example after a restore",
		Long: `Print the tuples that differ between an older tenant, such as a restored one, and a newer
one. Both are read at the same revision. Each line is a difference:

  deleted  TUPLE            only OLD has it
  changed  TUPLE to TUPLE   NEW has it with another caveat or expiry
  added    TUPLE            only NEW has it

With --only, the command prints just the tuples, as input for "pemba tuple write" and "pemba
tuple delete": deleted tuples, changed tuples as they were in OLD, or added tuples. Read them
first: they include what was deleted or added on purpose, and lack bans that were written after
the backup and deleted since. To revert a wrong change, prefer "pemba tuple undo".`,
		Example: `  pemba tenant diff shop-old shop
  pemba tenant diff shop-old shop --only deleted | pemba tuple write - --tenant shop
  pemba tenant diff shop-old shop --only added | pemba tuple delete - --tenant shop`,
		Args: cli.ExactArgs(2),
	}, d.run)
	cmd.Flags().StringVar(&d.only, "only", "", "print only the tuples of one `KIND` of difference: deleted, changed or added")
	return cmd
}

// tenantDiff prints what differs between two tenants.
type tenantDiff struct {
	env  *cli.Env
	only string

	out    *bufio.Writer
	begun  bool
	cursor string
}

func (d *tenantDiff) run(ctx context.Context, s *cli.Servers, args []string) error {
	if err := checkDifferenceKind(d.only); err != nil {
		return err
	}
	d.out = bufio.NewWriter(d.env.Out)
	f := &cli.Stream[pb.TenantServiceClient, pb.DiffTenantsRequest, pb.DiffTenantsResponse]{
		Client: pb.NewTenantServiceClient, Method: pb.TenantServiceClient.DiffTenants, Handle: d.handle,
		NextRequest: func() *pb.DiffTenantsRequest {
			if d.begun && d.cursor == "" {
				return nil
			}
			return &pb.DiffTenantsRequest{Tenant: args[0], NewTenant: args[1], Cursor: d.cursor}
		},
	}
	return f.Run(ctx, s)
}

func (d *tenantDiff) handle(reply *pb.DiffTenantsResponse) error {
	d.begun, d.cursor = true, reply.GetCursor()
	var only []*pb.Tuple
	for _, x := range reply.GetDifferences() {
		kind, shown := changedTuple, x.GetOld()
		switch {
		case x.GetNew() == nil:
			kind = deletedTuple
		case x.GetOld() == nil:
			kind, shown = addedTuple, x.GetNew()
		}
		if d.only == kind {
			only = append(only, shown)
		}
		if d.only != "" {
			continue
		}
		if err := d.print(kind, shown, x.GetNew()); err != nil {
			return err
		}
	}
	return printTuples(d.env.IO, d.out, only)
}

// print prints a difference. after is the new state of a changed tuple.
func (d *tenantDiff) print(kind string, shown, after *pb.Tuple) error {
	text, line := cli.TupleFrom(shown).String(), differenceJSON{Change: kind, TupleJSON: cli.TupleToJSON(cli.TupleFrom(shown))}
	if kind == changedTuple {
		t := cli.TupleFrom(after)
		changed := cli.TupleToJSON(t)
		text, line.New = text+" to "+t.String(), &changed
	}
	if d.env.JSON {
		return cli.PrintJSON(d.out, line)
	}
	_, err := fmt.Fprintf(d.out, "%-7s  %s\n", kind, text)
	return err
}

// differenceJSON is a difference as printed with --json.
type differenceJSON struct {
	Change string `json:"change"`
	cli.TupleJSON
	New *cli.TupleJSON `json:"new,omitempty"` // of a changed tuple
}
