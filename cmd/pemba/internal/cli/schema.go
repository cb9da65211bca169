package cli

import (
	"context"
	"fmt"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// WriteSchemaAndPrint replaces the schema of the tenant and prints the consistency token.
func WriteSchemaAndPrint(ctx context.Context, env *Env, s *Servers, source string) error {
	token, err := WriteSchema(ctx, env, s, s.Once, source)
	if err != nil {
		return err
	}
	if env.JSON {
		return PrintJSON(env.Out, map[string]any{"token": token})
	}
	_, err = fmt.Fprintln(env.Out, token)
	return err
}

// WriteSchema replaces the schema of the tenant and prints the server's warnings.
func WriteSchema(ctx context.Context, env *Env, s *Servers, send Invoker, source string) (token string, err error) {
	request := &pb.WriteSchemaRequest{Tenant: env.Tenant, Schema: source}
	reply, err := Call(ctx, send, pb.NewSchemaServiceClient, pb.SchemaServiceClient.WriteSchema, request)
	if err != nil {
		return "", s.WrapUnknownOutcome(err, "it is unknown whether the schema was written; writing it again is safe")
	}
	PrintSchemaWarnings(env.IO, reply.GetWarnings())
	return reply.GetToken(), nil
}

// PrintSchemaWarnings prints a server's warnings about a schema to standard error.
func PrintSchemaWarnings(stdio *IO, warnings []*pb.SchemaWarning) {
	for _, w := range warnings {
		fmt.Fprintf(stdio.Err, "warning: line %d, column %d: %s (%s)\n", w.GetLine(), w.GetColumn(), w.GetMessage(), w.GetName())
	}
}
