package bench

import (
	"runtime"
	"runtime/debug"
	"time"

	"github.com/pemba-authz/pemba/bench/workload"
	"github.com/pemba-authz/pemba/internal/system/proc"
)

// A Report holds the results of a measurement and the conditions under which it was made.
type Report struct {
	// Summary is a one-sentence summary of the results for Op.
	Summary string    `json:"summary,omitempty"`
	Op      Op        `json:"operation"`
	Time    time.Time `json:"time"`
	// Partial is true if the measurement stopped early, and StopReason says why. A partial report cannot be
	// compared with another.
	Partial    bool   `json:"partial,omitempty"`
	StopReason string `json:"stop_reason,omitempty"`
	// Commit identifies the build of the load generator. A trailing "+" marks uncommitted changes.
	Commit  string  `json:"commit"`
	Machine Machine `json:"machine"`
	// Server describes how the server was run.
	Server     string        `json:"server"`
	Population workload.Plan `json:"population,omitzero"`
	// Order is the seed that determines the order of the queries.
	Order uint64 `json:"query_seed"`
	// Skew is the exponent of the queries' Zipf distribution, or zero if they are uniform.
	Skew        float64 `json:"zipf_exponent,omitempty"`
	Connections int     `json:"connections"`
	// Rate is the requested number of requests per second, or zero for a closed loop.
	Rate        float64    `json:"rate,omitempty"`
	Batch       int        `json:"batch_size,omitempty"`
	InFlight    int        `json:"in_flight,omitempty"`
	Mix         string     `json:"mix,omitempty"`
	Installed   *Installed `json:"import,omitempty"`
	Addrs       []string   `json:"addresses"`
	Consistency string     `json:"consistency"`
	// Traffic is set instead of Population if the queries are about a user's own data.
	Traffic *Traffic `json:"traffic,omitempty"`
	// Queries is a digest of the queries, set for runs on a user's own data. Such runs are comparable only if
	// their digests match.
	Queries string `json:"queries_digest,omitempty"`
	// SampleWarnings describes the tuples that generated queries came from, if these were not all tuples.
	SampleWarnings []string `json:"sample_warnings,omitempty"`
	// WriteRelation is the relation of a user's own tenant that received test writes, as "type#relation".
	WriteRelation string    `json:"write_relation,omitempty"`
	Capacity      *Capacity `json:"capacity,omitempty"`
	// KilledAt is when the leader was killed, in seconds after the start of the run.
	KilledAt float64  `json:"leader_killed_at_seconds,omitempty"`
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
	// CPUs is the number of CPUs that this process may use.
	CPUs     int    `json:"cpus"`
	MemoryMB int64  `json:"memory_mib"`
	Go       string `json:"go_version"`
}

// ThisMachine describes the current machine. Unknown fields are zero.
func ThisMachine() Machine {
	m := Machine{OS: runtime.GOOS, Arch: runtime.GOARCH, CPUs: runtime.GOMAXPROCS(0), Go: runtime.Version()}
	m.CPU = proc.CPUModel()
	m.MemoryMB = proc.MachineMemory() >> 20
	return m
}

// releaseCommit is the commit hash, set by the linker in release builds. To be reproducible, release builds
// omit Go's own version control information.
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
	commit := "unknown"
	changed := ""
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
