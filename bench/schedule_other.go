//go:build !linux

package bench

import "time"

// preciseSleep returns time.Sleep.
func preciseSleep() func(time.Duration) { return time.Sleep }

// processCPU returns 0: the processor time is unknown.
func processCPU() time.Duration { return 0 }
