package datacmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/migrate"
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
one. The command exports both, and keeps the differences in memory. Each line is a difference:

  deleted  TUPLE            only OLD has it
  changed  TUPLE to TUPLE   NEW has it with a different caveat or expiry
  added    TUPLE            only NEW has it

With --only, the command prints just the tuples, as input for "pemba tuple write" and "pemba
tuple delete": deleted tuples, changed tuples as they were in OLD, or added tuples. Review them
first: they include what was deleted or added on purpose, and lack bans that were written after
the backup and deleted since. To revert a mistake, prefer "pemba tuple undo". In an OpenFGA
store, "pemba tuple write" may need --allow-older-models.`,
		Example: `  pemba tenant diff shop-old shop
  pemba tenant diff shop-old shop --only deleted | pemba tuple write - --tenant shop
  pemba tenant diff shop-old shop --only added | pemba tuple delete - --tenant shop`,
		Args: cli.ExactArgs(2),
	}, d.run)
	cmd.Flags().StringVar(&d.onlyKind, "only", "", "print only the tuples of one `KIND` of difference: deleted, changed or added")
	return cmd
}

// tenantDiff implements "pemba tenant diff" and holds its flag.
type tenantDiff struct {
	env      *cli.Env
	onlyKind string
}

func (d *tenantDiff) run(ctx context.Context, s *cli.Servers, args []string) error {
	if _, err := parseChangeKind(d.onlyKind); err != nil {
		return err
	}
	differences, err := migrate.DiffTenants(ctx, s.Client, args[0], args[1])
	if err != nil {
		return s.WrapError(err)
	}
	out := cli.NewBuffer(d.env.Data())
	for _, difference := range differences {
		if err := d.print(out, difference); err != nil {
			return err
		}
	}
	return out.Flush()
}

// print prints one difference. With --only, it prints just the tuple, and only for the selected kind of
// difference.
func (d *tenantDiff) print(out *cli.Buffer, difference migrate.Difference) error {
	kind := changedTuple
	style := cli.Caution
	shown := difference.Old
	switch {
	case difference.New == nil:
		kind = deletedTuple
		style = cli.Bad
	case difference.Old == nil:
		kind = addedTuple
		style = cli.Good
		shown = difference.New
	}

	if d.onlyKind == kind {
		return printTuple(d.env.IO, out.Writer, *shown)
	}
	if d.onlyKind != "" {
		return nil
	}

	text := shown.String()
	line := differenceJSON{Change: kind, TupleJSON: cli.TupleToJSON(*shown)}
	if kind == changedTuple {
		text += " to " + difference.New.String()
		line.New = new(cli.TupleToJSON(*difference.New))
	}

	if d.env.JSON {
		return cli.PrintJSON(out, line)
	}
	return cli.Println(out, style.Textf("%-7s", kind), "  ", text)
}

// differenceJSON is a difference as printed with --json.
type differenceJSON struct {
	Change string `json:"kind"`
	cli.TupleJSON

	// New is the state of a changed tuple in the newer tenant.
	New *cli.TupleJSON `json:"after,omitempty"`
}
