//go:build unix

package cli

import (
	"os"
	"os/exec"
	"runtime"
	"syscall"
)

// OpenBrowser tries to open url in the default browser. It ignores failures. It does nothing on a
// machine without a desktop, where xdg-open would start a text browser in this terminal.
func OpenBrowser(url string) {
	program := "xdg-open"
	if runtime.GOOS == "darwin" {
		program = "open"
	} else if os.Getenv("DISPLAY") == "" && os.Getenv("WAYLAND_DISPLAY") == "" {
		return
	}
	cmd := exec.Command(program, url)
	// The browser gets its own process group, so that Ctrl-C does not end it.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if cmd.Start() == nil {
		_ = cmd.Process.Release()
	}
}
