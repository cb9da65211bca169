//go:build !unix

package cli

import "os/exec"

// OpenBrowser opens a page.
func OpenBrowser(url string) {
	cmd := exec.Command("rundll32", "url.dll,FileProtocolHandler", url)
	if cmd.Start() == nil {
		_ = cmd.Process.Release()
	}
}
