//go:build linux

package histories

import (
	"fmt"
	"testing"
)

// TestHistory_Clocks lets clocks jump, step and slew, first alone and then while nodes restart.
func TestHistory_Clocks(t *testing.T) {
	seed, length := simulation(t)
	if length == 0 {
		t.Skip("takes a minute; set PEMBA_SIM")
	}
	p := plan{setup: setup{program: buildProgram(t, true), nodes: 3}, seed: seed, length: max(roundTime, length/10)}
	p.faults = []string{"clocks jump", "all clocks jump ahead", "all clocks step", "slewed clock", "slewed clock of the leader", "transfer",
		"leap of both clocks", "leap of both clocks of the leader"}
	t.Run("running", func(t *testing.T) { runPlan(t, p) })
	p.faults = append(p.faults, "kill all", "restart the leader", "suspend")
	t.Run("restarting", func(t *testing.T) { runPlan(t, p) })
}

// TestHistory_FaultsOfAllNodes stalls and fills the disks of all nodes at once. It also makes one node's wall
// clock and monotonic clock jump ahead.
func TestHistory_FaultsOfAllNodes(t *testing.T) {
	seed, length := simulation(t)
	if length == 0 {
		t.Skip("takes minutes; set PEMBA_SIM")
	}
	for _, nodes := range []int{3, 5} {
		p := plan{setup: setup{program: buildProgram(t, true), nodes: nodes, cut: true, disk: 192 << 20}, seed: seed, length: max(roundTime, length/2)}
		p.faults = []string{"hanging disks", "slow disks", "full disks", "kill all", "restart the leader", "cut off", "transfer",
			"leap of both clocks", "leap of both clocks of the leader"}
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) { runPlan(t, p) })
	}
	p := plan{setup: setup{program: buildProgram(t, true), nodes: 3}, seed: seed, length: roundTime, faults: []string{"hanging disks until reads would be stale"}}
	t.Run("long stall", func(t *testing.T) { runPlan(t, p) })
}
