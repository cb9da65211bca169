//go:build unix && external

package main

import (
	"path/filepath"
	"testing"
)

// "make integration ONLY=clients" installs the packages of the examples and compiles them before this test runs.
func TestDocsExternal_PagesOfTheClients(t *testing.T) {
	for _, page := range clientPages {
		t.Run(filepath.Base(page), func(t *testing.T) {
			t.Parallel()
			runPage(t, page, console(t, page))
		})
	}
}
