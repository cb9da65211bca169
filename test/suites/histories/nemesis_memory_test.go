//go:build linux

package histories

import (
	"testing"
	"time"
)

// TestHistory_FlippedBits flips bits in the memory of three nodes while they restart, lose their
// connections and take snapshots.
func TestHistory_FlippedBits(t *testing.T) {
	seed, length := simulation(t)
	if length == 0 {
		t.Skip("takes half a minute; set PEMBA_SIM")
	}
	runPlan(t, plan{
		setup: setup{program: buildProgram(t, true), nodes: 3, cut: true, env: []string{"PEMBA_FAULT_SNAPSHOT_BYTES=32768"}},
		seed:  seed, length: max(10*time.Second, length/10), rapid: true,
		faults: []string{
			"flipped data", "flipped data of the leader", "flipped index", "flipped index of the leader", "hash", "kill", "cut off", "lag",
		},
	})
}
