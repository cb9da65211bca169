package main

import "testing"

func TestGenerated_IsUpToDate(t *testing.T) {
	t.Chdir("../..")
	generate().Check(t)
}
