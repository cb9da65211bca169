package main

import "testing"

func TestCheckToolchain(t *testing.T) {
	const workspace = "go 1.26.0\n\ntoolchain go1.27.3\n"
	for goVersion, want := range map[string]bool{
		"go1.26.8": false, "go1.26.10": false, "go1.27rc1": false, "go1.27.2": false, "devel": false, "": false,
		"go1.27.3": true, "go1.27.10": true, "go1.28.0": true,
	} {
		if err := checkToolchain(workspace, goVersion); (err == nil) != want {
			t.Errorf("%q: got the error %v, want accepted = %t", goVersion, err, want)
		}
	}
	if checkToolchain("go 1.26.0\n", "go1.27.3") == nil {
		t.Error("a go.work without a toolchain was accepted")
	}
}
