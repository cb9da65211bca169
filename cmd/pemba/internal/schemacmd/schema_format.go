package schemacmd

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph/validationfile"
)

type formatOptions struct{ write, check bool }

func newSchemaFormatCommand(stdio *cli.IO) *cobra.Command {
	o := &formatOptions{}
	cmd := &cobra.Command{
		Use:   "format FILE...",
		Short: "Format schemas, including those in validation files, without a server",
		Long: `Print a schema file, or standard input for "-", in the canonical format. The meaning and the
order stay the same. Comments are kept; one that is inside or after a declaration moves
above it. If a file has a syntax error, no file is changed. In a validation file, only the
lines below "schema: |-" change.`,
		Example: `  pemba schema format schema.zed
  pemba schema format --write *.zed
  pemba schema format --check *.zed`,
		Args: cobra.MatchAll(cli.MinArgs(1), cli.OneStdin),
		RunE: func(cmd *cobra.Command, names []string) error {
			switch {
			case o.write && o.check:
				return cli.UsageError(cmd, "use only one of --write and --check")
			case o.write && slices.Contains(names, "-"):
				return cli.UsageError(cmd, "--write cannot replace standard input")
			case !o.write && !o.check && len(names) > 1:
				return cli.UsageError(cmd, "several files require --write or --check")
			}
			return formatSchemas(stdio, o, names)
		},
	}
	cmd.Flags().BoolVarP(&o.write, "write", "w", false, "rewrite the files in place instead of printing them")
	cmd.Flags().BoolVar(&o.check, "check", false, "print the names of files that are not formatted; exit with code 1 if there are any")
	return cmd
}

// formatSchemas formats the named files. It writes nothing until all of them have been formatted, so a syntax
// error leaves every file unchanged.
func formatSchemas(stdio *cli.IO, o *formatOptions, names []string) error {
	type file struct{ name, text string }
	var changed []file
	for _, name := range names {
		source, err := stdio.ReadFile(name)
		if err != nil {
			return err
		}
		text, err := validationfile.Format(name, source)
		switch {
		case err != nil:
			return err
		case !o.write && !o.check:
			return cli.PrintText(stdio.Data(), text)
		case text != string(source):
			changed = append(changed, file{name, text})
		}
	}

	for _, f := range changed {
		if o.check {
			fmt.Fprintln(stdio.Out, f.name)
		} else if err := cli.ReplaceFile(f.name, f.text); err != nil {
			return err
		}
	}

	if o.check && len(changed) > 0 {
		return cli.ExitStatus(cli.ExitNo)
	}
	return nil
}
