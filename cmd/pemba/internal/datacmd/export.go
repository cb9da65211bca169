package datacmd

import (
	"bufio"
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph/validationfile"
)

// exportOptions are the flags of "pemba tuple export".
type exportOptions struct {
	cli.ConsistencyFlags
	out        string
	schemaFile string
	filter     string
}

func newTupleExportCommand(env *cli.Env) *cobra.Command {
	o := &exportOptions{}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "export",
		Short: "Print all tuples of the tenant at one revision",
		Long: `Print all tuples of the tenant at one revision, one per line, in the format of "pemba
import". Expired tuples are omitted. If the connection drops, the export resumes
automatically. --filter exports only the tuples that match a filter (see
"pemba tuple read").

The first and last lines are comments with the number of tuples and a checksum, so
that "pemba import" can reject a truncated or corrupt export. To edit an export,
delete its first line. Exports with --json have no such lines.

With --out, the command prints the consistency token of the revision, from which
"pemba tuple watch --start-token TOKEN" can continue. An existing file is replaced atomically
at the end and keeps its mode; links, pipes and devices are opened and written.`,
		Example: `  pemba tuple export > all.tuples
  pemba tuple export --out all.tuples --schema-file schema.zed
  pemba tuple export --json --latest`,
		Args: cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error { return runExport(ctx, env, s, o) })
	cmd.Flags().StringVar(&o.out, "out", "", "write the tuples to this `FILE` and print the token")
	cmd.Flags().StringVar(&o.filter, "filter", "", "only tuples that match this `FILTER`")
	cmd.Flags().StringVar(&o.schemaFile, "schema-file", "", "write the schema to this `FILE`, as a validation file if it has constraints")
	o.Add(cmd)
	return cmd
}

// runExport writes the export to standard output or to the --out file. If the schema goes to a regular file,
// that file is replaced only after all tuples have been written.
func runExport(ctx context.Context, env *cli.Env, s *cli.Servers, o *exportOptions) error {
	consistency, err := o.Consistency()
	if err != nil {
		return err
	}
	filter, err := parseOptionalFilter(o.filter)
	if err != nil {
		return err
	}

	e := &exportPrinter{env: env, servers: s, request: client.ExportRequest{Filter: filter, Consistency: consistency}, schemaFile: o.schemaFile}
	defer func() {
		if e.schema != nil {
			e.schema.Discard()
		}
	}()

	if o.out == "" {
		if !cli.IsTerminal(env.Out) {
			e.progress = env.NewProgress("tuples")
		}
		if err := e.writeTo(ctx, env.Data()); err != nil {
			return err
		}
		return e.commitSchema()
	}

	if o.out == o.schemaFile {
		return fmt.Errorf("--out and --schema-file are both %s; use two files", o.out)
	}
	file, err := cli.NewAtomicFile(o.out)
	if err != nil {
		return err
	}
	defer file.Discard()

	e.progress = env.NewProgress("tuples")
	if err := e.writeTo(ctx, file); err != nil {
		return err
	}
	if err := file.Commit(); err != nil {
		return err
	}
	if err := e.commitSchema(); err != nil {
		return err
	}

	if env.JSON {
		return cli.PrintJSON(env.Out, map[string]any{"tuple_count": e.count, "consistency_token": e.token})
	}
	_, err = fmt.Fprintln(env.Out, e.token)
	return err
}

// exportBufferBytes is the size of an export's output buffer.
const exportBufferBytes = 64 << 10

// An exportPrinter prints an export, and optionally writes its schema to a file.
type exportPrinter struct {
	env      *cli.Env
	servers  *cli.Servers
	request  client.ExportRequest
	progress *cli.Progress

	// schemaFile names the output file for the schema, or is empty if none was requested. The schema field is
	// the pending replacement for that file until commitSchema is called. It may be nil.
	schemaFile string
	schema     *cli.AtomicFile

	// token is the consistency token of the exported view. It is empty until the first part arrives.
	token string
	count int64
}

// writeTo writes the whole export to w. In the text format, it adds begin and end lines, so that an import
// can detect truncation.
func (e *exportPrinter) writeTo(ctx context.Context, w io.Writer) error {
	if e.env.JSON {
		return e.printTuples(ctx, w)
	}
	if _, err := fmt.Fprintln(w, cli.ExportBegin); err != nil {
		return err
	}
	sum := cli.NewExportSum()
	if err := e.printTuples(ctx, io.MultiWriter(w, sum)); err != nil {
		return err
	}
	_, err := fmt.Fprintln(w, sum.End())
	return err
}

// printTuples runs the export and prints its tuples to w.
func (e *exportPrinter) printTuples(ctx context.Context, w io.Writer) error {
	defer func() { e.progress.Done(e.count) }()
	out := bufio.NewWriterSize(w, exportBufferBytes)
	for part, err := range e.servers.Export(ctx, e.request) {
		if err != nil {
			return e.servers.WrapError(err)
		}
		if e.token == "" && e.schemaFile != "" {
			if err := e.writeSchema(part); err != nil {
				return err
			}
		}
		e.token = part.ConsistencyToken
		e.count += int64(len(part.Tuples))
		e.progress.Show(e.count)
		if err := printTuples(e.env.IO, out, part.Tuples); err != nil {
			return err
		}
	}
	return nil
}

// writeSchema writes the schema to e.schemaFile. A pipe or device is written immediately. A regular file is
// not replaced until commitSchema is called, so that a failed export leaves the previous schema file intact.
func (e *exportPrinter) writeSchema(part client.ExportPart) (err error) {
	text := cli.WithFinalNewline(part.Schema)
	if constraints := cli.ConstraintSet(part.Constraints); !constraints.IsEmpty() {
		text, err = validationfile.Print(part.Schema, constraints)
		if err != nil {
			return err
		}
	}
	f, err := cli.NewAtomicFile(e.schemaFile)
	if err != nil {
		return err
	}
	if _, err := f.WriteString(text); err != nil {
		f.Discard()
		return f.WrapError(err)
	}
	if !f.IsTemporary {
		return f.Commit()
	}
	e.schema = f
	return nil
}

func (e *exportPrinter) commitSchema() error {
	if e.schema == nil {
		return nil
	}
	return e.schema.Commit()
}
