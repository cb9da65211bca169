package datacmd

import (
	"bytes"
	"context"
	"crypto/sha256"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/validationfile"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func NewImportCommand(env *cli.Env) *cobra.Command {
	o := &importOptions{}
	var cmd *cobra.Command
	cmd = env.TenantCommand(&cobra.Command{
		Use:   "import FILE",
		Short: "Write the schema and the tuples of a validation file; print the consistency token",
		Long: `Write the schema of a validation file, and then its tuples as "pemba tuple import" does.
Existing tuples are replaced, and other tuples stay. Nothing is written if the schema is invalid
or does not allow one of the tuples. The assertions are only used by "pemba validate".

` + orderHelp + `
There is also a warning if the file changes the schema of a tenant that has tuples.`,
		Example: "  pemba import examples/cloud.yaml",
		Args:    cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		in, err := readValidationFile(env.IO, args[0])
		if err != nil {
			return err
		}
		return runImport(ctx, env, s, cmd, o, in)
	})
	o.add(cmd)
	return cmd
}

// readValidationFile reads the schema and the tuples of a validation file.
func readValidationFile(stdio *cli.IO, name string) (*importInput, error) {
	data, err := stdio.ReadFile(name)
	if err != nil {
		return nil, err
	}
	if len(data) > 0 && !bytes.HasSuffix(data, []byte("\n")) {
		return nil, &validationfile.Error{Name: name, Line: 1 + bytes.Count(data, []byte("\n")), Text: cli.ErrNoFinalNewline.Error()}
	}
	file, err := validationfile.Parse(name, data)
	if err != nil {
		return nil, err
	}
	if _, _, err = file.Check(); err != nil {
		return nil, err
	}
	digest := sha256.Sum256(data)
	return &importInput{name: name, digest: digest[:], schema: file.Schema.Text, tuples: func(visit func(update) error) error {
		for _, at := range file.Tuples {
			if err := visit(update{cli.Input{Text: at.Text, File: name, Line: at.Line}, pb.Update_OPERATION_TOUCH}); err != nil {
				return err
			}
		}
		return nil
	}}, nil
}
