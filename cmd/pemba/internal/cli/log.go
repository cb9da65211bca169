package cli

import (
	"context"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// LongRunning is the annotation for commands that serve until they are stopped. Package main calls NeverBlock for
// their standard error before it parses the flags, so that not even a usage error can block them.
const LongRunning = "long-running"

// flushTimeout is how long a command waits for its queued output before it exits.
const flushTimeout = 2 * time.Second

// brokenPipes receives SIGPIPE, and is never read. Ignoring the signal instead would also affect child processes.
var brokenPipes = make(chan os.Signal, 1)

// NeverBlock keeps the process working if the reader of a stream stalls or exits. The stream is IO.Out or IO.Err,
// after EscapeStreams. Later writes to it go through a logQueue and may be dropped, so it must not carry data.
func NeverBlock(stream io.Writer) {
	if escaper := escaperOf(stream); escaper != nil {
		signal.Notify(brokenPipes, syscall.SIGPIPE)
		escaper.queue.CompareAndSwap(nil, newLogQueue(escaper.destination()))
	}
}

// queueOf returns the queue that NeverBlock has added to a stream, or nil.
func queueOf(stream io.Writer) *logQueue {
	if escaper := escaperOf(stream); escaper != nil {
		return escaper.queue.Load()
	}
	return nil
}

// NewLogger returns the logger of a command, which writes to standard error as key=value pairs or as JSON.
func (stdio *IO) NewLogger(level slog.Level, isJSON bool) *slog.Logger {
	newLogger := func(w io.Writer, options *slog.HandlerOptions) *slog.Logger {
		if isJSON {
			return slog.New(slog.NewJSONHandler(w, options))
		}
		return slog.New(slog.NewTextHandler(w, options))
	}

	if queue := queueOf(stdio.Err); queue != nil {
		// Dropped lines may have been errors, so they are reported at every log level.
		queue.notices.Store(newLogger(queue.stream, nil))
	}
	return newLogger(stdio.Err, &slog.HandlerOptions{Level: level})
}

// DroppedLogLines returns the number of lines that were dropped instead of being written to standard error.
func (stdio *IO) DroppedLogLines() uint64 {
	if queue := queueOf(stdio.Err); queue != nil {
		return queue.dropped.Load()
	}
	return 0
}

// LogMetrics returns DroppedLogLines as a metric, with the same name as on a node.
func (stdio *IO) LogMetrics() prometheus.Collector {
	options := prometheus.CounterOpts{
		Name: "pemba_log_dropped_total",
		Help: "Log lines dropped because standard error was too slow or could not be written.",
	}
	return prometheus.NewCounterFunc(options, func() float64 { return float64(stdio.DroppedLogLines()) })
}

// Flush waits until all queued output has been written, but no longer than flushTimeout.
func (stdio *IO) Flush() {
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()

	for _, stream := range []io.Writer{stdio.Out, stdio.Err} {
		if queue := queueOf(stream); queue != nil {
			queue.flush(ctx)
		}
	}
}
