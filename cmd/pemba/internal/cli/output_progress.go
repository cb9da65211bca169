package cli

import (
	"fmt"
	"io"
	"os"
	"time"
)

// A Progress shows a count on a terminal during long work, by rewriting one line. The methods of a
// nil *Progress do nothing.
type Progress struct {
	out  io.Writer
	noun string

	// start is when the work began, and last is when the line was last written.
	start, last time.Time

	// initialCount is the count at the start.
	initialCount int64

	shown bool
}

// progressInterval is the minimum time between two updates of the line.
const progressInterval = 200 * time.Millisecond

// NewProgress returns a Progress that writes to standard error. It returns nil unless standard error is a
// terminal that can rewrite a line. noun is the plural name of what is counted, such as "tuples".
func (stdio *IO) NewProgress(noun string) *Progress {
	escaper, isEscaped := stdio.Err.(*Escaper)
	if !isEscaped || !IsTerminal(escaper) || os.Getenv("TERM") == "dumb" {
		return nil
	}
	now := time.Now()
	return &Progress{out: escaper.Raw, noun: noun, start: now, last: now}
}

// Begin sets the initial count, for example when an import resumes. The displayed rate excludes this count.
func (p *Progress) Begin(count int64) {
	if p != nil {
		p.initialCount = count
	}
}

// Show prints the current count, unless the line was updated very recently.
func (p *Progress) Show(count int64) {
	if p == nil || time.Since(p.last) < progressInterval {
		return
	}
	p.last = time.Now()
	p.write(count, "")
}

// ShowText replaces the line with text, which must not contain untrusted input.
func (p *Progress) ShowText(text string) {
	if p != nil {
		fmt.Fprintf(p.out, "\r%s\x1b[K", text)
	}
}

// Done prints the final count and ends the line, if a count was shown before.
func (p *Progress) Done(count int64) {
	if p != nil && p.shown {
		p.write(count, "\n")
	}
}

// Erase removes the line.
func (p *Progress) Erase() {
	if p != nil {
		fmt.Fprint(p.out, "\r\x1b[K")
	}
}

func (p *Progress) write(count int64, end string) {
	p.shown = true
	elapsed := time.Since(p.start)
	rate := float64(count-p.initialCount) / max(elapsed.Seconds(), 1e-3)
	fmt.Fprintf(p.out, "\r%d %s, %.0f/s, %s\x1b[K%s", count, p.noun, rate, elapsed.Round(100*time.Millisecond), end)
}
