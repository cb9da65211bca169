package schemacmd

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/validationfile"
	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// NewValidateCommand returns the command "pemba validate".
func NewValidateCommand(stdio *cli.IO) *cobra.Command {
	var strict strictness
	cmd := &cobra.Command{
		Use:   "validate FILE...",
		Short: "Check validation files, schemas and tuples, without a server",
		Long: `Validate files without a server. If there are errors, the output ends with every failing line and
the exit code is 1. Warnings are printed to standard error.

  validation file  YAML in SpiceDB's format: a schema, tuples (relationships), assertions
                   (assertTrue, assertCaveated, assertFalse, each optionally
                   'object#permission@subject with {"context": "json"}') and the expected
                   subjects of permissions (validation). A failed assertion is printed with
                   the reason for the actual decision. There is a warning for IDs in assertions
                   that appear in no tuple, because they may be misspelled.
                   Invariants (never), such as "document: edit - view", must grant nobody
                   whatever tuples are stored. Each is proved, or fails with the tuples of a
                   counterexample, or fails as undecided. The proofs assume that an object has
                   at most one tuple in each single relation (single), and the
                   acyclic relations (acyclic) contain no cycles.
  a schema         Its syntax, names and types, with the files that it imports.
  store file       YAML in OpenFGA's format (*.fga.yaml): a model, tuples, and tests with check,
                   list_objects and list_users. Failures are printed with their reason.
  a model          In OpenFGA's DSL, in JSON or as fga.mod, as for "pemba schema convert".
  tuples           Their syntax, and that the schema of the last file before them that has one
                   allows them. At most 100 errors are printed. This also applies to OpenFGA's
                   tuples, and to a validation file that has only relationships.

--coverage removes each operand of each permission of a validation file or store file in turn, and
lists those whose removal fails no test or invariant. The comment "// ignore-warning: NAME" in a
schema, or "# ignore-warning: unknown-id" at an assertion, silences a warning there.

` + cli.FileKindHelp,
		Example: `  pemba validate examples/docs.yaml
  pemba validate --min-coverage 80 --fail-on-warn policy.yaml
  pemba validate schema.zed all.tuples
  pemba validate store.fga.yaml`,
		Args: cobra.MatchAll(cli.MinArgs(1), cli.OneStdin),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := strict.complete(cmd); err != nil {
				return err
			}
			return validateFiles(cmd.Context(), stdio, strict, args)
		},
	}

	cmd.Flags().BoolVar(&stdio.JSON, "json", false, "print JSON")
	strict.addFlags(cmd)
	stdio.AddFileFlags(cmd)
	return cmd
}

// A validationResult is the result of validating one file.
type validationResult struct {
	File       string `json:"file"`
	OK         bool   `json:"ok"`
	Tuples     int    `json:"tuple_count"`
	Assertions int    `json:"assertion_count"`
	Expected   int    `json:"expected_relation_count"`

	// Errors and Warnings have the form "FILE:LINE: MESSAGE". A file with only warnings is OK.
	Errors   []string `json:"errors,omitempty"`
	Warnings []string `json:"warnings,omitempty"`

	// Reasons is either empty or parallel to Errors. An entry explains a failed assertion, or gives the
	// counterexample to an invariant. For other errors, the entry is "".
	Reasons []string `json:"explanations,omitempty"`

	Invariants []invariantResult `json:"invariants,omitempty"`
	Coverage   *coverageResult   `json:"coverage,omitempty"`

	// summary describes the contents of a valid file.
	summary string
}

// A validator checks a sequence of files. Each tuple file is checked against the most recent schema in the
// sequence.
type validator struct {
	stdio      *cli.IO
	strictness strictness

	// schemaName is the name of the latest file that has a schema, or "" if there was none.
	schemaName string

	// schema is the most recent schema. It is nil if there has been none, or if it is invalid.
	schema *schema.Schema
}

// validateFiles checks the named files in order and prints the result of each, with the failures last. If any
// file is invalid, it returns an error that sets the exit status to 1.
func validateFiles(ctx context.Context, stdio *cli.IO, strict strictness, names []string) error {
	files := &validator{stdio: stdio, strictness: strict}
	var failed []validationResult
	// Defer this, so that the failures are printed even if a later file causes an early return.
	defer func() { printFailures(stdio, failed) }()
	for _, name := range names {
		result, err := files.validate(ctx, name)
		if err != nil {
			return err
		}
		strict.applyToWarnings(&result)
		if !result.OK {
			failed = append(failed, result)
		}
		if err := printValidationResult(stdio, result); err != nil {
			return err
		}
	}
	if len(failed) > 0 {
		return cli.ExitStatus(cli.ExitNo)
	}
	if strict.hasCoverage && files.schemaName == "" {
		return errors.New("coverage needs a validation file with a schema, but these files have only tuples")
	}
	return nil
}

// printValidationResult prints the result for one file. In text output, it leaves the errors to
// printFailures, which prints them at the end.
func printValidationResult(stdio *cli.IO, result validationResult) error {
	if stdio.JSON {
		return cli.PrintJSON(stdio.Out, result)
	}
	for _, w := range result.Warnings {
		cli.Println(stdio.Err, cli.Caution.Lead(w, ": "))
	}
	printProofsAndCoverage(stdio.Out, result)
	if result.OK {
		cli.Println(stdio.Out, cli.OneLine(result.File), ": ", cli.Good.Text("ok"), " (", cli.OneLine(result.summary), ")")
	}
	return nil
}

// printFailures prints the errors of the files that failed validation. With --json it prints nothing, because
// each file's result already includes its errors.
func printFailures(stdio *cli.IO, failed []validationResult) {
	if stdio.JSON {
		return
	}
	for _, result := range failed {
		cli.Println(stdio.Out, cli.OneLine(result.File), ": ", cli.Bad.Text("FAILED"), " (", numfmt.Count(len(result.Errors), "failure"), ")")
		for i, message := range result.Errors {
			reason := ""
			if len(result.Reasons) > 0 {
				reason = result.Reasons[i]
			}
			cli.PrintFileError(stdio.Out, message, reason)
		}
	}
}

// validate checks one file. Errors in the file's content are reported in the result. The returned error is
// for other failures, such as a file that cannot be read.
func (v *validator) validate(ctx context.Context, name string) (validationResult, error) {
	data, release, err := v.stdio.OpenRereadable(ctx, name)
	if err != nil {
		return validationResult{}, err
	}
	defer release()

	f, err := validationfile.Read(name, data, v.stdio.FileOptions)
	if invalid, ok := errors.AsType[*validationfile.Error](err); ok {
		// This file may have been meant to replace the schema, so stop checking tuples against the previous
		// one.
		v.schema = nil
		return validationResult{File: name, Errors: []string{cli.OneLine(invalid.Error())}}, nil
	}
	if err != nil {
		return validationResult{}, err
	}

	if !f.HasSchema() {
		return v.validateTuples(ctx, name, cli.TupleLines(ctx, f, data, name))
	}

	// The schema applies to the files of tuples that follow.
	v.schemaName = name
	v.schema = nil
	result, err := v.validateWithSchema(ctx, f)
	if err == nil {
		err = v.strictness.measure(ctx, f, &result)
	}
	if err != nil {
		return result, fmt.Errorf("validate %s: %w", name, err)
	}
	return result, nil
}

// validateWithSchema checks a file that has a schema.
func (v *validator) validateWithSchema(ctx context.Context, f *validationfile.File) (validationResult, error) {
	switch f.Kind {
	case validationfile.ModelFile:
		v.schema, _, _ = f.Schema.Check()
		return validationResult{File: f.Name, OK: true, summary: "model"}, nil
	case validationfile.SchemaFile:
		return v.validateSchema(f.Name, f.Schema), nil
	}
	return v.runTests(ctx, f)
}

func (v *validator) validateSchema(name string, source validationfile.Schema) validationResult {
	parsed, warnings, errs := source.Check()
	v.schema = parsed
	result := validationResult{File: name, OK: len(errs) == 0, summary: "schema"}
	for _, e := range errs {
		result.Errors = append(result.Errors, cli.OneLine(e.Error()))
	}
	for _, w := range warnings {
		result.Warnings = append(result.Warnings, cli.OneLine(w.Error()))
	}
	return result
}

// maxTupleErrors limits the errors reported for one tuple file, since the same error may occur on every line.
const maxTupleErrors = 100

var errTooManyErrors = errors.New("too many errors; the rest of the file was not checked")

func (v *validator) validateTuples(ctx context.Context, name string, lines iter.Seq2[cli.Input, error]) (validationResult, error) {
	result := validationResult{File: name}
	// Without a schema, every tuple that can be parsed is valid.
	check := func(tuple.Tuple) error { return nil }
	scope := "only the syntax was checked"
	if v.schema != nil {
		g, err := graph.Compile(v.schema, store.New(store.Options{}).Symbols())
		if err != nil {
			return result, fmt.Errorf("%s: %w", v.schemaName, err)
		}
		check = g.CheckTuple
		scope = "allowed by the schema in " + v.schemaName
	}
	err := checkTupleLines(lines, check, &result)
	switch {
	case ctx.Err() != nil:
		return result, ctx.Err()
	case err != nil:
		result.Errors = append(result.Errors, cli.OneLine(err.Error()))
	case result.Tuples == 0:
		result.Errors = append(result.Errors, cli.OneLine(name)+": the file has no schema and no tuples")
	}
	result.OK = len(result.Errors) == 0
	result.summary = cli.TuplesText(result.Tuples) + ", " + scope
	return result, nil
}

// checkTupleLines parses each line as a tuple and validates it with the given function. It records the tuple
// count and any invalid lines in the result. It returns an error only if it had to stop early.
func checkTupleLines(lines iter.Seq2[cli.Input, error], check func(tuple.Tuple) error, result *validationResult) error {
	for in, err := range lines {
		if err != nil {
			return err
		}
		result.Tuples++
		t, err := cli.ParseTupleLine(in.Text)
		if err == nil {
			err = check(t)
		}
		switch {
		case err != nil && len(result.Errors) == maxTupleErrors:
			return in.WrapError(errTooManyErrors)
		case err != nil:
			result.Errors = append(result.Errors, cli.OneLine(in.WrapError(err).Error()))
		}
	}
	return nil
}

// runTests checks a validation file or an OpenFGA store file, and runs its tests.
func (v *validator) runTests(ctx context.Context, f *validationfile.File) (validationResult, error) {
	result := validationResult{File: f.Name}
	r, err := f.Validate(ctx)
	if err != nil {
		return result, err
	}

	for _, m := range r.Errors {
		result.Errors = append(result.Errors, cli.OneLine(m.Error()))
		if r.IsSchemaValid {
			result.Reasons = append(result.Reasons, m.Reason)
		}
	}
	for _, w := range slices.Concat(r.SchemaWarnings, r.Warnings) {
		result.Warnings = append(result.Warnings, cli.OneLine(w.Error()))
	}

	if r.IsSchemaValid {
		result.Tuples = len(f.Tuples)
		result.Assertions = len(f.Assertions)
		result.Expected = len(f.Expected)
		result.summary = fmt.Sprintf("%s, %s, %s",
			cli.TuplesText(result.Tuples), numfmt.Count(result.Assertions, "assertion"), numfmt.Count(result.Expected, "expected relation"))
		v.schema, _, _ = f.Schema.Check()
	}

	result.Invariants = invariantResults(r.Proofs)
	if len(r.Proofs) > 0 {
		result.summary += ", " + numfmt.Count(len(r.Proofs), "invariant")
	}

	if f.Kind == validationfile.OpenFGAStoreFile {
		result.Tuples = r.Store.Tuples
		result.Assertions = r.Store.Checks + r.Store.Lists
		result.summary = fmt.Sprintf("%s, %s, %s, %s",
			cli.TuplesText(r.Store.Tuples), numfmt.Count(r.Store.Tests, "test"), numfmt.Count(r.Store.Checks, "check"), numfmt.Count(r.Store.Lists, "list"))
	}

	result.OK = len(r.Errors) == 0
	return result, nil
}
