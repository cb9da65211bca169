package main

import (
	"os"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/bench"
)

// machineLoad is the load on the machine from other programs.
type machineLoad struct {
	// LoadBefore holds the load averages before the run.
	LoadBefore string `json:"load_before,omitempty"`
	// Others is the share of processor time that went neither to this program nor to a measured
	// server. It is -1 if unknown.
	Others float64 `json:"others_share"`
}

// cpuTimes holds accumulated processor times: the machine's total, the part in which it was busy,
// and the part that the measured processes used.
type cpuTimes struct {
	all, busy, measured time.Duration
	known               bool
}

// loadAverages returns the load averages over 1, 5 and 15 minutes, or "" if they are unknown.
func loadAverages() string {
	text, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return ""
	}
	fields := strings.Fields(string(text))
	return strings.Join(fields[:min(3, len(fields))], " ")
}

// readCPUTimes returns the processor times of the machine and of the given processes.
func readCPUTimes(pids []int) cpuTimes {
	all, busy := bench.MachineTimes()
	measured, err := processorTime(pids...)
	return cpuTimes{all: all, busy: busy, measured: measured, known: all > 0 && err == nil}
}

// otherShareSince returns the share of processor time that other programs have used since the reading
// before, or -1 if it is unknown.
func (t cpuTimes) otherShareSince(before cpuTimes) float64 {
	all := t.all - before.all
	if !t.known || !before.known || all <= 0 {
		return -1
	}
	return max(0, float64(t.busy-before.busy-(t.measured-before.measured))/float64(all))
}
