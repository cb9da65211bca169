//go:build unix

package cli

import (
	"os"
	"os/exec"
	"runtime"
	"syscall"
)

// OpenBrowser opens a page if this machine has a desktop. Without one, xdg-open would start a
// browser in this terminal.
func OpenBrowser(url string) {
	program := "xdg-open"
	if runtime.GOOS == "darwin" {
		program = "open"
	} else if os.Getenv("DISPLAY") == "" && os.Getenv("WAYLAND_DISPLAY") == "" {
		return
	}
	cmd := exec.Command(program, url)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must not end the browser
	if cmd.Start() == nil {
		_ = cmd.Process.Release()
	}
}
