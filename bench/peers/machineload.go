package main

import (
	"os"
	"strconv"
	"strings"
	"time"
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
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return cpuTimes{}
	}
	line, _, _ := strings.Cut(string(text), "\n")
	fields := strings.Fields(line)
	if len(fields) < 9 || fields[0] != "cpu" {
		return cpuTimes{}
	}
	u := cpuTimes{known: true}
	// The fields are user, nice, system, idle, iowait, irq, softirq and steal.
	for i, f := range fields[1:9] {
		ticks, err := strconv.ParseInt(f, 10, 64)
		if err != nil {
			return cpuTimes{}
		}
		u.all += time.Duration(ticks) * clockTick
		if isIdle := i == 3 || i == 4; !isIdle {
			u.busy += time.Duration(ticks) * clockTick
		}
	}
	measured, err := processorTime(pids...)
	if err != nil {
		return cpuTimes{}
	}
	u.measured = measured
	return u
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
