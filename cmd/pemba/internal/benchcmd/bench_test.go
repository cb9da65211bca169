package benchcmd

import (
	"runtime"
	"testing"

	"github.com/spf13/cobra"
)

func TestConnections_ScaleWithTheCPUsByDefault(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	var defaults benchOptions
	defaults.addFlags(&cobra.Command{})
	explicit := benchOptions{connections: 3}

	for cpus, want := range map[int]int{1: 1, 2: 1, 4: 2, 32: 16} {
		runtime.GOMAXPROCS(cpus)
		if got := defaults.connectionsPerAddress(); got != want {
			t.Errorf("%d CPUs: got %d connections by default, want %d", cpus, got, want)
		}
		if got := explicit.connectionsPerAddress(); got != 3 {
			t.Errorf("%d CPUs: got %d connections with --connections 3", cpus, got)
		}
	}
}
