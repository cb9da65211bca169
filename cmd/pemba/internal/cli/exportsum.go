package cli

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"hash"
	"strings"
)

// An export in text form begins and ends with a comment. The last line has the number of tuples and
// their hash, so that an import can refuse a truncated or damaged file.
const (
	ExportBegin = "// pemba export; delete this line if you edit the file"
	exportEnd   = "// end of pemba export: "
)

// An exportSum counts and hashes the tuples that are written to it, one on each line.
type exportSum struct {
	tuples int
	hash   hash.Hash
}

// NewExportSum returns a writer that computes the last line of an export from its tuples.
func NewExportSum() *exportSum { return &exportSum{hash: sha256.New()} }

func (s *exportSum) Write(lines []byte) (int, error) {
	s.tuples += bytes.Count(lines, []byte("\n"))
	return s.hash.Write(lines)
}

// End returns the last line of the export.
func (s *exportSum) End() string {
	return fmt.Sprintf("%s%s, sha256 %x", exportEnd, TuplesText(s.tuples), s.hash.Sum(nil))
}

// An exportCheck verifies the exports in an input, which may have several of them among other lines.
type exportCheck struct {
	// sum is the checksum of the export that is being read. It is nil outside of an export.
	sum *exportSum

	// begin is the number of that export's first line.
	begin int

	// line is a buffer that is reused for each tuple.
	line []byte
}

// addTuple adds a line that is not a comment to the checksum of the current export.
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
			return c.errorWithAdvice("the export was damaged or edited: its last line does not match its tuples")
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
