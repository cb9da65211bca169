package allocations

import (
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"
)

// ownProcessVariable is the environment variable that names the test for which IsInOwnProcess has started a process.
const ownProcessVariable = "PEMBA_TEST_ALONE"

// IsInOwnProcess reports whether t is the only test of its process. Otherwise it runs t in a new process, and the
// caller must return. A test that measures the heap needs that, because timers and cleanups free the memory of
// earlier tests at unpredictable times.
func IsInOwnProcess(t *testing.T) bool {
	t.Helper()
	if os.Getenv(ownProcessVariable) == t.Name() {
		return true
	}
	levels := strings.Split(t.Name(), "/")
	for i, name := range levels {
		levels[i] = "^" + regexp.QuoteMeta(name) + "$"
	}
	command := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run="+strings.Join(levels, "/"))
	command.Env = append(os.Environ(), ownProcessVariable+"="+t.Name())
	output, err := command.CombinedOutput()
	if err != nil || !strings.Contains(string(output), "--- PASS: "+t.Name()) {
		t.Errorf("in its own process: got %v, want a test that passes", err)
	}
	t.Logf("%s", output)
	return false
}

// LiveHeap collects garbage and returns the size of the heap in bytes.
func LiveHeap() int64 {
	// The contents of a sync.Pool survive one collection.
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// IsCollected collects garbage until isFree returns true, and reports whether that has happened within a minute.
// Some memory is freed by cleanups, which run some time after a collection.
func IsCollected(isFree func() bool) bool {
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		runtime.GC()
		if isFree() {
			return true
		}
	}
	return false
}
