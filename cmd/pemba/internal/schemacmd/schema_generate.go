package schemacmd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/schema/generate"
)

type generateOptions struct{ language, goPackage, out string }

func newSchemaGenerateCommand(stdio *cli.IO) *cobra.Command {
	o := &generateOptions{}
	cmd := &cobra.Command{
		Use:   "generate FILE --lang LANGUAGE",
		Short: "Generate typed code for a schema, without a server",
		Long: `Generate constants and functions for the types, relations, permissions and caveats of the
schema in a file. With them, a compiler or type checker rejects a removed permission, and a
subject of the wrong type. The code is for pemba's client in that language. The same schema
always produces the same code. It is an error if two names in the schema would get the same
identifier.

` + cli.FileKindHelp,
		Example: `  pemba schema generate policy.yaml --lang go --package policy --out policy/policy.go
  pemba schema generate policy.yaml --lang typescript --out src/policy.ts
  pemba schema read | pemba schema generate - --lang python`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.language == "" {
				return cli.UsageError(cmd, "--lang is required: go, typescript or python")
			}
			return generateCode(cmd.Context(), stdio, o, args[0])
		},
	}

	f := cmd.Flags()
	f.StringVar(&o.language, "lang", "", "`LANGUAGE` of the code: go, typescript or python")
	f.StringVar(&o.goPackage, "package", "", "`NAME` of the package (default: "+generate.DefaultPackage+")")
	cli.OnlyWith(cmd, cli.Setting{Flag: "lang", Value: "go"}, "package")
	f.StringVar(&o.out, "out", "", "write the code to this `FILE` instead of printing it")
	stdio.AddFileFlags(cmd)
	return cmd
}

func generateCode(ctx context.Context, stdio *cli.IO, o *generateOptions, name string) error {
	config := generate.Config{Language: generate.Language(o.language), Package: o.goPackage}
	if err := config.Validate(); err != nil {
		return err
	}
	file, err := stdio.ReadSchemaFile(ctx, name)
	if err != nil {
		return err
	}
	parsed, _, errs := file.Schema.Check()
	if len(errs) > 0 {
		return errs
	}
	code, err := generate.Code(parsed, config)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if o.out == "" || o.out == "-" {
		return cli.PrintText(stdio.Data(), code)
	}
	return writeSourceFile(o.out, code)
}

// writeSourceFile writes a file and creates its directory. Unlike pemba's other output files, a source file is
// not private, because the application often runs as another user.
func writeSourceFile(name, code string) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o777); err != nil {
		return err
	}
	return os.WriteFile(name, []byte(code), 0o666)
}
