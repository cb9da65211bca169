package schemacmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/lsp"
)

// NewLSPCommand returns the command "pemba lsp".
func NewLSPCommand(stdio *cli.IO) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "lsp",
		Short: "Run the language server for an editor",
		Long: `Run a Language Server Protocol server on standard input and output. Your editor starts this
command. It needs no running node.

Schemas, in .zed files or inside validation files, get errors and warnings as you type,
completion, hover, go to definition, find references, an outline and formatting.

The assertions and invariants of a validation file run in the background when you open or save
it, and when you save a schema file that it refers to. A failure shows its reason or its
counterexample. Other YAML files are ignored. Imports and schemaFile follow the rules of
"pemba validate".`,
		Example: `  pemba lsp`,
		Args:    cli.ExactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cli.IsTerminal(stdio.In) {
				fmt.Fprintln(stdio.Err, `Waiting for an editor on standard input. To check a file in a terminal, use "pemba validate".`)
			}

			config := lsp.Config{Version: cli.VersionText(), AllowExternalFiles: stdio.FileOptions.AllowExternalFiles, Log: stdio.Err}
			err := lsp.Serve(cmd.Context(), stdio.In, stdio.Data(), config)
			if errors.Is(err, lsp.ErrNoShutdown) {
				return cli.ExitStatus(cli.ExitNo)
			}
			return err
		},
	}

	cmd.Flags().Bool("stdio", false, "has no effect; accepted because some editors pass it")
	cmd.Flags().String("clientProcessId", "", "the editor's process `ID`; has no effect")
	_ = cmd.Flags().MarkHidden("clientProcessId")
	stdio.AddFileFlags(cmd)
	return cmd
}
