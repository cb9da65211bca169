package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// clockTick is the unit of processor times in proc(5) on all Linux systems.
const clockTick = 10 * time.Millisecond

// A process holds what /proc reports about one process.
type process struct {
	parent  int
	cpuTime time.Duration // processor time, including children that have ended
}

// processOf reads /proc/<pid>/stat, whose format is described in proc(5).
func processOf(pid int) (process, error) {
	text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return process{}, err
	}
	// Skip the first two fields. The second is the program's name in parentheses, which can contain
	// spaces.
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	if len(fields) < 15 {
		return process{}, fmt.Errorf("process %d: its statistics have %d fields", pid, len(fields))
	}
	var p process
	p.parent, err = strconv.Atoi(fields[1])
	if err != nil {
		return p, err
	}
	// These fields are the user and kernel times of the process and of its ended children.
	for _, f := range fields[11:15] {
		ticks, err := strconv.ParseInt(f, 10, 64)
		if err != nil {
			return p, err
		}
		p.cpuTime += time.Duration(ticks) * clockTick
	}
	return p, nil
}

// processorTime returns the total processor time of the given processes and all their descendants.
func processorTime(roots ...int) (time.Duration, error) {
	all, err := processes()
	if err != nil {
		return 0, err
	}
	var used time.Duration
	counted := make(map[int]bool)
	for _, pid := range roots {
		if _, ok := all[pid]; !ok {
			return 0, fmt.Errorf("there is no process %d", pid)
		}
		counted[pid] = true
	}
	// Add the children of counted processes until a pass finds no new ones.
	for more := true; more; {
		more = false
		for pid, p := range all {
			if !counted[pid] && counted[p.parent] {
				counted[pid] = true
				more = true
			}
		}
	}
	for pid := range counted {
		used += all[pid].cpuTime
	}
	return used, nil
}

// processes returns all processes of this machine.
func processes() (map[int]process, error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}
	all := make(map[int]process)
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		// An error means that the process has just ended, and its time now counts for its parent.
		if p, err := processOf(pid); err == nil {
			all[pid] = p
		}
	}
	return all, nil
}
