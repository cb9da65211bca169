//go:build !unix

package cli

import "os/exec"

// OpenBrowser tries to open url in the default browser. It ignores failures.
func OpenBrowser(url string) {
	cmd := exec.Command("rundll32", "url.dll,FileProtocolHandler", url)
	if cmd.Start() == nil {
		_ = cmd.Process.Release()
	}
}
