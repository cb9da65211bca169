package validationfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/pemba-authz/pemba/internal/system"
)

// Options configures Read.
type Options struct {
	// AllowExternalFiles lets a file refer to files outside its directory, whether through "..", an absolute
	// path or a symbolic link. By default, such a reference is an error, unless it leads to a .zed or .fga
	// file in the same Git repository. Without this rule, a file in a pull request could leak any file on the
	// CI machine through error messages.
	AllowExternalFiles bool

	// Overlay optionally lets an editor supply the unsaved content of a referenced file. It is called only if
	// the file is permitted to be read. The file need not exist on disk.
	Overlay func(name string) (content string, ok bool)
}

// Read recognizes the kind of the named file, and parses it. It also reads the files that this file refers
// to. If the name is "-", their paths are relative to the working directory. If a file is invalid, the error
// is an *Error.
//
// Read does not read the lines of a TupleFile, which may not fit into memory. Callers must either stream such
// a file, or reject it with RequireSchema.
func Read(name string, data *io.SectionReader, o Options) (*File, error) {
	format := recognize(name, data)
	f := &File{Name: name, Kind: format.kind, files: directory{path: filepath.Dir(name), Options: o}}
	if f.Kind == TupleFile {
		return f, nil
	}

	text, err := readAll(data)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, system.RootCause(err))
	}
	if err := requirePlainText(name, text); err != nil {
		return nil, err
	}

	switch f.Kind {
	case ValidationFile:
		return parse(f, text)
	case OpenFGAStoreFile:
		err = f.parseOpenFGAStore(text)
	case OpenFGATupleFile:
		f.Tuples, err = parseOpenFGATuples(name, text, format.syntax)
	default:
		err = f.setSchema(name, text)
	}
	if err != nil {
		return nil, err
	}
	return f, nil
}

// Parse is like Read, for a file in memory that must have a schema.
func (o Options) Parse(name string, data []byte) (*File, error) {
	return withSchema(Read(name, inMemory(data), o))
}

// ParseText parses a validation file that does not come from the file system, such as one in a request. It
// never reads other files, so it rejects schemaFile and does not resolve imports.
func ParseText(data []byte) (*File, error) { return withSchema(parse(&File{isText: true}, data)) }

// withSchema wraps the result of a parser, and returns an error if the file has no schema.
func withSchema(f *File, err error) (*File, error) {
	if err != nil {
		return nil, err
	}
	if err := f.RequireSchema(); err != nil {
		return nil, err
	}
	return f, nil
}

// HasSchema reports whether the file has a schema or a model. Other files have only tuples.
func (f *File) HasSchema() bool { return f.Schema.Text != "" }

// RequireSchema returns an *Error if the file has no schema.
func (f *File) RequireSchema() error {
	if f.HasSchema() {
		return nil
	}
	return &Error{Name: f.Name, Line: 1, Text: `the file has no schema; if it has only tuples, write them with "pemba import"`}
}

// setSchema sets the schema of f from the content of a schema file or an OpenFGA model file.
func (f *File) setSchema(name string, data []byte) error {
	switch kind := Recognize(name, inMemory(data)); {
	case firstLine(inMemory(data)) == "":
		return &Error{Name: name, Line: 1, Text: "the file has no schema: it is empty, or has only comments"}
	case kind == ModelFile:
		return f.setModel(name, data, 1)
	case kind != SchemaFile:
		return &Error{Name: name, Line: 1, Text: fmt.Sprintf("expected a schema, but this is %s", kind)}
	}
	f.Schema = NewSchema(name, string(data), 1)
	return f.Schema.resolveImports(f.files)
}

func inMemory(data []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data)))
}

// readAll returns the content of a file without a byte order mark.
func readAll(data *io.SectionReader) ([]byte, error) {
	text, err := io.ReadAll(io.NewSectionReader(data, 0, data.Size()))
	return bytes.TrimPrefix(text, []byte(byteOrderMark)), err
}

// requirePlainText returns an *Error if text is UTF-16 or contains a lone carriage return. An editor shows a
// lone carriage return as a line break, but a comment does not end there. The comment would therefore hide
// what looks like the next line.
func requirePlainText(name string, text []byte) error {
	if bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff")) {
		return &Error{Name: name, Line: 1, Text: "the file is in UTF-16; save it as UTF-8"}
	}
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if _, rest, found := bytes.Cut(line, []byte("\r")); found && len(bytes.TrimLeft(rest, "\r\n")) > 0 {
			return &Error{Name: name, Line: number, Text: "a carriage return is not followed by a line feed; end lines with LF or CRLF"}
		}
	}
	return nil
}

// A directory reads referenced files, and confines them to one directory tree. The tree's root is the
// directory of the file that the user has named.
type directory struct {
	path string
	Options
}

var errExternalFile = errors.New("the path leads out of the directory of the file that was named, " +
	"and not to a .zed or .fga file of its Git repository; allow that with --allow-external-files")

// resolve returns the file name for a path that appears in another file. A relative path is resolved against
// the referring file's directory.
func resolve(referrer, path string) string {
	if filepath.IsAbs(path) {
		return filepath.Clean(path)
	}
	return filepath.Join(filepath.Dir(referrer), path)
}

// read reads a file that another file refers to. File system errors omit the file's name, so that callers can
// report the path as the user wrote it.
func (d directory) read(referrer, path string) (name string, data []byte, err error) {
	name = resolve(referrer, path)
	switch {
	case d.AllowExternalFiles:
		data, err = readRegularFile(name, os.Stat, os.ReadFile)
	case filepath.IsAbs(path):
		err = errExternalFile
	default:
		data, err = d.readInside(name)
		if errors.Is(err, errExternalFile) {
			data, err = d.readInRepository(name)
		}
	}

	if d.Overlay != nil && (err == nil || errors.Is(err, os.ErrNotExist)) {
		if content, ok := d.Overlay(name); ok {
			data, err = []byte(content), nil
		}
	}
	if err != nil {
		return "", nil, system.RootCause(err)
	}

	if err := requirePlainText(name, data); err != nil {
		return "", nil, err
	}
	return name, bytes.TrimPrefix(data, []byte(byteOrderMark)), nil
}

// readInside reads a file that must be in the directory or below it.
func (d directory) readInside(name string) ([]byte, error) {
	relative, err := filepath.Rel(d.path, name)
	if err != nil {
		return nil, errExternalFile
	}
	root, err := os.OpenRoot(d.path)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	data, err := readRegularFile(relative, root.Stat, root.ReadFile)
	// Package os does not export its error for a path that escapes a Root. Recognize it as the only PathError
	// without an Errno.
	if errors.As(err, new(*os.PathError)) && !errors.As(err, new(syscall.Errno)) {
		return nil, errExternalFile
	}
	return data, err
}

// readInRepository reads a .zed or .fga file from the Git repository that contains d.path. It checks the
// extension after resolving symbolic links, because a repository may also contain secrets, such as the token
// in .git/config.
func (d directory) readInRepository(name string) ([]byte, error) {
	target, targetErr := realPath(name)
	root, rootErr := realPath(d.path)
	if extension := filepath.Ext(target); targetErr != nil || rootErr != nil || (extension != ".zed" && extension != ".fga") {
		return nil, errExternalFile
	}
	for {
		if _, err := os.Lstat(filepath.Join(root, ".git")); err == nil {
			return directory{path: root}.readInside(target)
		}
		if root == filepath.Dir(root) {
			return nil, errExternalFile
		}
		root = filepath.Dir(root)
	}
}

// realPath returns the absolute path of a file, with symbolic links resolved. If the file does not exist, it
// resolves the part of the path that does.
//
// All other errors must be returned rather than ignored. For example, a path may be too long to resolve here,
// yet os.Root could still follow it to any file.
func realPath(name string) (string, error) {
	absolute, err := filepath.Abs(name)
	if err != nil {
		return "", err
	}
	existing := absolute
	for existing != filepath.Dir(existing) {
		if _, err := os.Stat(existing); !errors.Is(err, os.ErrNotExist) {
			break
		}
		existing = filepath.Dir(existing)
	}
	resolved, err := filepath.EvalSymlinks(existing)
	if err != nil {
		return "", err
	}
	return filepath.Join(resolved, strings.TrimPrefix(absolute, existing)), nil
}

// readRegularFile reads a file with the given functions. It rejects pipes and devices, because reading them
// may never end.
func readRegularFile(name string, stat func(string) (os.FileInfo, error), read func(string) ([]byte, error)) ([]byte, error) {
	info, err := stat(name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, errors.New("not a regular file")
	}
	return read(name)
}
