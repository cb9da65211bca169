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

// Read yields the lines of r as Parse returns them, without blank lines and comments ("//"). An
// error ends them, and begins with name and the number of the line.
//
// A last line without a newline is skipped, and warn gets a message, unless it is complete JSON:
// the log may still be written, and user:bobby may have become user:bob.
func Read(r io.Reader, name string, warn func(string)) iter.Seq2[Line, error] {
	return func(yield func(Line, error) bool) {
		in := bufio.NewReaderSize(r, MaxLine)
		for number, isLast := 1, false; !isLast; number++ {
			data, err := in.ReadSlice('\n')
			if errors.Is(err, bufio.ErrBufferFull) {
				err = errors.New("the line is longer than 1 MiB")
			}
			if isLast = err == io.EOF; err != nil && !isLast { //nolint:errorlint // only a bare io.EOF is the regular end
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
