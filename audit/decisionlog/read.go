package decisionlog

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"
)

// MaxLine is the maximum length of a line, in bytes.
const MaxLine = 1 << 20

// Read parses and yields the lines of r. It skips blank lines and comments, which begin with "//". It stops
// at the first error, which it prefixes with name and the line number.
//
// A last line without a newline may have been truncated, which could turn user:bobby into user:bob. Read
// accepts such a line only if it is complete JSON. Otherwise it skips the line and calls warn.
func Read(r io.Reader, name string, warn func(string)) iter.Seq2[Line, error] {
	return func(yield func(Line, error) bool) {
		in := bufio.NewReaderSize(r, MaxLine)
		for number, isLast := 1, false; !isLast; number++ {
			data, err := in.ReadSlice('\n')
			if errors.Is(err, bufio.ErrBufferFull) {
				err = errors.New("the line is longer than 1 MiB")
			}
			isLast = err == io.EOF //nolint:errorlint // only a bare io.EOF is the regular end
			if err != nil && !isLast {
				yield(Line{}, fmt.Errorf("%s:%d: %w", name, number, err))
				return
			}

			text := strings.Trim(string(data), " \t\r\n\v\f")
			if text == "" || strings.HasPrefix(text, "//") {
				continue
			}

			line, err := Parse(text)
			line.Number = number
			switch {
			case isLast && (text[0] != '{' || !json.Valid(data)):
				warn(fmt.Sprintf("%s:%d: skipped the last line, which does not end with a newline and may be truncated", name, number))
			case err != nil:
				yield(Line{}, fmt.Errorf("%s:%d: %w", name, number, err))
				return
			case !yield(line, nil):
				return
			}
		}
	}
}
