package datacmd

import (
	"bufio"
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// exportOptions say where an export goes.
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
import". Expired tuples are omitted. If the connection breaks, the export resumes
automatically. --filter exports only the tuples that match a filter (see "pemba tuple
read").

The first and the last line are comments with the number of tuples and a checksum, so
that "pemba import" can refuse a truncated or damaged export. To edit an export,
delete its first line. Exports with --json have no such lines.

With --out, the command prints the consistency token of the revision, from which
"pemba tuple watch --from TOKEN" can continue. An existing file is replaced atomically
at the end and keeps its mode; links, pipes and devices are opened and written.`,
		Example: `  pemba tuple export > all.tuples
  pemba tuple export --out all.tuples --schema-file schema.zed
  pemba tuple export --json --latest`,
		Args: cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error { return runExport(ctx, env, s, o) })
	cmd.Flags().StringVar(&o.out, "out", "", "write the tuples to this `FILE` and print the token")
	cmd.Flags().StringVar(&o.filter, "filter", "", "only tuples that match this `FILTER`")
	cmd.Flags().StringVar(&o.schemaFile, "schema-file", "", "write the schema to this `FILE`")
	o.Add(cmd)
	return cmd
}

func runExport(ctx context.Context, env *cli.Env, s *cli.Servers, o *exportOptions) error {
	consistency, err := o.Message()
	if err != nil {
		return err
	}
	e := &export{env: env, consistency: consistency, schemaFile: o.schemaFile}
	if e.filter, err = cli.OptionalFilter(o.filter); err != nil {
		return err
	}
	defer func() {
		if e.schema != nil {
			e.schema.Discard()
		}
	}()
	if o.out == "" {
		if !cli.IsTerminal(env.Out) {
			e.progress = env.NewProgress("tuples")
		}
		if err := e.writeTo(ctx, s, env.Out); err != nil {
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
	if err := e.writeTo(ctx, s, file); err != nil {
		return err
	}
	if err := file.Commit(); err != nil {
		return err
	}
	if err := e.commitSchema(); err != nil {
		return err
	}
	if env.JSON {
		return cli.PrintJSON(env.Out, map[string]any{"tuples": e.count, "token": e.token})
	}
	_, err = fmt.Fprintln(env.Out, e.token)
	return err
}

// bufferBytes is what a command that prints much writes at a time.
const bufferBytes = 64 << 10

// export prints all tuples of a tenant.
type export struct {
	env         *cli.Env
	consistency *pb.Consistency
	filter      *pb.TupleFilter // nil = all
	schemaFile  string          // "" = the schema is not wanted
	schema      *cli.AtomicFile // replaces schemaFile at the end; nil = nothing to replace
	out         *bufio.Writer
	progress    *cli.Progress

	cursor string // behind the last tuple
	token  string // of the view, "" = nothing has come yet
	count  int64
}

// writeTo writes the whole export to w, in text form with its first and its last line.
func (e *export) writeTo(ctx context.Context, s *cli.Servers, w io.Writer) error {
	if e.env.JSON {
		e.out = bufio.NewWriterSize(w, bufferBytes)
		return e.run(ctx, s)
	}
	sum := cli.NewExportSum()
	e.out = bufio.NewWriterSize(io.MultiWriter(w, sum), bufferBytes)
	if _, err := fmt.Fprintln(w, cli.ExportBegin); err != nil {
		return err
	}
	if err := e.run(ctx, s); err != nil {
		return err
	}
	_, err := fmt.Fprintln(w, sum.End())
	return err
}

// run prints the tuples to e.out.
func (e *export) run(ctx context.Context, s *cli.Servers) error {
	f := &cli.Stream[pb.TupleServiceClient, pb.ExportRequest, pb.ExportResponse]{
		Client: pb.NewTupleServiceClient, Method: pb.TupleServiceClient.Export,
		NextRequest: e.request, Handle: e.handle,
	}
	err := f.Run(ctx, s)
	e.progress.Done(e.count)
	if flushErr := e.out.Flush(); err == nil {
		err = flushErr
	}
	return err
}

func (e *export) request() *pb.ExportRequest {
	if e.token != "" {
		if e.cursor == "" {
			return nil
		}
		e.consistency = nil // the cursor names the view
	}
	return &pb.ExportRequest{Tenant: e.env.Tenant, Consistency: e.consistency, Cursor: e.cursor, Filter: e.filter}
}

func (e *export) handle(reply *pb.ExportResponse) error {
	if e.token == "" && e.schemaFile != "" {
		if err := e.writeSchema(cli.WithFinalNewline(reply.GetSchema())); err != nil {
			return err
		}
	}
	e.token, e.cursor = reply.GetToken(), reply.GetCursor()
	e.count += int64(len(reply.GetTuples()))
	e.progress.Show(e.count)
	return printTuples(e.env.IO, e.out, reply.GetTuples())
}

// writeSchema writes the schema before the tuples. The reader of a pipe gets it at once, but a regular file
// is not replaced before commitSchema, so that an export that fails leaves the schema of the previous one.
func (e *export) writeSchema(text string) error {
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

func (e *export) commitSchema() error {
	if e.schema == nil {
		return nil
	}
	return e.schema.Commit()
}
