package graph

import "testing"

// sequential skips a long test that has only one goroutine, because the race detector would make
// it slow and could find nothing.
func sequential(t *testing.T) {
	t.Helper()
	if racing {
		t.Skip("one goroutine")
	}
}
