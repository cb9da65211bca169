package schemacmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph/validationfile"
)

// NewSchemaCommand returns the command "pemba schema" with its subcommands.
func NewSchemaCommand(env *cli.Env) *cobra.Command {
	cmd := cli.Group("schema", "Write, read, roll back, compare, format and convert schemas, and generate code")
	cmd.AddCommand(
		newSchemaWriteCommand(env), newSchemaReadCommand(env), newSchemaHistoryCommand(env), newSchemaRollbackCommand(env),
		newSchemaDiffCommand(env), newSchemaFormatCommand(env.IO), newSchemaConvertCommand(env.IO), newSchemaGenerateCommand(env.IO),
	)
	return cmd
}

func newSchemaWriteCommand(env *cli.Env) *cobra.Command {
	gate := &cli.SchemaGate{}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "write FILE",
		Short: "Replace the tenant's schema; print the consistency token",
		Long: `Replace the tenant's schema with a file in the SpiceDB schema language, or with the schema
of a validation file, an OpenFGA model or a store file; "-" is standard input. A schema with
"use import" is combined with the files that it imports. No tuples are written.

A validation file also replaces the tenant's constraints, even if it has none. Other files keep
them. The server rejects a schema for which it cannot prove the constraints. In an OpenFGA store,
the command can change only the constraints.

The command first runs the file's tests and invariants. It then prints the changes, and who gains
or loses access, to standard error. If an existing relation or permission gets wider or narrower,
or is removed, it prompts for confirmation. Without a terminal, --allow must cover each such
change:

  wider, narrower, removed                 all changes of this kind
  wider=TYPE#NAME, narrower=TYPE#NAME      one relation or permission
  removed=TYPE#NAME, removed=TYPE          one relation or permission, or a whole type
  constraints                              removing or changing constraints

Changes are classified by comparing the schemas, regardless of the stored tuples. This needs the
read scope. A change that cannot be classified counts as both wider and narrower. If a test fails
or a change is not accepted, nothing is written, and the exit code is 1. If someone writes a
different schema after the comparison, the write fails.

The server rejects a schema that does not allow all stored tuples, or that would invalidate
values that they store for a caveat. Expired tuples that the schema does not allow are deleted.`,
		Example: `  pemba schema write policy.yaml
  pemba schema write policy.yaml --dry-run
  pemba schema write policy.yaml --allow 'wider=document#view' --allow narrower`,
		Args: cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		file, err := env.ReadSchemaFile(ctx, args[0])
		if err != nil {
			return err
		}
		return gate.Write(ctx, env, s, file)
	})

	gate.AddFlags(cmd)
	gate.AddUnusedValuesFlag(cmd)
	env.AddFileFlags(cmd)
	return env.AddReasonFlag(cmd)
}

// readOptions holds the flags of "pemba schema read".
type readOptions struct {
	cli.ConsistencyFlags
	version uint64
	asYAML  bool
}

func newSchemaReadCommand(env *cli.Env) *cobra.Command {
	o := &readOptions{}
	cmd := &cobra.Command{
		Use:   "read",
		Short: "Print the tenant's schema as it was written",
		Long: `Print the tenant's schema as it was written. With --version, print one of the schemas that
"pemba schema history" lists. With --at, print the schema at the revision of a consistency token,
as long as this revision is readable. With --yaml, print a validation file that has the schema and
its constraints.`,
		Example: `  pemba schema read
  pemba schema read --yaml > policy.yaml
  pemba schema read --version 3`,
		Args: cli.ExactArgs(0),
	}
	cmd.Flags().Uint64Var(&o.version, "version", 0, "print the schema with this `NUMBER` in the history")
	cmd.Flags().BoolVar(&o.asYAML, "yaml", false, "print a validation file with the schema and its constraints")
	o.Add(cmd)
	return env.TenantCommand(cmd, func(ctx context.Context, s *cli.Servers, _ []string) error {
		if cmd.Flags().Changed("version") && o.version == 0 {
			return cli.UsageError(cmd, "--version 0: versions count from 1")
		}
		if o.asYAML && env.JSON {
			return cli.UsageError(cmd, "use only one of --yaml and --json")
		}
		return readSchema(ctx, env, s, o)
	})
}

// constraintsJSON is a constraint.Set in the output of --json.
type constraintsJSON struct {
	Single     []string `json:"single_relations,omitempty"`
	Acyclic    []string `json:"acyclic_relations,omitempty"`
	Invariants []string `json:"invariants,omitempty"`
}

func readSchema(ctx context.Context, env *cli.Env, s *cli.Servers, o *readOptions) error {
	consistency, err := o.Consistency()
	if err != nil {
		return err
	}
	schema, err := s.ReadSchema(ctx, client.ReadSchemaRequest{Consistency: consistency, Version: o.version})
	if err != nil {
		return s.WrapError(err)
	}
	constraints := cli.ConstraintSet(schema.Constraints)
	if env.JSON {
		fields := map[string]any{"schema": schema.Text, "consistency_token": schema.ConsistencyToken}
		if !constraints.IsEmpty() {
			fields["constraints"] = constraintsJSON{constraints.Single, constraints.Acyclic, constraints.Never}
		}
		return cli.PrintJSON(env.Out, fields)
	}
	text := schema.Text
	if o.asYAML {
		text, err = validationfile.Print(text, constraints)
	}
	if err != nil {
		return err
	}
	return cli.PrintText(env.Data(), text)
}
