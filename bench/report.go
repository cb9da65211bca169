package bench

import (
	"bufio"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"time"
)

// Report is the result of a measurement with the conditions under which it was made.
type Report struct {
	Time        time.Time  `json:"time"`
	Commit      string     `json:"commit"` // of the load generator; "+" marks uncommitted changes
	Machine     Machine    `json:"machine"`
	Server      string     `json:"server"` // how the server was run
	Population  Plan       `json:"population,omitzero"`
	Order       uint64     `json:"order"`          // seed for the order of the questions
	Skew        float64    `json:"skew,omitempty"` // exponent of the Zipf distribution of the questions; 0 = uniform
	Connections int        `json:"connections"`
	Rate        float64    `json:"rate,omitempty"` // requested rate per second; 0 = closed loop
	Batch       int        `json:"batch,omitempty"`
	InFlight    int        `json:"in_flight,omitempty"`
	Mix         string     `json:"mix,omitempty"`
	Installed   *Installed `json:"installed,omitempty"`
	Addrs       []string   `json:"addresses"`
	Consistency string     `json:"consistency"`
	Traffic     *Traffic   `json:"traffic,omitempty"` // instead of Population
	Capacity    *Capacity  `json:"capacity,omitempty"`
	KilledAt    float64    `json:"leader_killed_at_s,omitempty"` // after the start of the only run
	Series      []Series   `json:"series,omitempty"`
}

// Machine describes the machine of a measurement.
type Machine struct {
	OS       string `json:"os"`
	Arch     string `json:"arch"`
	CPU      string `json:"cpu"`
	CPUs     int    `json:"cpus"`
	MemoryMB int64  `json:"memory_mb"`
	Go       string `json:"go"`
}

// ThisMachine describes the current machine. Unknown fields are zero.
func ThisMachine() Machine {
	m := Machine{OS: runtime.GOOS, Arch: runtime.GOARCH, CPUs: runtime.NumCPU(), Go: runtime.Version()}
	m.CPU = procField("/proc/cpuinfo", "model name")
	m.MemoryMB = procKilobytes("/proc/meminfo", "MemTotal") / 1024
	return m
}

// ResidentMemory returns the resident memory of a process in bytes, 0 = unknown.
func ResidentMemory(pid int) int64 {
	return procKilobytes("/proc/"+strconv.Itoa(pid)+"/status", "VmRSS") * 1024
}

// procKilobytes reads a field such as "123 kB" from a file in /proc.
func procKilobytes(path, name string) int64 {
	number, _, _ := strings.Cut(procField(path, name), " ")
	n, _ := strconv.ParseInt(number, 10, 64)
	return n
}

// procField returns the value of the first line "name : value" of a file in /proc,
// "" = none.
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

// releaseCommit is set by the linker for a release, whose build information does not depend on the state of git.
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
