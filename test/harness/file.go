package harness

import (
	"os"
	"path/filepath"
	"testing"
)

// ReadFile returns the content of a file, and stops the test if it cannot be read.
func ReadFile(t testing.TB, name string) string {
	t.Helper()
	data, err := os.ReadFile(name)
	NoError(t, err)
	return string(data)
}

// WriteFile writes a file that only its owner can read, and returns its name. It creates missing
// directories, and stops the test if anything fails.
func WriteFile(t testing.TB, name, text string) string {
	t.Helper()
	NoError(t, os.MkdirAll(filepath.Dir(name), 0o700))
	NoError(t, os.WriteFile(name, []byte(text), 0o600))
	return name
}
