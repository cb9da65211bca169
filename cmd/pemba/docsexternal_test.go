//go:build unix && external

package main

import "testing"

// "make integration ONLY=node" installs the packages of the example and compiles it before this test runs.
func TestDocsExternal_TypeScriptTutorial(t *testing.T) {
	runPage(t, typeScriptTutorial, console(t, typeScriptTutorial))
}
