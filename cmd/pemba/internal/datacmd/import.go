package datacmd

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph/validationfile"
	"github.com/pemba-authz/pemba/internal/system"
)

// NewImportCommand returns "pemba import".
func NewImportCommand(env *cli.Env) *cobra.Command {
	options := &importOptions{}
	cmd := &cobra.Command{
		Use:   "import FILE",
		Short: "Write the tuples, schema or validation file in FILE; print the consistency token",
		Long: `Write the content of a file to the tenant. Matching tuples are replaced, and others are kept.

  tuples           One per line, as text or in the format of "pemba tuple read --json". Blank
                   lines and lines that begin with "//" are skipped. If a tuple appears twice,
                   the later line wins. The schema must already exist.
  a schema         It replaces the tenant's schema, as with "pemba schema write".
  validation file  Its schema and constraints, and then its tuples. Nothing is written if the
                   schema is invalid or does not allow a tuple, or if a test or invariant fails.
                   A file with only relationships counts as tuples, and leaves the schema as it is.
  OpenFGA's files  A model is written like a schema, and tuples like other tuples. A store file
                   creates a new store if its tests pass, and the command prints the store's
                   ID, which --store-id can choose. With --tenant, the file is written to that
                   tenant like a validation file.

A schema change needs the same confirmation as in "pemba schema write", whose help describes
--allow. The tuples in a validation file are test data, so the command prompts before adding them
to a tenant that already has tuples. Without a terminal, pass --allow tuples. This also applies to
--resume, which starts from the beginning if there is nothing to resume.

` + cli.FileKindHelp + `

All input is read before the first tuple is written; large standard input is copied to a
temporary file in $TMPDIR. Truncated input is rejected: an export without its last line, or
a last line without a newline. An unedited export in text form implies --allow-older-models.

` + orderHelp + `
There is also a warning if a validation file changes the schema of a tenant that has tuples.
An import into an empty tenant gives no such warning, so use the tenant only once it is complete.

The tuples are written in sequential atomic batches. The cluster stores the progress under the
import ID, which is derived from the file's name and content. After a connection or server
failure, the import continues automatically as long as a server responds within --timeout. After
that, --resume continues after the last durable batch.

To copy data from a running SpiceDB or OpenFGA, use "pemba migrate".`,
		Example: `  pemba import examples/cloud.yaml
  pemba import all.tuples --resume
  generate | pemba import - --id night-2024-05-01`,
		Args: cli.ExactArgs(1),
	}

	cmd.Flags().StringVar(&options.id, "id", "", "import ID, for --resume (default: derived from the input)")
	cmd.Flags().BoolVar(&options.resume, "resume", false, "resume after the last durable batch of the import with this ID")
	cmd.Flags().IntVar(&options.batch, "batch-size", defaultBatch, "tuples per atomic write, 1 to 10,000")
	addOlderModelsFlag(cmd, &options.allowOlderModels)
	addEpochExpiryFlag(cmd, &options.allowEpochExpiry)
	options.gate.AddFlags(cmd, cli.RiskTuples)
	env.AddFileFlags(cmd)
	env.AddReasonFlag(cmd)
	cmd.Flags().StringVar(&options.storeID, "store-id", "", "`ID` of the store that a store file creates")

	return env.TenantCommand(cmd, func(ctx context.Context, s *cli.Servers, args []string) error {
		return importFile(ctx, env, s, cmd, options, args[0])
	})
}

// importOptions holds the flags of "pemba import".
type importOptions struct {
	id     string
	resume bool
	batch  int
	gate   cli.SchemaGate
	// storeID is the ID of the OpenFGA store to create if the input is an OpenFGA store file.
	storeID string

	allowOlderModels bool
	allowEpochExpiry bool
}

// importInput is the content of a file of tuples or of a validation file.
type importInput struct {
	// name is the name of the file, or "-" for standard input.
	name string

	// digest is a hash of the file's content.
	digest []byte

	// schema is the schema to write before importing the tuples. It is empty if the file has only tuples.
	schema string
	// constraints are written with the schema. If nil, the tenant's constraints are left unchanged.
	constraints *client.Constraints
	tuples      inputs

	// isExport is true if the file is a text export from "pemba tuple export".
	isExport bool

	// comparedAt is the consistency token from the SchemaGate's review. The new schema is written only if the
	// tenant's schema has not changed since that review.
	comparedAt string
}

// importFile imports a file of any kind.
func importFile(ctx context.Context, env *cli.Env, servers *cli.Servers, cmd *cobra.Command, options *importOptions, name string) error {
	data, release, err := env.OpenRereadable(ctx, name)
	if err != nil {
		return err
	}
	defer release()
	file, err := validationfile.Read(name, data, env.FileOptions)
	if err != nil {
		return err
	}

	if file.Kind == validationfile.OpenFGAStoreFile && env.Tenant == "" {
		return importOpenFGAStore(ctx, env, servers, cmd, options, file)
	}
	if err := cli.RejectFlags(cmd, "with --tenant, or with a file that is not a store file", "store-id"); err != nil {
		return err
	}

	var in *importInput
	switch {
	case file.Kind == validationfile.SchemaFile || file.Kind == validationfile.ModelFile:
		return importSchema(ctx, env, servers, cmd, &options.gate, file)
	case file.Kind == validationfile.TupleFile:
		in, err = readTupleFile(ctx, name, data)
	default:
		in, err = readValidationFile(ctx, file, data)
	}
	if err != nil {
		return err
	}

	servers = servers.Retrying()
	if err := checkBatch(options.batch); err != nil {
		return err
	}

	if file.HasSchema() {
		in.constraints = cli.ConstraintsOf(file)
		in.comparedAt, err = options.gate.Review(ctx, env, servers, cli.SchemaWrite{File: file, WithTuples: true})
	} else {
		err = cli.RejectFlags(cmd, "with a file that has no schema", "allow", "dry-run")
	}
	if err != nil {
		return err
	}

	return importTuples(ctx, env, servers, cmd, options, in)
}

func importSchema(ctx context.Context, env *cli.Env, s *cli.Servers, cmd *cobra.Command, gate *cli.SchemaGate, file *validationfile.File) error {
	if err := cli.RejectFlags(cmd, "with a schema file", "id", "resume", "batch-size", "allow-older-models"); err != nil {
		return err
	}
	return gate.Write(ctx, env, s, file)
}

// readValidationFile validates a file that has been parsed into memory, such as a validation file or an
// OpenFGA store file, and returns its schema and tuples.
func readValidationFile(ctx context.Context, file *validationfile.File, data *io.SectionReader) (*importInput, error) {
	text, err := cli.ReadAll(file.Name, data)
	if err != nil {
		return nil, err
	}
	// A missing final newline suggests a truncated file. There are two exceptions: JSON that parses must be
	// complete, and many published OpenFGA store files lack the newline.
	if !bytes.HasSuffix(text, []byte("\n")) && !json.Valid(text) && file.Kind != validationfile.OpenFGAStoreFile {
		return nil, &validationfile.Error{Name: file.Name, Line: 1 + bytes.Count(text, []byte("\n")), Text: cli.ErrNoFinalNewline.Error()}
	}
	if file.HasSchema() {
		if _, _, err := file.Check(); err != nil {
			return nil, err
		}
	}
	digest := sha256.New()
	digest.Write(text)
	for _, t := range file.Tuples {
		if t.File != file.Name {
			digest.Write([]byte(t.Text + "\n"))
		}
	}
	return &importInput{name: file.Name, digest: digest.Sum(nil), schema: file.Schema.Text, tuples: cli.TupleLines(ctx, file, data, file.Name)}, nil
}

// readTupleFile prepares a tuple file for import. It only hashes the file. The tuples are parsed later, as
// they are imported.
func readTupleFile(ctx context.Context, name string, data *io.SectionReader) (*importInput, error) {
	digest := sha256.New()
	if _, err := io.Copy(digest, io.NewSectionReader(data, 0, data.Size())); err != nil {
		return nil, fmt.Errorf("read %s: %w", name, system.RootCause(err))
	}
	nameInErrors := name
	if name == "-" {
		nameInErrors = ""
	}
	return &importInput{name: name, digest: digest.Sum(nil), tuples: cli.FileLines(ctx, data, nameInErrors), isExport: cli.IsExport(data)}, nil
}

// importTuples imports the schema and the tuples of the input, and prints the result.
func importTuples(ctx context.Context, env *cli.Env, servers *cli.Servers, cmd *cobra.Command, options *importOptions, input *importInput) error {
	// Create the progress line only after planning, so that the planning time does not lower the displayed
	// rate.
	var progress *cli.Progress
	plan, err := bulk.NewPlan(ctx, servers.Client, parseUpdates(input.tuples, bulk.OpTouch), bulk.Config{
		BatchSize:            options.batch,
		Schema:               input.schema,
		Constraints:          input.constraints,
		SchemaUnchangedSince: input.comparedAt,
		AllowUnsafe:          true,
		AllowOlderModels:     options.allowOlderModels || input.isExport,
		AllowEpochExpiry:     options.allowEpochExpiry,
		Progress: func(p bulk.Progress) {
			progress.Begin(int64(p.Resumed))
			progress.Show(int64(p.Written))
		},
	})
	if err != nil {
		return wrapBatchError(servers, err)
	}

	if !plan.IsFirst() {
		cli.WarnOfHazards(env.IO, plan.Hazards()...)
	}
	if options.gate.DryRun {
		return nil
	}

	// The default ID is the first 8 bytes of the digest, followed by the name of the file.
	id := cmp.Or(options.id, fmt.Sprintf("%.8x-%s", input.digest, nameForID(input.name)))
	progress = env.NewProgress("tuples")
	result, err := plan.Import(ctx, bulk.ImportConfig{ID: id, Resume: options.resume})
	progress.Done(int64(result.Written))
	for _, w := range result.SchemaWarnings {
		cli.PrintSchemaWarning(env.IO, w)
	}

	switch {
	case err == nil:
		return printResult(env.IO, result)
	case errors.As(err, new(*bulk.SchemaError)):
		return servers.WrapSchemaError(err)
	case result.Written == 0 && !cli.IsUnknownOutcome(err):
		return wrapBatchError(servers, err)
	}

	if input.schema != "" && !options.gate.Allow.Covers(cli.Risk{Kind: cli.RiskTuples}) {
		// A resumed import will find tuples in the tenant, so the suggested command needs "--allow tuples".
		if err := cmd.Flags().Set("allow", string(cli.RiskTuples)); err != nil {
			return err
		}
	}

	// After a permanent error, the user will edit the file before resuming. That changes the default ID,
	// which includes a hash of the file, so the suggested command must give the ID explicitly.
	needsID := options.id != "" || !client.IsTemporary(err)
	return &cli.HintError{
		Err:      withCount(wrapBatchError(servers, err), result.Written, "written"),
		Hint:     "resume with: " + resumeCommand(cmd, input.name, id, needsID),
		OnSignal: true,
	}
}

var notAllowedInID = regexp.MustCompile(`[^A-Za-z0-9._-]+`)

// nameForID converts a file's base name for use in an import ID. It replaces invalid characters with "-" and
// limits the length.
func nameForID(file string) string {
	const maxBytes = 100
	name := notAllowedInID.ReplaceAllString(filepath.Base(file), "-")
	return name[:min(len(name), maxBytes)]
}

// resumeCommand returns the command line that continues an import, with --id if needsID is set.
func resumeCommand(cmd *cobra.Command, file, id string, needsID bool) string {
	words := []string{cmd.CommandPath(), cli.ShellWord(file)}
	words = append(words, cli.GivenFlags(cmd, func(name string) bool { return name != "id" && name != "resume" })...)
	if needsID {
		words = append(words, "--id", cli.ShellWord(id))
	}
	return strings.Join(append(words, "--resume"), " ")
}
