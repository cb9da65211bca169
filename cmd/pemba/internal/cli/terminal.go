package cli

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"
)

// Terminal escapes control and direction characters in what is written to it. Commands print text of
// other people, which could otherwise erase or reorder what a terminal shows. It is safe for
// concurrent use.
type Terminal struct {
	Raw io.Writer

	mu          sync.Mutex
	partialRune []byte // guarded by mu; the beginning of a character whose end has not been written yet
}

// EscapeIfTerminal returns a terminal if w is one, and otherwise w: files and pipes get the exact text.
func EscapeIfTerminal(w io.Writer) io.Writer {
	if _, done := w.(*Terminal); done || !IsTerminal(w) {
		return w
	}
	return &Terminal{Raw: w}
}

func IsTerminal(stream any) bool {
	switch s := stream.(type) {
	case *Terminal:
		return true
	case *os.File:
		info, err := s.Stat()
		return err == nil && info.Mode()&os.ModeCharDevice != 0
	}
	return false
}

func (t *Terminal) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	text := append(t.partialRune, p...)
	end := len(text)
	for i := max(end-utf8.UTFMax+1, 0); i < end; i++ {
		if !utf8.FullRune(text[i:]) {
			end = i
		}
	}
	t.partialRune = append([]byte(nil), text[end:]...)
	if _, err := io.WriteString(t.Raw, Escape(strings.ReplaceAll(string(text[:end]), "\r\n", "\n"), "\n\t")); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Escape replaces control and direction characters, except those in keep, with \uXXXX, which
// means the same in JSON and YAML strings. Bytes that are not UTF-8 become \xXX.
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

// Cell returns a value for a table. On a terminal, it cannot begin another row or column.
func (stdio *IO) Cell(text string) string {
	if IsTerminal(stdio.Out) {
		return Escape(text, "")
	}
	return text
}
