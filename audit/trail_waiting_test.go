package audit

import (
	"runtime"
	"testing"
	"time"
)

func TestTrail_ReportsThatChangesWaitForTheDisk(t *testing.T) {
	trail, err := Open(t.TempDir(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	// Holding this lock has the effect of a disk that hangs.
	trail.changes.saving.Lock()
	done := make(chan struct{})
	go func() {
		defer close(done)
		// Each line is so much later than the last that it begins a segment.
		for i := range maxUnsaved + 1 {
			trail.changes.append(position{uint64(i + 1), 0}, time.Unix(1, 0).Add(time.Duration(2*i)*segmentAge), []byte("{}\n"))
		}
	}()
	deadline := time.Now().Add(time.Minute)
	for trail.Waiting() < time.Millisecond && time.Now().Before(deadline) {
		runtime.Gosched()
	}
	if trail.Waiting() == 0 {
		t.Error("got no wait while the disk hangs, want one")
	}
	trail.changes.saving.Unlock()
	<-done
	if got := trail.Waiting(); got != 0 {
		t.Errorf("got a wait of %v after the disk has responded, want 0", got)
	}
	if err := trail.Close(); err != nil {
		t.Error(err)
	}
}
