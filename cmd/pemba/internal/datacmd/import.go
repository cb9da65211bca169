package datacmd

import (
	"bytes"
	"context"
	"crypto/sha256"
	"io"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/validationfile"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// NewImportCommand returns "pemba import".
func NewImportCommand(env *cli.Env) *cobra.Command {
	cmd := importCommand(env, &cobra.Command{
		Use:   "import FILE | --from-spicedb HOST:PORT | --from-openfga URL",
		Short: "Write the tuples, schema or validation file in FILE; print the consistency token",
		Long: `Write the content of a file to the tenant. Existing tuples are replaced, and other tuples stay.

  tuples           One per line, as text or in the format of "pemba tuple read --json". Blank
                   lines and lines that begin with "//" are skipped. If a tuple appears twice,
                   the later line counts. The schema must already exist.
  a schema         It replaces the tenant's schema, as with "pemba schema write".
  validation file  Its schema, and then its tuples. Nothing is written if the schema is invalid
                   or does not allow one of the tuples. The assertions are not used.

` + cli.FileKindHelp + `

All input is read before the first tuple is written; large standard input is copied to a
temporary file in $TMPDIR. Truncated input is refused: an export without its last line, or
a last line without a newline.

` + orderHelp + `
There is also a warning if a validation file changes the schema of a tenant that has tuples.

The tuples are written in atomic batches, one after the other. The cluster stores the
progress under the ID of the import, which is derived from the content and the name of
the file. After a failure of the connection or a server, the import continues
automatically as long as a server answers within --timeout. After that, --resume
continues after the last durable batch.

` + moveHelp,
		Example: `  pemba import examples/cloud.yaml
  pemba import all.tuples --resume
  generate | pemba import - --id night-2024-05-01
  pemba import --from-spicedb spicedb:50051 --from-tls --from-key-file spicedb.key --follow
  pemba import --from-openfga https://openfga:8080 --from-key-file openfga.key --follow`,
	}, cli.DetectFileKind)
	new(moveOptions).add(env, cmd)
	return cmd
}

// importCommand completes a command that imports a file of the kind that detect returns.
func importCommand(env *cli.Env, cmd *cobra.Command, detect func(name string, data *io.SectionReader) cli.FileKind) *cobra.Command {
	o := &importOptions{}
	o.add(cmd)
	cmd.Args = cli.ExactArgs(1)
	return env.TenantCommand(cmd, func(ctx context.Context, s *cli.Servers, args []string) error {
		name := args[0]
		data, release, err := env.OpenRereadable(ctx, name)
		if err != nil {
			return err
		}
		defer release()
		kind := detect(name, data)
		if kind == cli.TupleFile {
			return importTuples(ctx, env, s, cmd, o, name, data)
		}
		text, err := cli.ReadAll(name, data)
		if err != nil {
			return err
		}
		if kind == cli.SchemaFile {
			return importSchema(ctx, env, s, cmd, name, string(text))
		}
		in, err := parseValidationFile(name, text)
		if err != nil {
			return err
		}
		return runImport(ctx, env, s, cmd, o, in)
	})
}

func importSchema(ctx context.Context, env *cli.Env, s *cli.Servers, cmd *cobra.Command, name, text string) error {
	if err := cli.RefuseFlags(cmd, "with a schema file", "id", "resume", "batch"); err != nil {
		return err
	}
	source := validationfile.NewSchema(name, text, 1)
	if err := source.ResolveImports(); err != nil {
		return err
	}
	if _, _, errs := source.Check(); len(errs) > 0 {
		return errs
	}
	return cli.WriteSchemaAndPrint(ctx, env, s, source.Text)
}

// parseValidationFile returns the schema and the tuples of a validation file.
func parseValidationFile(name string, data []byte) (*importInput, error) {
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
