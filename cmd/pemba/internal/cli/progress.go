package cli

import (
	"fmt"
	"io"
	"time"
)

// Progress rewrites one line on a terminal during long work. Nil prints nothing.
type Progress struct {
	to          io.Writer
	what        string
	start, last time.Time
	from        int64 // count at the start
	shown       bool
}

// progressInterval is the least time between two lines.
const progressInterval = 200 * time.Millisecond

// NewProgress counts what on standard error, if that is a terminal.
func (stdio *IO) NewProgress(what string) *Progress {
	t, ok := stdio.Err.(*Terminal)
	if !ok {
		return nil
	}
	now := time.Now()
	return &Progress{to: t.Raw, what: what, start: now, last: now}
}

// Begin sets the count from before this command, which does not count for the rate.
func (p *Progress) Begin(count int64) {
	if p != nil {
		p.from = count
	}
}

// Show prints the current count.
func (p *Progress) Show(count int64) {
	if p == nil || time.Since(p.last) < progressInterval {
		return
	}
	p.last = time.Now()
	p.write(count, "")
}

// Done prints the final count and ends the line, if a count was shown before.
func (p *Progress) Done(count int64) {
	if p != nil && p.shown {
		p.write(count, "\n")
	}
}

func (p *Progress) write(count int64, end string) {
	p.shown = true
	elapsed := time.Since(p.start)
	rate := float64(count-p.from) / max(elapsed.Seconds(), 1e-3)
	fmt.Fprintf(p.to, "\r%d %s, %.0f/s, %s\x1b[K%s", count, p.what, rate, elapsed.Round(100*time.Millisecond), end)
}
