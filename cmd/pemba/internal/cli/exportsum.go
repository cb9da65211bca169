package cli

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"hash"
	"strings"
)

// The first and the last line of an export in text form are comments, so that an import can refuse a
// truncated file. Versions without this check skip them.
const (
	ExportBegin = "// pemba export; delete this line if you edit the file"
	exportEnd   = "// end of pemba export: "
)

// exportSum counts and hashes the tuples that are written to it, one per line.
type exportSum struct {
	tuples int
	hash   hash.Hash
}

func NewExportSum() *exportSum { return &exportSum{hash: sha256.New()} }

func (s *exportSum) Write(lines []byte) (int, error) {
	s.tuples += bytes.Count(lines, []byte("\n"))
	return s.hash.Write(lines)
}

// End returns the last line of the export.
func (s *exportSum) End() string {
	return fmt.Sprintf("%s%s, sha256 %x", exportEnd, TuplesText(s.tuples), s.hash.Sum(nil))
}

// exportCheck verifies the exports among the lines of an input.
type exportCheck struct {
	sum   *exportSum // of the export that is being read, nil = none
	begin int        // the line that it began with
	line  []byte     // scratch
}

func (c *exportCheck) tuple(text string) {
	if c.sum != nil {
		c.line = append(append(c.line[:0], text...), '\n')
		_, _ = c.sum.Write(c.line)
	}
}

func (c *exportCheck) comment(text string, line int) error {
	switch {
	case text == ExportBegin:
		if err := c.finish(); err != nil {
			return err
		}
		c.sum, c.begin = NewExportSum(), line
	case c.sum != nil && strings.HasPrefix(text, exportEnd):
		if text != c.sum.End() {
			return c.errorf("the export was damaged or edited: its last line does not match its tuples")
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
	return c.errorf("the export is truncated: its last line is missing")
}

func (c *exportCheck) errorf(what string) error {
	return fmt.Errorf("%s; export again or, if you edited it, delete line %d", what, c.begin)
}
