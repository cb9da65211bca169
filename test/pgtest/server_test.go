//go:build external

package pgtest

import (
	"os"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

// The end of the test binary closes the watchdog's input in the same way.
func TestWatchdog_StopsAPausedServerAndRemovesItsData(t *testing.T) {
	s := Start(t)
	s.Pause(t)
	harness.NoError(t, s.process.trigger.Close())
	harness.NoError(t, s.process.watchdog.Wait())
	<-s.process.exited
	if _, err := os.Stat(s.dir); !os.IsNotExist(err) {
		t.Errorf("got %v for the server's directory, want it to be gone", err)
	}
}
