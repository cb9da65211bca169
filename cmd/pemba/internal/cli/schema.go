package cli

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// UnknownSchemaOutcome begins the error of a command that may have written a schema.
const UnknownSchemaOutcome = "it is unknown whether the schema was written; writing it again is safe"

// WriteSchemaAndPrint replaces the schema of the tenant, and prints the server's warnings and the
// consistency token.
func WriteSchemaAndPrint(ctx context.Context, env *Env, s *Servers, request client.WriteSchemaRequest) error {
	c, err := env.NewClient(s, FailFast)
	if err != nil {
		return err
	}
	defer c.Close()
	result, err := c.WriteSchema(ctx, request)
	if err != nil {
		return c.WrapWriteError(err, UnknownSchemaOutcome)
	}
	for _, w := range result.Warnings {
		PrintSchemaWarning(env.IO, w)
	}
	return PrintToken(env.IO, result.Token)
}

// PrintToken prints a consistency token as the result of a command.
func PrintToken(stdio *IO, token string) error {
	if stdio.JSON {
		return PrintJSON(stdio.Out, map[string]any{"token": token})
	}
	_, err := fmt.Fprintln(stdio.Out, token)
	return err
}

// PrintSchemaWarning prints a server's warning about a schema to standard error.
func PrintSchemaWarning(stdio *IO, w client.SchemaWarning) {
	fmt.Fprintf(stdio.Err, "warning: line %d, column %d: %s (%s)\n", w.Line, w.Column, w.Message, w.Name)
}

// PrintSchemaWarnings prints the warnings in a server's response to standard error.
func PrintSchemaWarnings(stdio *IO, warnings []*pb.SchemaWarning) {
	for _, w := range warnings {
		PrintSchemaWarning(stdio, client.SchemaWarning{Name: w.GetName(), Message: w.GetMessage(), Line: int(w.GetLine()), Column: int(w.GetColumn())})
	}
}
