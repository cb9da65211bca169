//go:build !external

package testnode

import "testing"

func emptyDatabase(t testing.TB) string {
	t.Helper()
	t.Fatal(`PEMBA_TEST_MODE: a database needs the build tag "external"`)
	return ""
}
