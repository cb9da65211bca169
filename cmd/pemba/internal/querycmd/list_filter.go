package querycmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// filterOptions holds the flags of "pemba list filter".
type filterOptions struct {
	checkOptions
	columns, within []string
	maxValues       uint32
}

func newListFilterCommand(env *cli.Env) *cobra.Command {
	o := &filterOptions{}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "filter TYPE PERMISSION SUBJECT",
		Short: "Print a row filter: the SQL condition for the rows that a subject may access",
		Long: `Print a row filter: a condition that selects the objects on which a subject has a
permission from a table in your own database. --column names the relations that the table
also has, each with its subject type, such as folder@folder, viewer@team#member or
private@user:*. A row whose columns equal its tuples matches if and only if a check allows it.

The SQL is meant for reading. It uses the names from --column, and treats a join table like
any other column. In an application, use a client library, which renders parameterized SQL.

If the filter would be too large, or the permission cannot be expressed with the columns,
the command prints a plain list of IDs, and explains why on standard error. Rows that
depend on missing context do not match, and the command names that context there, too.

With --json, it prints the API's response, which includes the consistency token.`,
		Example: `  pemba list filter doc view user:ann --column folder@folder
  pemba list filter doc view user:ann --column folder@folder,org@org --within org@org=acme`,
		Args: cli.ExactArgs(3),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		return listFilter(ctx, env, s, args, o)
	})

	o.contextFlags.add(cmd)
	o.ConsistencyFlags.Add(cmd)
	cmd.Flags().StringSliceVar(&o.columns, "column", nil, "a `RELATION@TYPE` that the table also has (repeatable)")
	cmd.Flags().StringArrayVar(&o.within, "within", nil, "only rows with this `COLUMN=ID`, whose relation must be single (repeatable for one column)")
	cmd.Flags().Uint32Var(&o.maxValues, "max-values", 0, "the maximum number of values in the filter (default 10000)")
	return cmd
}

func listFilter(ctx context.Context, env *cli.Env, s *cli.Servers, args []string, o *filterOptions) error {
	subject, err := tuple.ParseSubject(args[2])
	if err != nil {
		return err
	}
	consistency, contextual, err := o.messages()
	if err != nil {
		return err
	}
	within, err := parseWithin(o.within)
	if err != nil {
		return err
	}

	reply, err := pb.NewPermissionServiceClient(s).GetRowFilter(ctx, &pb.GetRowFilterRequest{
		Tenant:           env.Tenant,
		Type:             args[0],
		Permission:       args[1],
		Subject:          tuplepb.Subject(subject),
		Columns:          o.columns,
		Within:           within,
		MaxValues:        o.maxValues,
		ContextJson:      o.context,
		ContextualTuples: contextual,
		Consistency:      consistency,
	})
	switch {
	case err != nil:
		return err
	case env.JSON:
		return cli.PrintMessage(env.Out, reply)
	}

	lines, err := filterLines(reply.GetFilter())
	if err != nil {
		return err
	}
	for _, line := range lines {
		if err := cli.Println(env.Out, cli.Plain.Text(line)); err != nil {
			return err
		}
	}

	if reply.GetFallback() {
		cli.Println(env.Err, cli.Plain.Text("pemba: fell back to a list of IDs: "+reply.GetMessage()))
	}
	if missing := reply.GetMissingContext(); len(missing) > 0 {
		cli.Println(env.Err, cli.Plain.Text("pemba: the filter omits rows that depend on missing context: "+strings.Join(missing, ", ")))
	}
	return nil
}

// parseWithin parses the values of --within. It returns nil if there are none.
func parseWithin(values []string) (within *pb.ColumnValues, _ error) {
	for _, value := range values {
		column, id, _ := strings.Cut(value, "=")
		switch {
		case id == "":
			return nil, fmt.Errorf("--within %q: expected COLUMN=ID, for example org@org=acme", value)
		case within == nil:
			within = &pb.ColumnValues{Column: column}
		case within.Column != column:
			return nil, fmt.Errorf("--within: use only one column, not both %q and %q", within.Column, column)
		}
		within.Ids = append(within.Ids, id)
	}
	return within, nil
}

// filterLines formats a row filter as indented SQL, with one condition per line.
func filterLines(f *pb.RowFilter) (lines []string, _ error) {
	operator, operands := "OR ", f.GetAnyOf().GetOperands()
	switch {
	case f.GetIsIn() != nil:
		return []string{inSQL(f.GetIsIn())}, nil
	case f.GetNotIn() != nil:
		// Use IS NOT TRUE rather than NOT IN, which would exclude rows where the column is NULL.
		return []string{"(" + inSQL(f.GetNotIn()) + ") IS NOT TRUE"}, nil
	case f.GetAllOf() != nil:
		operator, operands = "AND ", f.GetAllOf().GetOperands()
	}
	if len(operands) == 0 {
		return nil, errors.New("the server sent a filter that this version of pemba does not understand; upgrade the CLI")
	}

	prefix := ""
	for _, operand := range operands {
		inner, err := filterLines(operand)
		if err != nil {
			return nil, err
		}
		if len(inner) == 1 {
			lines = append(lines, prefix+inner[0])
		} else {
			lines = append(lines, prefix+"(")
			for _, line := range inner {
				lines = append(lines, "  "+line)
			}
			lines = append(lines, ")")
		}
		prefix = operator
	}
	return lines, nil
}

// inSQL returns a standard SQL condition that tests whether a column has one of the given values.
func inSQL(values *pb.ColumnValues) string {
	if len(values.GetIds()) == 0 {
		return "FALSE"
	}
	var literals []string
	for _, id := range values.GetIds() {
		literals = append(literals, "'"+strings.ReplaceAll(id, "'", "''")+"'")
	}
	column := values.GetColumn()
	if column != "id" {
		column = `"` + column + `"`
	}
	return column + " IN (" + strings.Join(literals, ", ") + ")"
}
