package cli

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/pemba-authz/pemba/internal/system"
)

// An AtomicFile is an output file whose name the user passed in a flag. If it is a regular file, Commit
// replaces it atomically; see [system.OutputFile]. If it is a terminal, as /dev/stdout may be, control
// characters are escaped.
type AtomicFile struct {
	*system.OutputFile
	out io.Writer
}

// NewAtomicFile opens an AtomicFile. The caller must call Commit or Discard.
func NewAtomicFile(name string) (*AtomicFile, error) {
	f, err := system.CreateOutputFile(name)
	if err != nil {
		return nil, err
	}
	stdio := IO{Out: &Escaper{Raw: f.File}}
	return &AtomicFile{OutputFile: f, out: stdio.Data()}, nil
}

// Write writes p to the file. It escapes control characters if the file is a terminal.
func (f *AtomicFile) Write(p []byte) (int, error) { return f.out.Write(p) }

// WriteString writes s to the file. It escapes control characters if the file is a terminal.
func (f *AtomicFile) WriteString(s string) (int, error) { return f.Write([]byte(s)) }

// ReplaceFile creates or replaces the named file through an AtomicFile.
func ReplaceFile(name, text string) error {
	f, err := NewAtomicFile(name)
	if err != nil {
		return err
	}
	defer f.Discard()
	if _, err := f.WriteString(text); err != nil {
		return f.WrapError(err)
	}
	return f.Commit()
}

// CreateSecret creates a file that only its owner may read. It fails if the file exists.
func CreateSecret(name string) (*os.File, error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if errors.Is(err, os.ErrExist) {
		return nil, fmt.Errorf("%s exists and is not overwritten; use another file", name)
	}
	if err != nil {
		return nil, fmt.Errorf("write %s: %w", name, system.RootCause(err))
	}
	return f, nil
}
