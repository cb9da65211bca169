package schemacmd

import (
	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/schema"
)

func newSchemaConvertCommand(stdio *cli.IO) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "convert FILE",
		Short: "Print the schema of an OpenFGA model or another file, without a server",
		Long: `Print the schema in a file, after checking that it is valid. An OpenFGA model, alone or in a
store file, is converted to the schema that a store would use for it. A model that OpenFGA's
rules reject is an error. A schema is combined with the files that it imports.

The result contains no chained arrows or private permissions, which SpiceDB cannot read. Each
chain gets named helper permissions, and each private permission a public name.

` + cli.FileKindHelp,
		Example: `  pemba schema convert model.fga
  pemba schema convert fga.mod > schema.zed`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			file, err := stdio.ReadSchemaFile(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if _, _, errs := file.Schema.Check(); len(errs) > 0 {
				return errs
			}

			text, err := schema.Desugar(file.Schema.Text)
			if err != nil {
				return err
			}
			return cli.PrintText(stdio.Data(), text)
		},
	}

	stdio.AddFileFlags(cmd)
	return cmd
}
