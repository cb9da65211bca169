package bench

import (
	"bufio"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"time"
)

// A Report holds the results of a measurement and the conditions under which it was made.
type Report struct {
	// Summary is the outcome in one sentence. It describes the operation Op.
	Summary string    `json:"summary,omitempty"`
	Op      Op        `json:"op"`
	Time    time.Time `json:"time"`
	// Commit identifies the build of the load generator. A trailing "+" marks uncommitted changes.
	Commit  string  `json:"commit"`
	Machine Machine `json:"machine"`
	// Server describes how the server was run.
	Server     string `json:"server"`
	Population Plan   `json:"population,omitzero"`
	// Order is the seed that determines the order of the questions.
	Order uint64 `json:"order"`
	// Skew is the exponent of the questions' Zipf distribution, or zero if they are uniform.
	Skew        float64 `json:"skew,omitempty"`
	Connections int     `json:"connections"`
	// Rate is the requested number of requests per second, or zero for a closed loop.
	Rate        float64    `json:"rate,omitempty"`
	Batch       int        `json:"batch,omitempty"`
	InFlight    int        `json:"in_flight,omitempty"`
	Mix         string     `json:"mix,omitempty"`
	Installed   *Installed `json:"installed,omitempty"`
	Addrs       []string   `json:"addresses"`
	Consistency string     `json:"consistency"`
	// Traffic is set instead of Population if the questions are about a user's own data.
	Traffic *Traffic `json:"traffic,omitempty"`
	// Questions identifies the questions of Traffic. Two runs are comparable only if it is equal.
	Questions string    `json:"questions,omitempty"`
	Capacity  *Capacity `json:"capacity,omitempty"`
	// KilledAt is when the leader was killed, in seconds after the start of the run.
	KilledAt float64  `json:"leader_killed_at_s,omitempty"`
	Series   []Series `json:"series,omitempty"`
	// Changes and ChangedConditions are the results of Compare and Differences, if there is a baseline.
	Changes           []Change `json:"changes,omitempty"`
	ChangedConditions []string `json:"changed_conditions,omitempty"`
}

// Machine describes the machine of a measurement.
type Machine struct {
	OS   string `json:"os"`
	Arch string `json:"arch"`
	CPU  string `json:"cpu"`
	// CPUs is the number of processors that this process may use.
	CPUs     int    `json:"cpus"`
	MemoryMB int64  `json:"memory_mb"`
	Go       string `json:"go"`
}

// ThisMachine describes the current machine. Unknown fields are zero.
func ThisMachine() Machine {
	m := Machine{OS: runtime.GOOS, Arch: runtime.GOARCH, CPUs: runtime.GOMAXPROCS(0), Go: runtime.Version()}
	m.CPU = procField("/proc/cpuinfo", "model name")
	m.MemoryMB = procKilobytes("/proc/meminfo", "MemTotal") / 1024
	return m
}

// ResidentMemory returns the resident memory of a process in bytes, or 0 if it is unknown.
func ResidentMemory(pid int) int64 {
	return procKilobytes("/proc/"+strconv.Itoa(pid)+"/status", "VmRSS") * 1024
}

// MachineTimes returns the processor time of the whole machine since it started, and the part of it
// in which the processors were busy. Both are zero if they are unknown.
func MachineTimes() (all, busy time.Duration) {
	// The unit of /proc/stat is the same on all common architectures.
	const tick = 10 * time.Millisecond
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, 0
	}
	var user, nice, system, idle, ioWait, irq, softIRQ, steal time.Duration
	if _, err := fmt.Sscanf(string(text), "cpu %d %d %d %d %d %d %d %d", &user, &nice, &system, &idle, &ioWait, &irq, &softIRQ, &steal); err != nil {
		return 0, 0
	}
	busy = (user + nice + system + irq + softIRQ + steal) * tick
	return busy + (idle+ioWait)*tick, busy
}

// procKilobytes reads a field such as "123 kB" from a file in /proc.
func procKilobytes(path, name string) int64 {
	number, _, _ := strings.Cut(procField(path, name), " ")
	n, _ := strconv.ParseInt(number, 10, 64)
	return n
}

// procField returns the value from the first line of the form "name : value" in a file under /proc.
// It returns "" if there is no such line.
func procField(path, name string) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		key, value, ok := strings.Cut(lines.Text(), ":")
		if ok && strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// releaseCommit is set by the linker in release builds. To be reproducible, those builds carry no
// version control information of their own.
var releaseCommit string

// Commit returns the commit from which the binary was built, or "unknown".
func Commit() string {
	if releaseCommit != "" {
		return releaseCommit
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	commit, changed := "unknown", ""
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			commit = s.Value
		case s.Key == "vcs.modified" && s.Value == "true":
			changed = "+"
		}
	}
	return commit + changed
}
