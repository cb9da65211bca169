package commitlog

import (
	"log/slog"
	"testing"
)

func TestAlarms_CountEachActivationOnce(t *testing.T) {
	a := NewAlarms(slog.New(slog.DiscardHandler))
	for range 2 {
		a.Raise(AlarmSlowDisk, "The first text.")
		a.Raise(AlarmSlowDisk, "The second text.")
		a.Clear(AlarmSlowDisk)
	}
	if got := a.TimesRaised()[AlarmSlowDisk]; got != 2 || len(a.Active()) > 0 {
		t.Errorf("got %d activations and the active alarms %v, want 2 and none", got, a.Active())
	}
}
