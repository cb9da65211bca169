//go:build !linux

package terminal

import (
	"os"
	"testing"
)

// Capture skips the test, because it can open a pseudo-terminal only on Linux.
func Capture(t testing.TB, _ int, _ func(terminal *os.File)) string {
	t.Skip("this test needs the pseudo-terminals of Linux")
	return ""
}
