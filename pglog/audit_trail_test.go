package pglog

import "testing"

func TestTrail_AFullStatementDoesNotWaitForTheInterval(t *testing.T) {
	queue := &trail{hasBatch: make(chan struct{}, 1)}
	for _, step := range []struct{ bytes, wantSignals int }{{100, 0}, {maxBatchBytes, 1}, {maxBatchBytes, 1}} {
		queue.add(&auditRow{revision: 1, lines: make([]byte, step.bytes)})
		if got := len(queue.hasBatch); got != step.wantSignals {
			t.Errorf("with %d queued bytes, got %d requests to store them, want %d", queue.queuedBytes, got, step.wantSignals)
		}
	}
}
