package querycmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// listPermissionsOptions holds the flags of "pemba list permissions".
type listPermissionsOptions struct {
	checkOptions
	includeFlags
}

func newListPermissionsCommand(env *cli.Env) *cobra.Command {
	o := &listPermissionsOptions{}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "permissions OBJECT SUBJECT",
		Short: "List what a subject may do with an object",
		Long: `List the permissions that a subject has on an object, one per line, all at the same
revision. If the object's type has no permissions, its relations are listed instead.

Permissions that depend on missing context are omitted, with a note on standard error.
--include-conditional lists them: "edit  conditional on hour". A permission that cannot be
evaluated fails the list.`,
		Example: "  pemba list permissions doc:readme user:ann",
		Args:    cli.ExactArgs(2),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		return listPermissions(ctx, env, s, args, o)
	})
	o.contextFlags.add(cmd)
	o.ConsistencyFlags.Add(cmd)
	o.includeFlags.add(cmd)
	return cmd
}

func listPermissions(ctx context.Context, env *cli.Env, s *cli.Servers, args []string, o *listPermissionsOptions) error {
	object, err := tuple.ParseObject(args[0])
	if err != nil {
		return err
	}
	subject, err := tuple.ParseSubject(args[1])
	if err != nil {
		return err
	}
	consistency, contextual, err := o.messages()
	if err != nil {
		return err
	}

	reply, err := pb.NewPermissionServiceClient(s).ListPermissions(ctx, &pb.ListPermissionsRequest{
		Tenant:             env.Tenant,
		Object:             tuplepb.Object(object),
		Subject:            tuplepb.Subject(subject),
		ContextJson:        o.context,
		ContextualTuples:   contextual,
		Consistency:        consistency,
		IncludeConditional: o.includeConditional,
		IncludeErrors:      o.includeErrors,
	})
	switch {
	case err != nil:
		return err
	case env.JSON:
		return cli.PrintMessage(env.Out, reply)
	}
	return printPermissions(env.IO, reply)
}

// printPermissions prints the permissions, one on each line. If any could not be decided, it returns an
// error that sets the exit status to 2.
func printPermissions(stdio *cli.IO, reply *pb.ListPermissionsResponse) error {
	var failed error
	for _, p := range reply.GetPermissions() {
		line := cli.Plain.Text(p.GetName())
		switch {
		case p.GetError() != nil:
			failed = cli.ExitStatus(cli.ExitError)
			cli.PrintFailure(stdio.Err, p.GetName()+": "+itemError(p.GetError()))
			continue
		case p.GetDecision() == pb.Decision_DECISION_CONDITIONAL:
			line = cli.Join(line, conditionText(p.GetMissingContext()))
		}
		if err := cli.Println(stdio.Out, line); err != nil {
			return err
		}
	}
	noteOmitted(stdio, int(reply.GetOmittedCount()), reply.GetMissingContext())
	return failed
}
