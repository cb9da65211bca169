package datacmd

import (
	"bufio"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// The kinds of difference, as "pemba tenant diff" prints them.
const (
	deletedTuple = "deleted"
	changedTuple = "changed"
	addedTuple   = "added"
)

// parseChangeKind parses the value of --only. Without a value, it returns 0, which selects all kinds.
func parseChangeKind(text string) (bulk.ChangeKind, error) {
	kind, ok := map[string]bulk.ChangeKind{"": 0, deletedTuple: bulk.Deleted, changedTuple: bulk.Changed, addedTuple: bulk.Added}[text]
	if !ok {
		return 0, fmt.Errorf("--only %q: expected %s, %s or %s", text, deletedTuple, changedTuple, addedTuple)
	}
	return kind, nil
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
the backup and deleted since. To revert a wrong change, prefer "pemba tuple undo". In an
OpenFGA store, "pemba tuple write" may need --allow-older-models.`,
		Example: `  pemba tenant diff shop-old shop
  pemba tenant diff shop-old shop --only deleted | pemba tuple write - --tenant shop
  pemba tenant diff shop-old shop --only added | pemba tuple delete - --tenant shop`,
		Args: cli.ExactArgs(2),
	}, d.run)
	cmd.Flags().StringVar(&d.onlyKind, "only", "", "print only the tuples of one `KIND` of difference: deleted, changed or added")
	return cmd
}

// tenantDiff is "pemba tenant diff" with its flag and its position in the stream.
type tenantDiff struct {
	env      *cli.Env
	onlyKind string

	out      *bufio.Writer
	hasBegun bool
	cursor   string
}

func (d *tenantDiff) run(ctx context.Context, s *cli.Servers, args []string) error {
	if _, err := parseChangeKind(d.onlyKind); err != nil {
		return err
	}
	d.out = bufio.NewWriter(d.env.Data())
	stream := &client.Stream[pb.TenantServiceClient, pb.DiffTenantsRequest, pb.DiffTenantsResponse]{
		Stub: pb.NewTenantServiceClient, Method: pb.TenantServiceClient.DiffTenants, Handle: d.handle,
		NextRequest: func() *pb.DiffTenantsRequest {
			if d.hasBegun && d.cursor == "" {
				return nil
			}
			return &pb.DiffTenantsRequest{Tenant: args[0], NewTenant: args[1], Cursor: d.cursor}
		},
	}
	return cli.Receive(ctx, s, stream)
}

func (d *tenantDiff) handle(reply *pb.DiffTenantsResponse) error {
	d.hasBegun = true
	d.cursor = reply.GetCursor()
	var selected []tuple.Tuple
	for _, difference := range reply.GetDifferences() {
		kind, shown := changedTuple, difference.GetOld()
		switch {
		case difference.GetNew() == nil:
			kind = deletedTuple
		case difference.GetOld() == nil:
			kind, shown = addedTuple, difference.GetNew()
		}
		if d.onlyKind == kind {
			selected = append(selected, cli.TupleFrom(shown))
		}
		if d.onlyKind != "" {
			continue
		}
		if err := d.print(kind, cli.TupleFrom(shown), cli.TupleFrom(difference.GetNew())); err != nil {
			return err
		}
	}
	return printTuples(d.env.IO, d.out, selected)
}

// print prints a difference. after is only used for a changed tuple, and is its state in the newer tenant.
func (d *tenantDiff) print(kind string, shown, after tuple.Tuple) error {
	text := shown.String()
	line := differenceJSON{Change: kind, TupleJSON: cli.TupleToJSON(shown)}
	if kind == changedTuple {
		changed := cli.TupleToJSON(after)
		text += " to " + after.String()
		line.New = &changed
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

	// New is the state of a changed tuple in the newer tenant.
	New *cli.TupleJSON `json:"new,omitempty"`
}
