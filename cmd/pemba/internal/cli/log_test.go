package cli

import (
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/test/harness"
)

// A faultyStream calls fault before each write, which may delay or reject it.
type faultyStream struct {
	harness.Buffer
	fault func() error
}

func (s *faultyStream) Write(p []byte) (int, error) {
	if err := s.fault(); err != nil {
		return 0, err
	}
	return s.Buffer.Write(p)
}

// queuedIO returns an IO whose standard error is a queue in front of the returned stream.
func queuedIO(fault func() error) (*IO, *faultyStream) {
	stream := &faultyStream{fault: fault}
	escaper := &Escaper{Raw: stream}
	escaper.queue.Store(newLogQueue(stream))
	return &IO{Out: io.Discard, Err: escaper}, stream
}

func delayBy(delay time.Duration) func() error {
	return func() error {
		time.Sleep(delay)
		return nil
	}
}

func TestLog_WritesBeforeItReturns(t *testing.T) {
	for _, c := range []struct{ delay, pause time.Duration }{
		{delay: fastLogWrite - 1},
		{delay: maxLogWait - 1, pause: time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			stdio, stream := queuedIO(delayBy(c.delay))
			for i := range 500 {
				fmt.Fprintln(stdio.Err, i)
				if !strings.HasSuffix(stream.String(), fmt.Sprintln(i)) {
					t.Fatalf("with writes of %v, line %d is still missing", c.delay, i)
				}
				time.Sleep(c.pause)
			}
		})
	}
}

func TestLog_IsNotThrottledByASlowStream(t *testing.T) {
	for _, delay := range []time.Duration{2 * fastLogWrite, maxLogWait - 1, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			const lines = 500
			stdio, stream := queuedIO(delayBy(delay))

			var want strings.Builder
			start := time.Now()
			for i := range lines {
				fmt.Fprintln(io.MultiWriter(stdio.Err, &want), i)
			}
			if took := time.Since(start); took > 2*maxLogWait {
				t.Errorf("with writes of %v, logging took %v, want at most %v", delay, took, 2*maxLogWait)
			}

			time.Sleep(lines * delay)
			if got := stream.String(); got != want.String() {
				t.Errorf("with writes of %v, got %q, want all lines in order", delay, got)
			}
		})
	}
}

func TestLog_DropsAndReportsLinesBeyondItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resumed := make(chan struct{})
		stdio, stream := queuedIO(func() error {
			<-resumed
			return nil
		})
		log := stdio.NewLogger(slog.LevelError, true)

		log.Error("this line blocks")
		line := strings.Repeat("x", 1023) + "\n"
		fitting := maxQueuedLogBytes / len(line)
		for range fitting + 7 {
			fmt.Fprint(stdio.Err, line)
		}
		stdio.Flush()
		if got := stdio.DroppedLogLines(); got != 7 {
			t.Errorf("got %d dropped lines, want 7", got)
		}

		close(resumed)
		stdio.Flush()
		log.Error("recovered")
		_, rest, _ := strings.Cut(stream.String(), strings.Repeat(line, fitting))
		if strings.Count(rest, `"count":7}`) != 1 || !strings.Contains(rest, "recovered") {
			t.Errorf("got %q after the queued lines, want one JSON notice and the new line", rest)
		}
	})
}

func TestLog_CountsFailedWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var err error = syscall.ENOSPC
		stdio, stream := queuedIO(func() error { return err })
		fmt.Fprintln(stdio.Err, "lost")

		err = nil
		fmt.Fprintln(stdio.Err, "written")
		if got := stdio.DroppedLogLines(); got != 1 || !stream.Contains("count=1\n") {
			t.Errorf("got %d dropped lines and the log %q, want 1 and a notice", got, stream.String())
		}
	})
}

func TestLog_FlushWaitsForASlowStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stdio, stream := queuedIO(delayBy(flushTimeout))
		PrintFailure(stdio.Err, "the disk failed")
		stdio.Flush()
		if !stream.Contains("the disk failed") {
			t.Errorf("got %q, want the final error", stream.String())
		}
	})
}

func TestLog_KeepsTheLinesOfConcurrentCallers(t *testing.T) {
	stdio, stream := queuedIO(delayBy(0))
	var callers sync.WaitGroup
	for range 8 {
		callers.Go(func() {
			for range 100 {
				fmt.Fprintln(stdio.Err, "line")
			}
		})
	}
	callers.Wait()

	queueOf(stdio.Err).flush(t.Context())
	if got := strings.Count(stream.String(), "line\n"); got != 800 {
		t.Errorf("got %d lines, want 800", got)
	}
}
