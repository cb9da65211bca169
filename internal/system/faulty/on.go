//go:build faults

package faulty

import (
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"
)

// On reports whether faults are compiled in.
const On = true

// Control returns the content of a file in PEMBA_FAULT_DIR, and whether it exists.
func Control(name string) (string, bool) {
	dir := os.Getenv("PEMBA_FAULT_DIR")
	if dir == "" {
		return "", false
	}
	text, err := os.ReadFile(filepath.Join(dir, name))
	return strings.TrimSpace(string(text)), err == nil
}

// Setting returns the environment variable "PEMBA_FAULT_"+name. The harness uses it for settings that have no
// flag, such as SNAPSHOT_BYTES.
func Setting(name string) string { return os.Getenv("PEMBA_FAULT_" + name) }

// clockPollInterval is how often a clock reads its control file, in nanoseconds.
const clockPollInterval = int64(10 * time.Millisecond)

// A clockOffset is a clock error that the harness sets by writing a duration to a control file. It is safe
// for concurrent use.
type clockOffset struct {
	file         string
	seen, offset atomic.Int64
}

// at returns the current offset. t is the real time. All values are in nanoseconds.
func (o *clockOffset) at(t int64) int64 {
	if last := o.seen.Load(); (t < last || t-last > clockPollInterval) && o.seen.CompareAndSwap(last, t) {
		// Ignore an empty file, which the harness is still writing.
		if text, exists := Control(o.file); text != "" || !exists {
			d, _ := time.ParseDuration(text) // 0 if there is no valid duration
			o.offset.Store(int64(d))
		}
	}
	return o.offset.Load()
}

// Clock wraps a clock function, and shifts its result by the duration in the control file "clock". Times are
// in nanoseconds. The wrapper is safe for concurrent use if the original function is.
func Clock(now func() int64) func() int64 {
	step := &clockOffset{file: "clock"}
	return func() int64 {
		t := now()
		return t + step.at(t)
	}
}

// Slew wraps a clock function so that the harness can distort the wall and monotonic clocks. Three control
// files hold the offsets:
//
//   - "mono" is added to the monotonic clock. To simulate NTP slewing, which speeds up both clocks, the
//     harness raises it together with the offset that Clock uses.
//   - "leap" is added to both clocks at the same moment.
//   - "leap-repair" is added to the wall clock.
func Slew(read func() (wall, mono int64)) func() (wall, mono int64) {
	slew := &clockOffset{file: "mono"}
	leap := &clockOffset{file: "leap"}
	repair := &clockOffset{file: "leap-repair"}
	return func() (int64, int64) {
		wall, mono := read()
		both := leap.at(wall)
		return wall + both + repair.at(wall), mono + both + slew.at(wall)
	}
}

// DelayDisk simulates a slow or hung disk. It sleeps for the duration in the control file "slow", and then
// blocks while the control file "hang" exists.
func DelayDisk() {
	if text, slow := Control("slow"); slow {
		if d, err := time.ParseDuration(text); err == nil {
			time.Sleep(d)
		}
	}
	for {
		if _, hangs := Control("hang"); !hangs {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}
