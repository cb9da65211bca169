package bench

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// preciseSleep returns a sleep function that is accurate to 0.1 ms. Go's timers can be 1 ms late in a mostly
// idle process. The nanosleep system call would be accurate too, but it holds a scheduler P that an
// in-process server may need.
//
// The function is not safe for concurrent use. It sleeps for at most a second, so callers must loop.
func preciseSleep() func(time.Duration) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return time.Sleep
	}
	// The garbage collector closes the file when the returned function is no longer used.
	timer := os.NewFile(uintptr(fd), "timer")
	return func(d time.Duration) {
		// Sleep at least 1 ns, because zero would disarm the timer. Sleep at most a second, so that a
		// canceled run ends soon.
		spec := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(min(max(d, 1), time.Second)))}
		if unix.TimerfdSettime(fd, 0, &spec, nil) == nil {
			_, _ = timer.Read(make([]byte, 8))
		}
	}
}

// processCPU returns the CPU time that this process has used.
func processCPU() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &t) // this clock always exists
	return time.Duration(t.Nano())
}
