package querycmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/tuple"
)

// includeFlags holds the flags that add conditional and failed results to a list.
type includeFlags struct {
	includeConditional, includeErrors bool
}

func (f *includeFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.includeConditional, "include-conditional", false, "also list the results that depend on missing context")
	cmd.Flags().BoolVar(&f.includeErrors, "include-errors", false, "continue after a result that cannot be evaluated; the exit code is still 2")
}

// listOptions holds the flags of "pemba list objects" and "pemba list subjects".
type listOptions struct {
	contextFlags
	cli.PageFlags
	includeFlags
	prefix string
	count  bool
}

func (o *listOptions) add(cmd *cobra.Command) {
	o.contextFlags.add(cmd)
	o.PageFlags.Add(cmd)
	o.includeFlags.add(cmd)
	cmd.Flags().StringVar(&o.prefix, "prefix", "", "only IDs that begin with this `TEXT`")
	cmd.Flags().BoolVar(&o.count, "count", false, "print only the number of results")
}

// request returns a partial request, filled in from the flags.
func (o *listOptions) request() (q client.ObjectQuery, err error) {
	q = client.ObjectQuery{IDPrefix: o.prefix, Limit: int(o.Limit), IncludeConditional: o.includeConditional, IncludeErrors: o.includeErrors}
	if o.context != "" {
		q.Context, err = tuple.DecodeContext([]byte(o.context))
		if err != nil {
			return q, fmt.Errorf("--context: %w", err)
		}
	}
	q.ContextualTuples, err = o.parseTuples()
	if err != nil {
		return q, err
	}
	q.Consistency, err = o.Consistency()
	return q, err
}

// NewListCommand returns the command "pemba list" with its subcommands.
func NewListCommand(env *cli.Env) *cobra.Command {
	cmd := cli.Group("list", "List objects, subjects or permissions, or print a row filter")
	cmd.AddCommand(newListObjectsCommand(env), newListSubjectsCommand(env), newListPermissionsCommand(env), newListFilterCommand(env))
	return cmd
}

func newListObjectsCommand(env *cli.Env) *cobra.Command {
	o := &listOptions{}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "objects TYPE PERMISSION SUBJECT",
		Short: "List the objects of a type on which a subject has a permission",
		Long: `List the objects of a type on which a subject has a permission, one per line, all at the
same revision. Objects that depend on missing context are omitted, with a note on standard
error. --include-conditional lists them: "doc:plan  conditional on hour". An object that
cannot be evaluated fails the list.

With --json, each result is one line. The last line has the count and the consistency token.`,
		Example: `  pemba list objects doc view user:ann
  pemba list objects doc edit 'group:eng#member' --prefix 2024- --limit 100
  pemba list objects doc view user:ann --count`,
		Args: cli.ExactArgs(3),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		return listObjects(ctx, env, s, args, o)
	})
	o.add(cmd)
	return cmd
}

func listObjects(ctx context.Context, env *cli.Env, s *cli.Servers, args []string, o *listOptions) error {
	subject, err := tuple.ParseSubject(args[2])
	if err != nil {
		return err
	}
	r, err := o.request()
	if err != nil {
		return err
	}
	r.Type = args[0]
	r.Permission = args[1]
	r.Subject = subject
	l := &list{env: env, onlyCounts: o.count, name: func(id string) string { return r.Type + ":" + id }}
	return l.printAll(s, client.InternalOf(s.Client).ListObjects(ctx, r, &l.page))
}

func newListSubjectsCommand(env *cli.Env) *cobra.Command {
	o := &listOptions{}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "subjects OBJECT PERMISSION TYPE[#RELATION]",
		Short: "List the subjects of a type that have a permission on an object",
		Long: `List the subjects of a type that have a permission on an object, one per line, all at the
same revision. TYPE#RELATION lists usersets. "user:*" means every subject of the type, and
its line has all exceptions: "user:*  except user:kim user:rex".

Subjects that depend on missing context are omitted, with a note on standard error.
--include-conditional lists them: "user:kim  conditional on hour". A subject that cannot be
evaluated fails the list. With --count, the wildcard counts as one result.

With --json, each result is one line. The last line has the count and the consistency token.`,
		Example: `  pemba list subjects doc:readme view user
  pemba list subjects doc:readme view 'group#member'`,
		Args: cli.ExactArgs(3),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		return listSubjects(ctx, env, s, args, o)
	})
	o.add(cmd)
	return cmd
}

func listSubjects(ctx context.Context, env *cli.Env, s *cli.Servers, args []string, o *listOptions) error {
	object, err := tuple.ParseObject(args[0])
	if err != nil {
		return err
	}
	typ, relation, userset := strings.Cut(args[2], "#")
	if userset && relation == "" {
		return fmt.Errorf("subjects %q: expected TYPE or TYPE#RELATION, for example user or group#member", args[2])
	}
	r, err := o.request()
	if err != nil {
		return err
	}
	name := func(id string) string { return tuple.Subject{Type: typ, ID: id, Relation: relation}.String() }
	l := &list{env: env, onlyCounts: o.count, subjects: true, name: name}
	return l.printAll(s, client.InternalOf(s.Client).ListSubjects(ctx, client.SubjectQuery{
		Object:             object,
		Permission:         args[1],
		SubjectType:        typ,
		SubjectRelation:    relation,
		IDPrefix:           r.IDPrefix,
		Context:            r.Context,
		ContextualTuples:   r.ContextualTuples,
		Consistency:        r.Consistency,
		Limit:              r.Limit,
		IncludeConditional: r.IncludeConditional,
		IncludeErrors:      r.IncludeErrors,
	}, &l.page))
}
