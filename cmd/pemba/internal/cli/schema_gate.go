package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/graph/validationfile"
	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/schema"
)

// A SchemaGate guards against unintended schema changes. Before a command replaces a tenant's schema, the
// gate runs the file's tests and has the user approve risky changes. Its fields hold the flags that control
// it.
type SchemaGate struct {
	Allow             RiskFlag
	DryRun            bool
	AllowUnusedValues bool
}

// AddFlags adds --allow and --dry-run to cmd. The --allow flag accepts SchemaRiskKinds plus any additional
// kinds given here.
func (g *SchemaGate) AddFlags(cmd *cobra.Command, more ...RiskKind) {
	g.Allow = RiskFlag{Kinds: slices.Concat(SchemaRiskKinds, more), AcceptsTargets: true}
	cmd.Flags().Var(&g.Allow, "allow", "accept these `CHANGES` without prompting: "+g.Allow.kindsText()+"; KIND=TYPE#NAME accepts only one")
	cmd.Flags().BoolVar(&g.DryRun, "dry-run", false, "print the changes without writing them; the exit code is the same as for a non-interactive write")
}

// AddUnusedValuesFlag adds --allow-unused-values to cmd.
func (g *SchemaGate) AddUnusedValuesFlag(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&g.AllowUnusedValues, "allow-unused-values", false, "let a caveat stop using a parameter for which tuples store values")
}

// A SchemaWrite describes a pending schema write for SchemaGate.Review.
type SchemaWrite struct {
	File *validationfile.File
	// WithTuples is true if the command also writes the tuples in File.
	WithTuples bool
}

// Write calls Review and, if the review passes, stores the file's schema in the tenant. It prints the
// server's warnings and the consistency token. A dry run writes nothing.
func (g *SchemaGate) Write(ctx context.Context, env *Env, s *Servers, file *validationfile.File) error {
	token, err := g.Review(ctx, env, s, SchemaWrite{File: file})
	if err != nil || g.DryRun {
		return err
	}
	request := client.WriteSchemaRequest{Schema: file.Schema.Text, Constraints: ConstraintsOf(file), IfUnchangedSince: token}
	request.AllowUnusedValues = g.AllowUnusedValues
	result, err := s.WriteSchema(ctx, request)
	if failover.Reason(s.WrapError(err)) == apierr.VersionConflict {
		// Several instances of an application may write the same file at startup. Check whether another
		// instance got there first, which is not an error.
		live, readErr := s.ReadSchema(ctx, client.ReadSchemaRequest{Consistency: client.Latest()})
		if readErr == nil && isWritten(file, live) {
			return PrintToken(env.IO, live.ConsistencyToken)
		}
	}
	if err != nil {
		return s.WrapSchemaError(err)
	}
	for _, w := range result.Warnings {
		PrintSchemaWarning(env.IO, w)
	}
	return PrintToken(env.IO, result.ConsistencyToken)
}

// Review runs the file's tests, compares its schema with the tenant's, and prints the changes. It prompts the
// user to approve any risks that --allow does not cover.
//
// If Review succeeds and g.DryRun is false, the caller may write the schema. It must make the write
// conditional on the tenant's schema being unchanged since the returned consistency token. The token is empty
// if the comparison failed but --allow covers every possible risk.
func (g *SchemaGate) Review(ctx context.Context, env *Env, s *Servers, w SchemaWrite) (token string, err error) {
	passes, err := CheckSchemaFile(ctx, env.IO, w.File, &g.Allow)
	if err != nil {
		return "", err
	}
	if !passes {
		_ = Println(env.Err, Bad.Text("nothing was written"), ", because the tests of ", InputName(w.File.Name), " fail")
		return "", ExitStatus(ExitNo)
	}

	request := DiffRequest(env.Tenant, w.File, Latest())
	request.AllowUnusedValues = g.AllowUnusedValues
	diff, err := pb.NewSchemaServiceClient(s).DiffSchema(ctx, request)
	if err != nil {
		return "", g.passWithoutComparison(env.IO, w, err)
	}
	if diff.GetRejected() {
		return "", errors.New(diff.GetMessage())
	}

	risks := RisksOf(diff)
	if len(diff.GetEffects()) > 0 && diff.GetHasTuples() {
		request.Consistency = Exactly(diff.GetConsistencyToken())
		diff.Impact = impactOf(ctx, env.IO, s, request)
	}
	if err := g.printDiff(env.IO, diff); err != nil {
		return "", err
	}
	if len(risks) > 0 {
		fmt.Fprintln(env.Err)
	}

	if w.writesTuples() && diff.GetHasTuples() {
		risks = append(risks, Risk{Kind: RiskTuples})
	}
	g.Allow.NoteUnusedTargets(env.Err, risks)
	return diff.GetConsistencyToken(), g.requireConsent(ctx, env.IO, w, g.Allow.Uncovered(risks))
}

func (w SchemaWrite) writesTuples() bool { return w.WithTuples && len(w.File.Tuples) > 0 }

// CheckSchemaFile reports whether a schema file passes all local checks, and prints failures to standard
// error. The schema must be valid, the targets in --allow must exist in it, and the file's tests and
// invariants must hold.
func CheckSchemaFile(ctx context.Context, stdio *IO, file *validationfile.File, allow *RiskFlag) (passes bool, err error) {
	parsed, _, errs := file.Schema.Check()
	if len(errs) > 0 {
		return false, errs
	}
	if deadBans := schema.IneffectiveExclusions(parsed); len(deadBans) > 0 {
		return false, file.Schema.Errors(deadBans)
	}
	if err := allow.RequireTargetsIn(parsed); err != nil {
		return false, err
	}
	if file.Kind == validationfile.SchemaFile || file.Kind == validationfile.ModelFile {
		return true, nil
	}
	result, err := file.Validate(ctx)
	if err != nil {
		return false, fmt.Errorf("run the tests of %s: %w", InputName(file.Name), err)
	}
	for _, failure := range result.Errors {
		PrintFileError(stdio.Err, OneLine(failure.Error()), failure.Reason)
	}
	return len(result.Errors) == 0, nil
}

// PrintFileError prints an error that was found in a file. The optional reason, an explanation or a
// counterexample, is indented below the message.
func PrintFileError(w io.Writer, message, reason string) {
	_ = PrintWrapped(w, Join(Bad.Text(message), "\n"))
	for line := range strings.Lines(strings.TrimSpace(reason)) {
		_ = PrintWrapped(w, StylePaths("  "+WithFinalNewline(line)))
	}
}

// passWithoutComparison handles an error from comparing the new schema with the current one. It returns nil
// if the write may proceed anyway.
//
// The write may proceed only if the caller lacks the scope to read the schema, or if the schemas may be too
// large to compare. The risks are then unknown, so --allow must cover every possible risk.
func (g *SchemaGate) passWithoutComparison(stdio *IO, w SchemaWrite, err error) error {
	lacksScope := failover.Reason(err) == apierr.MissingScope
	// A timeout suggests large schemas, but the server could also be down. Tolerate it only before a real
	// write, which will then fail. A dry run would wrongly succeed.
	mayBeTooLarge := !g.DryRun && (status.Code(err) == codes.DeadlineExceeded || status.Code(err) == codes.ResourceExhausted)
	if !lacksScope && !mayBeTooLarge {
		return err
	}
	all := []Risk{{Kind: RiskWider}, {Kind: RiskNarrower}, {Kind: RiskRemoved}}
	if ConstraintsOf(w.File) != nil {
		all = append(all, Risk{Kind: RiskConstraints})
	}
	if w.writesTuples() {
		all = append(all, Risk{Kind: RiskTuples})
	}
	switch {
	case len(g.Allow.Uncovered(all)) == 0:
		Warnf(stdio.Err, "the schemas were not compared: %s", FormatError(err))
		return nil
	case lacksScope:
		return &HintError{Err: err, Hint: "to write the schema without comparing it, add: --allow " + JoinRisks(all)}
	}
	return err
}

// impactOf asks the server who would gain and lose access. The result is only informational, so on an error
// impactOf prints a note and returns nil.
func impactOf(ctx context.Context, stdio *IO, s *Servers, request *pb.DiffSchemaRequest) *pb.SchemaImpact {
	request.IncludeImpact = true
	reply, err := pb.NewSchemaServiceClient(s).DiffSchema(ctx, request)
	if err != nil {
		_ = Println(stdio.Err, Caution.Text("note:"), " it is unknown who gains or loses access: ", FormatError(err))
		return nil
	}
	return reply.GetImpact()
}

// printDiff prints the schema changes and their impact. A dry run prints them to standard output. A real
// write reserves standard output for the consistency token and uses standard error instead. It prints the
// changes only when it modifies an existing schema.
func (g *SchemaGate) printDiff(stdio *IO, diff *pb.DiffSchemaResponse) error {
	switch {
	case g.DryRun && stdio.JSON:
		return PrintSparseMessage(stdio.Out, diff)
	case g.DryRun:
		PrintSchemaWarnings(stdio, diff.GetWarnings())
		return PrintWrapped(stdio.Out, DiffText(diff))
	case diff.GetHasSchema() && (len(diff.GetChanges()) > 0 || len(constraintsText(diff.GetConstraints())) > 0):
		return PrintWrapped(stdio.Err, DiffText(diff))
	}
	return nil
}

// requireConsent returns nil if there are no risks, or if the user accepts them on a terminal.
func (g *SchemaGate) requireConsent(ctx context.Context, stdio *IO, w SchemaWrite, risks []Risk) error {
	if len(risks) == 0 {
		return nil
	}
	if slices.Contains(risks, Risk{Kind: RiskTuples}) {
		fmt.Fprintf(stdio.Err, "The tenant has tuples, and %s would add %s from its tests. \"pemba schema write\" writes only the schema.\n",
			InputName(w.File.Name), TuplesText(len(w.File.Tuples)))
	}
	terminal, isInteractive := stdio.openTerminal(w.File.Name)
	if isInteractive {
		defer terminal.Close()
	}
	if g.DryRun || !isInteractive {
		_ = PrintWrapped(stdio.Err, Join(Bad.Text("nothing was written"), "; to accept these changes, add: --allow ", ShellWord(JoinRisks(risks)), "\n"))
		return ExitStatus(ExitNo)
	}
	prompt := fmt.Sprintf("Accept %s? [y/N] ", strings.Join(riskTexts(risks), ", "))
	return stdio.confirm(ctx, terminal, prompt, "--allow")
}

// openTerminal returns a terminal for reading the reply to a prompt, and reports whether there is one. The
// argument names the command's input file. If that file is piped to standard input, openTerminal falls back
// to /dev/tty, provided that standard error is a terminal.
func (stdio *IO) openTerminal(file string) (terminal io.ReadCloser, ok bool) {
	if isInteractive(stdio.In) {
		return io.NopCloser(stdio.In), true
	}
	if file != "-" || !isInteractive(stdio.Err) {
		return nil, false
	}
	tty, err := os.Open("/dev/tty")
	return tty, err == nil
}
