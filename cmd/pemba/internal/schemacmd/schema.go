package schemacmd

import (
	"context"
	"fmt"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// NewSchemaCommand returns the command "pemba schema" with its subcommands.
func NewSchemaCommand(env *cli.Env) *cobra.Command {
	cmd := cli.Group("schema", "Write, read, compare, format and convert schemas")
	cmd.AddCommand(
		newSchemaWriteCommand(env), newSchemaReadCommand(env), newSchemaHistoryCommand(env),
		newSchemaDiffCommand(env), newSchemaFormatCommand(env.IO), newSchemaConvertCommand(env.IO),
	)
	return cmd
}

func newSchemaWriteCommand(env *cli.Env) *cobra.Command {
	var request client.WriteSchemaRequest
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "write FILE",
		Short: "Replace the tenant's schema; print the consistency token",
		Long: `Replace the tenant's schema with a file in the SpiceDB schema language, or with the schema
of a validation file, an OpenFGA model or a store file; "-" is standard input. The server refuses
a schema that does not allow all stored tuples, or that would void values that they store
for a caveat. "pemba schema diff" shows these tuples and all other changes in advance.
Expired tuples that the schema does not allow are deleted. A schema with "use import" is
combined with the files that it imports.`,
		Args: cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		return writeSchemaFile(ctx, env, s, args[0], request)
	})
	cmd.Flags().BoolVar(&request.AllowUnusedValues, "allow-unused-values", false, "let a caveat stop using a parameter for which tuples store values")
	env.AddFileFlags(cmd)
	return cmd
}

func newSchemaReadCommand(env *cli.Env) *cobra.Command {
	flags := &cli.ConsistencyFlags{}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "read",
		Short: "Print the tenant's schema as it was written",
		Long: `Print the tenant's schema as it was written. With --at, print the schema at the revision
of a consistency token, as long as this revision is readable.`,
		Args: cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error { return readSchema(ctx, env, s, flags) })
	flags.Add(cmd)
	return cmd
}

func newSchemaHistoryCommand(env *cli.Env) *cobra.Command {
	flags := &cli.ConsistencyFlags{}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "history",
		Short: "List the tenant's schemas that are still readable",
		Long: `List the tenant's schemas that are still readable, newest first, with their size and a
consistency token. "pemba schema read --at TOKEN" prints one.`,
		Args: cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error { return schemaHistory(ctx, env, s, flags) })
	flags.Add(cmd)
	return cmd
}

// schemaForServer reads a schema and returns the text to send to a server. If the schema was combined
// from several files, it is validated here, because the server's errors could not name the files.
func schemaForServer(ctx context.Context, stdio *cli.IO, name string) (string, error) {
	file, err := stdio.ReadSchemaFile(ctx, name)
	if err != nil {
		return "", err
	}
	if file.Schema.IsCombined() {
		if _, _, errs := file.Schema.Check(); len(errs) > 0 {
			return "", errs
		}
	}
	return file.Schema.Text, nil
}

// writeSchemaFile sends request with the schema in the named file.
func writeSchemaFile(ctx context.Context, env *cli.Env, s *cli.Servers, file string, request client.WriteSchemaRequest) error {
	source, err := schemaForServer(ctx, env.IO, file)
	if err != nil {
		return err
	}
	request.Schema = source
	return cli.WriteSchemaAndPrint(ctx, env, s, request)
}

func readSchema(ctx context.Context, env *cli.Env, s *cli.Servers, flags *cli.ConsistencyFlags) error {
	consistency, err := flags.Consistency()
	if err != nil {
		return err
	}
	c, err := env.NewClient(s, cli.FailFast)
	if err != nil {
		return err
	}
	defer c.Close()
	schema, err := c.ReadSchema(ctx, client.ReadSchemaRequest{Consistency: consistency})
	if err != nil {
		return c.WrapError(err)
	}
	if env.JSON {
		return cli.PrintJSON(env.Out, map[string]any{"schema": schema.Text, "token": schema.Token})
	}
	return cli.PrintText(env.Out, schema.Text)
}

func schemaHistory(ctx context.Context, env *cli.Env, s *cli.Servers, flags *cli.ConsistencyFlags) error {
	consistency, err := flags.Message()
	if err != nil {
		return err
	}
	request := &pb.SchemaHistoryRequest{Tenant: env.Tenant, Consistency: consistency}
	reply, err := cli.Call(ctx, s.Once, pb.NewSchemaServiceClient, pb.SchemaServiceClient.SchemaHistory, request)
	if err != nil {
		return err
	}
	w := tabwriter.NewWriter(env.Out, 0, 0, 2, ' ', 0)
	for _, v := range reply.GetVersions() {
		if !env.JSON {
			fmt.Fprintf(w, "%s\t%s\n", v.GetToken(), cli.BytesText(v.GetBytes()))
		} else if err := cli.PrintJSON(w, map[string]any{"token": v.GetToken(), "bytes": v.GetBytes()}); err != nil {
			return err
		}
	}
	return w.Flush()
}
