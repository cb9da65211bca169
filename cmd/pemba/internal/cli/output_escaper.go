package cli

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"unicode"
	"unicode/utf8"

	"golang.org/x/term"
)

// An Escaper is a writer that escapes control characters and Unicode characters that change the text
// direction. Commands print untrusted text, such as IDs. Unescaped, that text could erase or reorder what a
// terminal shows, even if the output is first saved to a file. An Escaper is safe for concurrent use.
type Escaper struct {
	// Raw is the underlying stream. Writes to it are not escaped.
	Raw io.Writer

	// terminal is Raw as a file, if Raw is a terminal. Otherwise it is nil.
	terminal *os.File
	// stdio is consulted on each write, because the --json flag disables color and is parsed after the
	// Escaper is created. If stdio is nil, color is disabled.
	stdio *IO
	// isVerbatim turns escaping off. IO.Data sets it when the user forces color in a pipe or file, so that
	// the data itself is not altered.
	isVerbatim bool
	// queue receives the output in place of Raw. It is nil unless NeverBlock was called.
	queue atomic.Pointer[logQueue]

	mu sync.Mutex

	// partialRune holds the first bytes of a character that a later Write will complete. Guarded by mu.
	partialRune []byte
}

// EscapeStreams wraps standard output and standard error in Escapers. It reuses a stream that already is one.
func (stdio *IO) EscapeStreams() {
	for _, stream := range []*io.Writer{&stdio.Out, &stdio.Err} {
		escaper, isEscaped := (*stream).(*Escaper)
		if !isEscaped {
			escaper = &Escaper{Raw: *stream}
		}

		escaper.stdio = stdio
		if file, isFile := escaper.Raw.(*os.File); isFile && isInteractive(file) {
			escaper.terminal = file
		}
		*stream = escaper
	}
}

// showsColor reports whether output should be colored: either the stream is a color terminal, or an
// environment variable forces color. NO_COLOR and --json always disable color.
func (e *Escaper) showsColor() bool {
	if e.stdio == nil || e.stdio.JSON || os.Getenv("NO_COLOR") != "" {
		return false
	}
	return forcesColor("FORCE_COLOR") || forcesColor("CLICOLOR_FORCE") || (e.terminal != nil && os.Getenv("TERM") != "dumb")
}

func forcesColor(variable string) bool {
	value := os.Getenv(variable)
	return value != "" && value != "0" && !strings.EqualFold(value, "false")
}

// terminalWidth returns the width in columns of the terminal that w writes to. It returns 0 if w is not a
// terminal or the width is unknown.
func terminalWidth(w io.Writer) int {
	e := escaperOf(w)
	if e == nil || e.terminal == nil {
		return 0
	}
	columns, _, err := term.GetSize(int(e.terminal.Fd()))
	if err != nil {
		return 0
	}
	return columns
}

// Data returns the writer for machine-readable output: tuples, IDs, schemas, JSON and CSV. It writes to
// standard output, and escapes nothing unless standard output is a terminal. All other output should go to
// stdio.Out.
func (stdio *IO) Data() io.Writer {
	if escaper, isEscaped := stdio.Out.(*Escaper); isEscaped && !IsTerminal(escaper) {
		if escaper.showsColor() {
			return &Escaper{Raw: escaper.Raw, stdio: stdio, isVerbatim: true}
		}
		return escaper.Raw
	}
	return stdio.Out
}

// IsTerminal reports whether stream is a character device. stream may be an *os.File or an *Escaper that
// wraps one.
func IsTerminal(stream any) bool {
	switch s := stream.(type) {
	case *Escaper:
		return IsTerminal(s.Raw)
	case *os.File:
		info, err := s.Stat()
		return err == nil && info.Mode()&os.ModeCharDevice != 0
	}
	return false
}

// isInteractive reports whether stream is a real terminal, on which the user can be prompted. It is stricter
// than IsTerminal, which also accepts other character devices such as /dev/null.
func isInteractive(stream any) bool {
	if escaper, isEscaped := stream.(*Escaper); isEscaped {
		stream = escaper.Raw
	}
	file, isFile := stream.(*os.File)
	return isFile && IsTerminal(file) && term.IsTerminal(int(file.Fd()))
}

// destination returns the writer for the escaped output.
func (e *Escaper) destination() io.Writer {
	if queue := e.queue.Load(); queue != nil {
		return queue
	}
	return e.Raw
}

// Write writes p, escaping everything except printable text, newlines and tabs.
func (e *Escaper) Write(p []byte) (int, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.isVerbatim {
		return e.destination().Write(p)
	}
	text := append(e.partialRune, p...)
	// If the text ends in the middle of a UTF-8 sequence, save those bytes for the next write. They would
	// otherwise be escaped as invalid.
	end := len(text)
	for i := max(end-utf8.UTFMax+1, 0); i < end; i++ {
		if !utf8.FullRune(text[i:]) {
			end = i
		}
	}
	e.partialRune = append([]byte(nil), text[end:]...)
	if _, err := io.WriteString(e.destination(), escapeLines(string(text[:end]))); err != nil {
		return 0, err
	}
	return len(p), nil
}

// writeColored writes each span of text, escaped and surrounded by its ANSI color codes. It is the only
// function that emits color codes.
func (e *Escaper) writeColored(text Text) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	var b strings.Builder
	b.WriteString(escapeLines(string(e.partialRune)))
	e.partialRune = nil
	for _, s := range text {
		escaped := s.text
		if !e.isVerbatim {
			escaped = escapeLines(s.text)
		}
		if c := palette[s.style]; c != nil && escaped != "" {
			escaped = c.Sprint(escaped)
		}
		b.WriteString(escaped)
	}
	_, err := io.WriteString(e.destination(), b.String())
	return err
}

func escapeLines(text string) string { return Escape(strings.ReplaceAll(text, "\r\n", "\n"), "\n\t") }

// Escape replaces control characters and text direction characters with \uXXXX, a form that is also valid in
// JSON and YAML strings. Invalid UTF-8 bytes become \xXX. The second argument lists characters to leave
// unescaped.
func Escape(text, keep string) string {
	var b strings.Builder
	for len(text) > 0 {
		r, size := utf8.DecodeRuneInString(text)
		switch {
		case r == utf8.RuneError && size == 1:
			fmt.Fprintf(&b, `\x%02x`, text[0])
		case unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp) && !strings.ContainsRune(keep, r):
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			b.WriteString(text[:size])
		}
		text = text[size:]
	}
	return b.String()
}
