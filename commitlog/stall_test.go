package commitlog

import (
	"context"
	"log/slog"
	"slices"
	"testing"
)

func TestStallDetector_JudgesWaitingWrites(t *testing.T) {
	nothing := func(*StallDetector) {}
	hang := func(d *StallDetector) { d.Begin("a") }
	end := func(err error) func(*StallDetector) { return func(d *StallDetector) { d.Begin("a").End(err) } }
	// With overlap, a write is unfinished at every tick.
	overlap := func(err error) func(*StallDetector) {
		var last TrackedWrite
		return func(d *StallDetector) {
			next := d.Begin("a")
			last.End(err)
			last = next
		}
	}
	timeout := NotProposed(context.DeadlineExceeded)

	for name, c := range map[string]struct {
		first, eachTick     func(*StallDetector)
		probeErr            error
		isStalled, isProbed bool
	}{
		"idle":                          {end(nil), nothing, timeout, false, false},
		"a write hangs":                 {hang, nothing, nil, true, false},
		"it hangs after a commit":       {func(d *StallDetector) { hang(d); end(nil)(d) }, nothing, nil, true, false},
		"it waits behind an import":     {hang, overlap(nil), nil, false, false},
		"only another log commits":      {hang, func(d *StallDetector) { d.Begin("b").End(nil) }, nil, true, false},
		"later writes are rejected":     {hang, end(NotProposed(ErrOverloaded)), nil, true, false},
		"all writes are rejected":       {nothing, overlap(NotProposed(ErrStoreFull)), timeout, false, false},
		"the caller gave up":            {end(timeout), nothing, timeout, true, true},
		"the fault was short":           {end(timeout), overlap(NotProposed(ErrStoreFull)), nil, false, true},
		"callers are impatient":         {nothing, end(timeout), nil, false, true},
		"only probes would get through": {nothing, end(UnknownOutcome(ErrNoDatabase)), nil, true, false},
		"the probe is rejected":         {end(timeout), nothing, ErrCorrupt, false, true},
	} {
		var d StallDetector
		c.first(&d)
		isProbed := false
		for tick := 1; tick <= 60; tick++ {
			c.eachTick(&d)
			stalled, due := d.tick()
			if got, want := slices.Contains(stalled, "a"), c.isStalled && tick > 10; got != want {
				t.Errorf("%s: got stalled = %v at tick %d, want %v", name, got, tick, want)
				break
			}
			for _, log := range due {
				isProbed = true
				d.endProbe(log, c.probeErr)
			}
		}

		if isProbed != c.isProbed {
			t.Errorf("%s: got probed = %v, want %v", name, isProbed, c.isProbed)
		}
	}
}

func TestReportStalls_NamesAFewTenants(t *testing.T) {
	alarms := NewAlarms(slog.New(slog.DiscardHandler))
	for _, c := range []struct{ logs, want []string }{
		{[]string{""}, []string{""}},
		{[]string{"e", "d", "c", "b", "a"}, []string{"a", "b", "c", "d", "e"}},
		{[]string{"a", "b", "c", "d", "e", "f"}, []string{""}},
		{nil, nil},
	} {
		reportStalls(alarms, c.logs)
		var got []string
		for _, p := range (NodeStatus{Ready: true, Alarms: alarms.Active()}).Problems(false) {
			got = append(got, p.Tenant)
			if p.Severity != Critical || p.BlocksRestarts != (p.Tenant == "") {
				t.Errorf("got %+v, want a critical problem that blocks restarts unless it is one tenant's", p)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%q: got problems for the tenants %q, want %q", c.logs, got, c.want)
		}
	}
}
