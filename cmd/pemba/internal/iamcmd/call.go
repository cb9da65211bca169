package iamcmd

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/google/uuid"
	"github.com/spf13/cobra"
	operationpb "github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/iam"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// pageSize is how many results a list asks for at a time.
const pageSize = 1000

// callMutation is ask for a change to the IAM layer. It may be repeated, as an
// idempotency key makes that safe. what names the change in doubt.
func callMutation[C, Q, R any](ctx context.Context, s *cli.Servers, what string, client func(grpc.ClientConnInterface) C,
	method func(C, context.Context, *Q, ...grpc.CallOption) (*R, error), request *Q) (*R, error) {
	ctx = metadata.AppendToOutgoingContext(ctx, "idempotency-key", uuid.NewString())
	reply, err := cli.Call(ctx, s.Retrying, client, method, request)
	if err != nil {
		return nil, s.WrapUnknownOutcome(err, what+": the outcome is unknown; check the current state before you try again")
	}
	return reply, nil
}

// callOperation is callMutation for a method that returns an operation. It returns an error if the operation
// has failed.
func callOperation[C, Q any](ctx context.Context, s *cli.Servers, what string, client func(grpc.ClientConnInterface) C,
	method func(C, context.Context, *Q, ...grpc.CallOption) (*operationpb.Operation, error), request *Q) (*operationpb.Operation, error) {
	op, err := callMutation(ctx, s, what, client, method, request)
	if err != nil {
		return nil, err
	}
	if failed := op.GetError(); failed != nil {
		return nil, fmt.Errorf("operation %s failed: %w", op.GetId(), s.WrapError(status.ErrorProto(failed)))
	}
	return op, nil
}

// printOperation prints the operation of a change. Without --json, it prints nothing if the operation is
// done.
func printOperation(stdio *cli.IO, op *operationpb.Operation, err error) error {
	switch {
	case err != nil:
		return err
	case stdio.JSON:
		return cli.PrintSparseMessage(stdio.Out, op)
	case !op.GetDone():
		_, err = fmt.Fprintf(stdio.Out, "operation %s is in progress%s\n", op.GetId(), dueText(op))
	}
	return err
}

// idOf returns the ID of what an operation has created, and sets m to all of it.
func idOf[M interface {
	proto.Message
	GetId() string
}](op *operationpb.Operation, err error, m M) (string, error) {
	if err != nil {
		return "", err
	}
	if err := op.GetResponse().UnmarshalTo(m); err != nil {
		return "", fmt.Errorf("operation %s: %w", op.GetId(), err)
	}
	return m.GetId(), nil
}

// printCreated prints the ID of what an operation has created, or all of it as JSON.
func printCreated[M interface {
	proto.Message
	GetId() string
}](stdio *cli.IO, op *operationpb.Operation, err error, m M) error {
	id, err := idOf(op, err, m)
	if err != nil {
		return err
	}
	return printCreatedID(stdio, m, id)
}

// printRows asks for one page after the other, and prints them as a table with these
// columns, or one JSON object a line.
func printRows[R proto.Message](stdio *cli.IO, columns string, fetch func(token string) (page []R, next string, err error), cells func(R) []string) error {
	var table bytes.Buffer
	w := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	for token, first := "", true; first || token != ""; first = false {
		page, next, err := fetch(token)
		if err != nil {
			_ = printTable(stdio, w, &table) // err says more
			return err
		}
		if first && columns != "" && len(page) > 0 && !stdio.JSON {
			fmt.Fprintln(w, strings.ReplaceAll(columns, " ", "\t"))
		}
		for _, r := range page {
			if stdio.JSON {
				if err := cli.PrintSparseMessage(stdio.Out, r); err != nil {
					return err
				}
				continue
			}
			row := cells(r)
			for i := range row {
				row[i] = stdio.Cell(row[i])
			}
			fmt.Fprintln(w, strings.Join(row, "\t"))
		}
		token = next
	}
	return printTable(stdio, w, &table)
}

// printTable prints what w has written to table, without blanks at the ends of lines. Empty
// cells at the end of a row must be written: tabwriter aligns a column only as far as it has cells.
func printTable(stdio *cli.IO, w *tabwriter.Writer, table *bytes.Buffer) error {
	if err := w.Flush(); err != nil {
		return err
	}
	for line := range strings.Lines(table.String()) {
		if _, err := fmt.Fprintln(stdio.Out, strings.TrimRight(line, " \n")); err != nil {
			return err
		}
	}
	return nil
}

// printFields prints one thing: JSON, or a line for each pair of name and value that
// has a value.
func printFields(stdio *cli.IO, m proto.Message, pairs ...string) error {
	if stdio.JSON {
		return cli.PrintSparseMessage(stdio.Out, m)
	}
	w := tabwriter.NewWriter(stdio.Out, 0, 0, 2, ' ', 0)
	for i := 0; i+1 < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			fmt.Fprintf(w, "%s\t%s\n", pairs[i], stdio.Cell(pairs[i+1]))
		}
	}
	return w.Flush()
}

// timeText writes a time for people; an absent one is "".
func timeText(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return t.AsTime().UTC().Format(time.RFC3339)
}

// shortKinds are the kinds that have a short name here.
var shortKinds = map[string]string{
	"organization": iam.OrganizationKind, "cloud": iam.CloudKind, "folder": iam.FolderKind,
	"account": iam.ServiceAccountKind, "group": iam.GroupKind,
}

// parseResource reads KIND/ID.
func parseResource(text string) (*iamv1.Resource, error) {
	r, err := iam.ParseResource(text)
	if err != nil {
		return nil, fmt.Errorf("resource %q: expected KIND/ID, for example folder/ID or compute.instance/ID", text)
	}
	if kind, ok := shortKinds[r.Kind]; ok {
		r.Kind = kind
	}
	return &iamv1.Resource{Kind: r.Kind, Id: r.ID}, nil
}

// parseSubjectID reads TYPE:ID.
func parseSubjectID(text string) (*iamv1.Subject, error) {
	s, err := iam.ParseSubject(text)
	if err != nil {
		return nil, fmt.Errorf("subject %q: %w", text, err)
	}
	return &iamv1.Subject{Type: string(s.Type), Id: s.ID}, nil
}

func resourceText(r *iamv1.Resource) string { return r.GetKind() + "/" + r.GetId() }

func subjectText(s *iamv1.Subject) string { return s.GetType() + ":" + s.GetId() }

// requireFlags makes flags of a command required.
func requireFlags(cmd *cobra.Command, flags ...string) *cobra.Command {
	before := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		for _, name := range flags {
			if v := cmd.Flags().Lookup(name).Value.String(); v == "" || v == "[]" {
				return cli.UsageError(cmd, "--"+name+" is missing")
			}
		}
		if before == nil {
			return nil
		}
		return before(cmd, args)
	}
	return cmd
}

// printCreatedID prints what was made: its id, or all of it as JSON.
func printCreatedID(stdio *cli.IO, m proto.Message, id string) error {
	if stdio.JSON {
		return cli.PrintSparseMessage(stdio.Out, m)
	}
	_, err := fmt.Fprintln(stdio.Out, id)
	return err
}

// printChange prints the reply to a change as JSON, and nothing for people.
func printChange(stdio *cli.IO, reply proto.Message, err error) error {
	if err != nil || !stdio.JSON {
		return err
	}
	return cli.PrintSparseMessage(stdio.Out, reply)
}
