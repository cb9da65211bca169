package datacmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/validationfile"
)

func NewValidateCommand(stdio *cli.IO) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "validate FILE...",
		Short: "Test schemas with validation files, without a server",
		Long: `Run the tests in validation files, without a server. These are YAML files in SpiceDB's
format: a schema, tuples (relationships), assertions (assertTrue, assertCaveated,
assertFalse, each optionally 'object#permission@subject with {"context": "json"}') and the
expected subjects of permissions (validation). The command prints every line that is
wrong, and for a failed assertion the reason for the actual decision. The exit status is
then 1. It also warns of IDs in assertions that appear in no tuple, because they may be
misspelled.`,
		Example: "  pemba validate examples/docs.yaml",
		Args:    cobra.MatchAll(cli.MinArgs(1), cli.OneStdin),
		RunE: func(cmd *cobra.Command, args []string) error {
			return validateFiles(cmd.Context(), stdio, args)
		},
	}
	cmd.Flags().BoolVar(&stdio.JSON, "json", false, "print JSON")
	return cmd
}

// validationResult is the result for one file.
type validationResult struct {
	File       string   `json:"file"`
	OK         bool     `json:"ok"`
	Tuples     int      `json:"tuples"`
	Assertions int      `json:"assertions"`
	Expected   int      `json:"expected"`
	Errors     []string `json:"mistakes,omitempty"` // "file:line: what", in the order of the file
	Warnings   []string `json:"warnings,omitempty"` // like Mistakes, but the file is OK
	Reasons    []string `json:"reasons,omitempty"`  // for each mistake why the answer is another one, "" = it is no failed assertion
}

func validateFiles(ctx context.Context, stdio *cli.IO, names []string) error {
	ok := true
	for _, name := range names {
		data, err := stdio.ReadFile(name)
		if err != nil {
			return err
		}
		v, err := validateFile(ctx, name, data)
		if err != nil {
			return fmt.Errorf("validate %s: %w", name, err)
		}
		ok = ok && v.OK
		if err := printValidationResult(stdio, v); err != nil {
			return err
		}
	}
	if !ok {
		return cli.ExitStatus(cli.ExitNo)
	}
	return nil
}

func printValidationResult(stdio *cli.IO, v validationResult) error {
	if stdio.JSON {
		return cli.PrintJSON(stdio.Out, v)
	}
	for _, w := range v.Warnings {
		fmt.Fprintln(stdio.Err, w)
	}
	for i, m := range v.Errors {
		fmt.Fprintln(stdio.Out, m)
		if len(v.Reasons) > 0 && v.Reasons[i] != "" {
			fmt.Fprintln(stdio.Out, "  "+strings.ReplaceAll(strings.TrimSpace(v.Reasons[i]), "\n", "\n  "))
		}
	}
	if v.OK {
		fmt.Fprintf(stdio.Out, "%s: ok (%d tuples, %d assertions, %d expected relations)\n",
			v.File, v.Tuples, v.Assertions, v.Expected)
	}
	return nil
}

// validateFile validates one file. Mistakes in the file are no error.
func validateFile(ctx context.Context, name string, data []byte) (validationResult, error) {
	v := validationResult{File: name}
	f, err := validationfile.Parse(name, data)
	var invalid *validationfile.Error
	if errors.As(err, &invalid) {
		v.Errors = []string{invalid.Error()}
		return v, nil
	}
	if err != nil {
		return v, err
	}
	r, err := f.Validate(ctx)
	if err != nil {
		return v, err
	}
	for _, m := range r.Errors {
		v.Errors = append(v.Errors, cli.OneLine(m.Error()))
		if r.IsSchemaValid {
			v.Reasons = append(v.Reasons, m.Reason)
		}
	}
	for _, w := range r.Warnings {
		v.Warnings = append(v.Warnings, cli.OneLine(w.Error()))
	}
	if r.IsSchemaValid {
		v.Tuples, v.Assertions, v.Expected = len(f.Tuples), len(f.Assertions), len(f.Expected)
	}
	v.OK = len(r.Errors) == 0
	return v, nil
}
