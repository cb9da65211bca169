package dbsync

import (
	"testing"
	"time"
)

func TestStatusBoard_KeepsTheLagOfFollowersThatFailInTurn(t *testing.T) {
	const lag = time.Hour
	b := statusBoard{currentAt: time.Now().Add(-lag)}
	takeOver := func() time.Duration {
		b.enter(StateStandby)
		b.enter(StateLeading)
		return b.read().Lag
	}
	b.enter(StateFailing)
	if got := takeOver(); got < lag {
		t.Errorf("soon after a failure: got a lag of %v, want at least %v", got, lag)
	}
	b.failedAt = b.failedAt.Add(-2 * failureMemory)
	if got := takeOver(); got >= lag {
		t.Errorf("long after a failure: got a lag of %v, want one that begins at the takeover", got)
	}
}
