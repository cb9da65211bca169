package cluster

import (
	"log/slog"
	"testing"

	"github.com/pemba-authz/pemba/cluster/member"
)

func TestAlarms_CountEachActivationOnce(t *testing.T) {
	a := newAlarms(slog.New(slog.DiscardHandler))
	for range 2 {
		a.raise(member.AlarmRolledBack, "The first text.")
		a.raise(member.AlarmRolledBack, "The second text.")
		a.clear(member.AlarmRolledBack)
	}
	if got := a.timesRaised()[member.AlarmRolledBack]; got != 2 || len(a.active()) > 0 {
		t.Errorf("got %d activations and the active alarms %v, want 2 and none", got, a.active())
	}
}
