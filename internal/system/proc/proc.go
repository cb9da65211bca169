// Package proc reads the memory and CPU usage of processes from /proc, for benchmarks and tests.
// On systems without /proc, all values are unknown.
package proc

import (
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/prometheus/procfs"
)

// tick is the unit of CPU times in proc(5) on all Linux systems.
const tick = 10 * time.Millisecond

// ResidentMemory returns the resident memory of a process in bytes, or 0 if it is unknown.
func ResidentMemory(pid int) int64 { return int64(statusOf(pid).VmRSS) }

// AnonymousMemory is like ResidentMemory, but leaves out mapped files, such as the program itself.
func AnonymousMemory(pid int) int64 { return int64(statusOf(pid).RssAnon) }

// statusOf returns the status of a process, or the zero value if it is unknown.
func statusOf(pid int) procfs.ProcStatus {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return procfs.ProcStatus{}
	}
	status, _ := p.NewStatus()
	return status
}

// CPUTime returns the total CPU time of the given processes and all their descendants.
func CPUTime(roots ...int) (time.Duration, error) {
	all, err := procfs.AllProcs()
	if err != nil {
		return 0, err
	}
	stats := make(map[int]procfs.ProcStat)
	for _, p := range all {
		// An error means that the process has just exited, and its time is now included in its parent's.
		if stat, err := p.Stat(); err == nil {
			stats[p.PID] = stat
		}
	}

	counted := make(map[int]bool)
	for _, pid := range roots {
		if _, ok := stats[pid]; !ok {
			return 0, fmt.Errorf("there is no process %d", pid)
		}
		counted[pid] = true
	}

	// Add the children of counted processes until a pass finds no new ones.
	for more := true; more; {
		more = false
		for pid, stat := range stats {
			if !counted[pid] && counted[stat.PPID] {
				counted[pid] = true
				more = true
			}
		}
	}

	var used time.Duration
	for pid := range counted {
		// CUTime and CSTime are the times of the children that have exited.
		s := stats[pid]
		used += time.Duration(int(s.UTime+s.STime)+s.CUTime+s.CSTime) * tick
	}
	return used, nil
}

// MachineTimes returns the total time of all CPUs since boot, and how much of it they were busy. Both are
// zero if they are unknown.
func MachineTimes() (all, busy time.Duration) {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return 0, 0
	}
	stat, err := fs.Stat()
	if err != nil {
		return 0, 0
	}
	t := stat.CPUTotal
	busy = time.Duration((t.User + t.Nice + t.System + t.IRQ + t.SoftIRQ + t.Steal) * float64(time.Second))
	return busy + time.Duration((t.Idle+t.Iowait)*float64(time.Second)), busy
}

// MachineMemory returns the memory of the machine in bytes, or 0 if it is unknown.
func MachineMemory() int64 {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return 0
	}
	info, err := fs.Meminfo()
	if err != nil || info.MemTotalBytes == nil {
		return 0
	}
	return int64(*info.MemTotalBytes)
}

// CPUModel returns the machine's CPU model, or "" if it is unknown. It parses /proc/cpuinfo itself, because
// procfs.FS.CPUInfo compiles only for Linux.
func CPUModel() string {
	text, _ := os.ReadFile("/proc/cpuinfo")
	for line := range strings.Lines(string(text)) {
		if key, value, _ := strings.Cut(line, ":"); strings.TrimSpace(key) == "model name" {
			return strings.TrimSpace(value)
		}
	}
	return ""
}
