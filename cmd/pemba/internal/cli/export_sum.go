package cli

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"hash"
	"io"
	"iter"
	"strings"
)

// A text export begins and ends with a comment line. The last line holds the number of tuples and their hash,
// so that an import can reject a truncated or corrupt file.
const (
	ExportBegin = "// pemba export; delete this line if you edit the file"
	exportEnd   = "// end of pemba export: "
)

// IsExport reports whether data consists of exactly one text export, with no other lines before or after it.
// It returns false if data cannot be read. It does not verify the checksum; FileLines does that.
func IsExport(data *io.SectionReader) bool {
	lines := bufio.NewScanner(io.NewSectionReader(data, 0, data.Size()))
	// Allow lines that are far longer than any valid tuple.
	lines.Buffer(nil, 16<<20)
	if !lines.Scan() || lines.Text() != ExportBegin {
		return false
	}
	hasEnded := false
	for lines.Scan() {
		line := bytes.TrimSpace(lines.Bytes())
		if hasEnded && len(line) > 0 {
			return false
		}
		hasEnded = hasEnded || bytes.HasPrefix(line, []byte(exportEnd))
	}
	return hasEnded && lines.Err() == nil
}

// An exportSum is a writer that counts and hashes tuples. It expects one tuple per line.
type exportSum struct {
	tuples int
	hash   hash.Hash
}

// NewExportSum returns a writer that counts and hashes an export's tuples, in order to produce the export's
// end line.
func NewExportSum() *exportSum { return &exportSum{hash: sha256.New()} }

func (s *exportSum) Write(lines []byte) (int, error) {
	s.tuples += bytes.Count(lines, []byte("\n"))
	return s.hash.Write(lines)
}

// End returns the last line of the export.
func (s *exportSum) End() string {
	return fmt.Sprintf("%s%s, sha256 %x", exportEnd, TuplesText(s.tuples), s.hash.Sum(nil))
}

// CompleteLines is like FileLines, but yields an error at the end if the file may be truncated. The file must
// finish with an export's end line. The line must have the correct tuple count, but may omit the hash.
func CompleteLines(ctx context.Context, data *io.SectionReader, name string) iter.Seq2[Input, error] {
	return func(yield func(Input, error) bool) {
		sum := NewExportSum()
		for line, err := range FileLines(ctx, data, name) {
			if !yield(line, err) || err != nil {
				return
			}
			_, _ = io.WriteString(sum, line.Text+"\n")
		}
		// Read enough of the file's tail to cover the end line, which is about 120 bytes long.
		const maxTail = 1024
		tail, err := io.ReadAll(io.NewSectionReader(data, max(0, data.Size()-maxTail), maxTail))
		if err == nil {
			text := strings.TrimSpace(string(tail))
			err = sum.requireEnd(strings.TrimSpace(text[strings.LastIndexByte(text, '\n')+1:]))
		}
		if err != nil {
			yield(Input{}, fmt.Errorf("%s: %w", cmp.Or(name, "standard input"), err))
		}
	}
}

// requireEnd checks that the given line is an export's end line, and that it matches the tuples written to s.
// The line may omit the hash.
func (s *exportSum) requireEnd(line string) error {
	switch {
	case line == s.End(), line == exportEnd+TuplesText(s.tuples), line == fmt.Sprintf("%s%d tuples", exportEnd, s.tuples):
		return nil
	case strings.HasPrefix(line, exportEnd):
		return fmt.Errorf("the input is incomplete or corrupt: it has %s, which does not match its last line", TuplesText(s.tuples))
	}
	return fmt.Errorf(`the input may be truncated: its last line must be "%sN tuples", where N is the number of tuples`, exportEnd)
}

// An exportCheck verifies the checksums of exports while an input is read line by line. The input may contain
// several exports, with other lines between them.
type exportCheck struct {
	// sum is the checksum of the export that is being read. It is nil outside of an export.
	sum *exportSum

	// begin is the line number at which the current export begins.
	begin int

	// line is a buffer that is reused for each tuple.
	line []byte
}

// addTuple adds a tuple line to the current export's checksum.
func (c *exportCheck) addTuple(text string) {
	if c.sum != nil {
		c.line = append(append(c.line[:0], text...), '\n')
		_, _ = c.sum.Write(c.line)
	}
}

// addComment handles a comment, which may begin or end an export.
func (c *exportCheck) addComment(text string, line int) error {
	switch {
	case text == ExportBegin:
		if err := c.finish(); err != nil {
			return err
		}
		c.sum = NewExportSum()
		c.begin = line
	case c.sum != nil && strings.HasPrefix(text, exportEnd):
		if text != c.sum.End() {
			return c.errorWithAdvice("the export was corrupted or edited: its last line does not match its tuples")
		}
		c.sum = nil
	}
	return nil
}

// finish returns an error if an export has begun and not ended.
func (c *exportCheck) finish() error {
	if c.sum == nil {
		return nil
	}
	return c.errorWithAdvice("the export is truncated: its last line is missing")
}

func (c *exportCheck) errorWithAdvice(problem string) error {
	return fmt.Errorf("%s; export again or, if you edited it, delete line %d", problem, c.begin)
}
