package cluster

import (
	"context"
	"errors"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestFailure_LogErrorFailsTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, g := gated(t, nil)
		var wg sync.WaitGroup
		wg.Go(func() {
			if err := n.Wait(t.Context(), 1<<40); !errors.Is(err, ErrFailed) || !errors.Is(err, syscall.EIO) {
				t.Errorf("wait: %v, want ErrFailed and syscall.EIO", err)
			}
		})
		synctest.Wait()
		broken := error(syscall.EIO)
		g.err.Store(&broken)
		if _, err := n.Propose(t.Context(), write(1)); !errors.Is(err, ErrUnknownOutcome) || !errors.Is(err, syscall.EIO) {
			t.Errorf("propose: %v, want ErrUnknownOutcome and syscall.EIO", err)
		}
		<-n.Failed()
		wg.Wait()
		if err := n.Err(); !errors.Is(err, syscall.EIO) || !strings.Contains(err.Error(), "write the log") {
			t.Errorf("got reason %v, want EIO from writing the log", err)
		}
		if _, err := n.Propose(t.Context(), write(2)); !errors.Is(err, ErrNotProposed) || !errors.Is(err, ErrFailed) {
			t.Errorf("propose after failure: %v, want ErrNotProposed and ErrFailed", err)
		}
		n.Close()
	})
}

func TestFailure_HangingDiskDoesNotStopTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, g := gated(t, nil)
		open := g.block()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		if _, err := n.Propose(ctx, write(1)); !errors.Is(err, ErrUnknownOutcome) || !n.Ready() {
			t.Errorf("got %v, and ready is %v; want ErrUnknownOutcome from a node that is still ready", err, n.Ready())
		}
		start := time.Now()
		if err := n.Close(); err == nil {
			t.Error("a node whose disk hangs closes without an error")
		}
		if took := time.Since(start); took > 15*time.Second {
			t.Errorf("Close returned after %v, want at most 15s", took)
		}
		// Let the blocked write complete. A real process would have exited by now.
		open()
		synctest.Wait()
		_ = n.raft.Shutdown().Error()
	})
}
