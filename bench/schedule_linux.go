package bench

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// preciseSleep returns a sleep function for one goroutine. It is late by less than 0.1 ms; Go's
// timers can be 1 ms late in a mostly idle process. It may end early, after a second. Unlike
// nanosleep, it does not keep one of Go's processors from a server in the same process.
func preciseSleep() func(time.Duration) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return time.Sleep
	}
	timer := os.NewFile(uintptr(fd), "timer") // closed when the function is garbage
	return func(d time.Duration) {
		// Zero would stop the timer. The limit lets the goroutine of a canceled run end soon.
		at := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(min(max(d, 1), time.Second)))}
		if unix.TimerfdSettime(fd, 0, &at, nil) == nil {
			_, _ = timer.Read(make([]byte, 8))
		}
	}
}

// processCPU returns the processor time that this process has used.
func processCPU() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &t) // this clock always exists
	return time.Duration(t.Nano())
}
