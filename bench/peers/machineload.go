package main

import (
	"os"
	"strconv"
	"strings"
	"time"
)

// machineLoad is the load on the machine from other programs.
type machineLoad struct {
	LoadBefore string  `json:"load_before,omitempty"` // load averages before the run
	Others     float64 `json:"others_share"`          // share of processor time that neither this program nor a measured server has used; -1 = unknown
}

// cpuTimes holds the accumulated processor times.
type cpuTimes struct {
	all, busy, measured time.Duration
	known               bool
}

// loadAverages returns the averages over 1, 5 and 15 minutes, "" = unknown.
func loadAverages() string {
	text, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return ""
	}
	fields := strings.Fields(string(text))
	return strings.Join(fields[:min(3, len(fields))], " ")
}

// readCPUTimes returns the processor times of the machine and of some processes.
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
	for i, f := range fields[1:9] { // user nice system idle iowait irq softirq steal
		ticks, err := strconv.ParseInt(f, 10, 64)
		if err != nil {
			return cpuTimes{}
		}
		u.all += time.Duration(ticks) * clockTick
		if i != 3 && i != 4 {
			u.busy += time.Duration(ticks) * clockTick
		}
	}
	if u.measured, err = processorTime(pids...); err != nil {
		return cpuTimes{}
	}
	return u
}

// otherShareSince returns the share of processor time that other programs have used
// since before, -1 = unknown.
func (u cpuTimes) otherShareSince(before cpuTimes) float64 {
	all := u.all - before.all
	if !u.known || !before.known || all <= 0 {
		return -1
	}
	return max(0, float64(u.busy-before.busy-(u.measured-before.measured))/float64(all))
}
