//go:build !linux

package bench

import "time"

// preciseSleep returns time.Sleep, because a more precise timer is implemented only for Linux.
func preciseSleep() func(time.Duration) { return time.Sleep }

// processCPU returns 0, which means that the CPU time is unknown.
func processCPU() time.Duration { return 0 }
