package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/internal/validationfile"
)

func (a *app) validateCommand() *cobra.Command {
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
		Args:    cobra.MatchAll(minArgs(1), oneStdin),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.validateFiles(cmd.Context(), args)
		},
	}
	cmd.Flags().BoolVar(&a.json, "json", false, "print JSON")
	return cmd
}

// verdict is the result for one file.
type verdict struct {
	File       string   `json:"file"`
	OK         bool     `json:"ok"`
	Tuples     int      `json:"tuples"`
	Assertions int      `json:"assertions"`
	Expected   int      `json:"expected"`
	Mistakes   []string `json:"mistakes,omitempty"` // "file:line: what", in the order of the file
	Warnings   []string `json:"warnings,omitempty"` // like Mistakes, but the file is OK
	Reasons    []string `json:"reasons,omitempty"`  // for each mistake why the answer is another one, "" = it is no failed assertion
}

func (a *app) validateFiles(ctx context.Context, names []string) error {
	good := true
	for _, name := range names {
		data, err := a.readFile(name)
		if err != nil {
			return err
		}
		v, err := judge(ctx, name, data)
		if err != nil {
			return fmt.Errorf("validate %s: %w", name, err)
		}
		good = good && v.OK
		if err := a.printVerdict(v); err != nil {
			return err
		}
	}
	if !good {
		return exitStatus(exitNo)
	}
	return nil
}

func (a *app) printVerdict(v verdict) error {
	if a.json {
		return printJSON(a.out, v)
	}
	for _, w := range v.Warnings {
		fmt.Fprintln(a.err, w)
	}
	for i, m := range v.Mistakes {
		fmt.Fprintln(a.out, m)
		if len(v.Reasons) > 0 && v.Reasons[i] != "" {
			fmt.Fprintln(a.out, "  "+strings.ReplaceAll(strings.TrimSpace(v.Reasons[i]), "\n", "\n  "))
		}
	}
	if v.OK {
		fmt.Fprintf(a.out, "%s: ok (%d tuples, %d assertions, %d expected relations)\n",
			v.File, v.Tuples, v.Assertions, v.Expected)
	}
	return nil
}

// judge validates one file. Mistakes in the file are no error.
func judge(ctx context.Context, name string, data []byte) (verdict, error) {
	v := verdict{File: name}
	f, err := validationfile.Parse(name, data)
	var wrong *validationfile.Error
	if errors.As(err, &wrong) {
		v.Mistakes = []string{wrong.Error()}
		return v, nil
	}
	if err != nil {
		return v, err
	}
	r, err := f.Validate(ctx)
	if err != nil {
		return v, err
	}
	for _, m := range r.Mistakes {
		v.Mistakes = append(v.Mistakes, oneLine(m.Error()))
		if r.IsSchemaValid {
			v.Reasons = append(v.Reasons, m.Reason)
		}
	}
	for _, w := range r.Warnings {
		v.Warnings = append(v.Warnings, oneLine(w.Error()))
	}
	if r.IsSchemaValid {
		v.Tuples, v.Assertions, v.Expected = len(f.Tuples), len(f.Assertions), len(f.Expected)
	}
	v.OK = len(r.Mistakes) == 0
	return v, nil
}
