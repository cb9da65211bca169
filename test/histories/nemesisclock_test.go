//go:build linux

package histories

import "testing"

// TestHistory_Clocks lets clocks jump, step and slew, first alone and then while nodes restart.
func TestHistory_Clocks(t *testing.T) {
	seed, length := simulation(t)
	if length == 0 {
		t.Skip("takes a minute; set PEMBA_SIM")
	}
	p := plan{setup: setup{program: buildProgram(t, true), nodes: 3}, seed: seed, length: max(roundTime, length/10)}
	p.faults = []string{"clocks jump", "all clocks jump ahead", "all clocks step", "slewed clock", "slewed clock of the leader", "transfer"}
	t.Run("running", func(t *testing.T) { runPlan(t, p) })
	p.faults = append(p.faults, "kill all", "restart the leader", "suspend")
	t.Run("restarting", func(t *testing.T) { runPlan(t, p) })
}
