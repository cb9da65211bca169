package cli

import (
	"context"
	"fmt"
	"io"
	"iter"
	"os"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/graph/validationfile"
	"github.com/pemba-authz/pemba/internal/system"
)

// FileKindHelp is a help paragraph that describes how validationfile.Read detects the type of a file.
const FileKindHelp = `The file type is detected from the content ("-" reads standard input): a schema, a validation
file, tuples, or an OpenFGA model (DSL, JSON or fga.mod), store file or tuple file. Any files it
references must be in or below its directory, or be .zed or .fga files in its Git repository,
unless --allow-external-files is set.`

// AddFileFlags adds the flags that set FileOptions.
func (stdio *IO) AddFileFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&stdio.FileOptions.AllowExternalFiles, "allow-external-files", false, "let a file refer to files outside its directory")
}

// ReadSchemaFile reads any kind of file that contains a schema. The name "-" means standard input. A file
// that contains only tuples is an error.
func (stdio *IO) ReadSchemaFile(ctx context.Context, name string) (*validationfile.File, error) {
	data, release, err := stdio.OpenRereadable(ctx, name)
	if err != nil {
		return nil, err
	}
	defer release()
	file, err := validationfile.Read(name, data, stdio.FileOptions)
	if err != nil {
		return nil, err
	}
	return file, file.RequireSchema()
}

// TupleLines yields the tuples in a parsed file. The file must come from calling validationfile.Read on the
// same data. For a plain list of tuples, errors are prefixed with the given name, which is empty for standard
// input.
func TupleLines(ctx context.Context, file *validationfile.File, data *io.SectionReader, name string) iter.Seq2[Input, error] {
	if file.Kind == validationfile.TupleFile {
		return FileLines(ctx, data, name)
	}
	return func(yield func(Input, error) bool) {
		for _, t := range file.Tuples {
			if !yield(Input{Text: t.Text, File: t.File, Line: t.Line}, nil) {
				return
			}
		}
	}
}

// OpenRereadable opens a file so that it can be read several times. The name "-" means standard input.
// Anything other than a regular file is first read to its end. The caller must call the release function when
// done.
func (stdio *IO) OpenRereadable(ctx context.Context, name string) (data *io.SectionReader, release func(), err error) {
	if name == "-" {
		data, release, err = system.Spool(ctx, stdio.In)
		if err != nil {
			return nil, nil, fmt.Errorf("read standard input: %w", err)
		}
		return data, release, nil
	}
	file, err := os.Open(name)
	if err == nil {
		if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
			return io.NewSectionReader(file, 0, info.Size()), func() { file.Close() }, nil
		}
		defer file.Close()
		data, release, err = system.Spool(ctx, file)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read %s: %w", name, system.RootCause(err))
	}
	return data, release, nil
}

// ReadAll returns the whole content of a file that OpenRereadable has opened.
func ReadAll(name string, data *io.SectionReader) ([]byte, error) {
	text, err := io.ReadAll(io.NewSectionReader(data, 0, data.Size()))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, system.RootCause(err))
	}
	return text, nil
}

// FileLines yields the lines of a file that was opened with OpenRereadable. It filters and verifies them as
// ReadLines does. Each iteration starts again at the first line. Errors are prefixed with name, which is
// empty for standard input.
func FileLines(ctx context.Context, data *io.SectionReader, name string) iter.Seq2[Input, error] {
	return func(yield func(Input, error) bool) {
		yieldLines(ctx, io.NewSectionReader(data, 0, data.Size()), name, yield)
	}
}
