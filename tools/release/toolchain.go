package main

import (
	"errors"
	"fmt"
	"go/version"
	"os"
	"regexp"
	"runtime"
	"strings"
)

var toolchainDirective = regexp.MustCompile(`(?m)^toolchain (go\S+)`)

// requireToolchain fails if the go command is older than the toolchain that go.work names. The go command ignores
// that line under GOTOOLCHAIN=local, and would link a standard library with known vulnerabilities.
func requireToolchain() error {
	workspace, err := os.ReadFile("go.work")
	if err != nil {
		return err
	}
	output, err := program{os: runtime.GOOS, arch: runtime.GOARCH}.goCommand("env", "GOVERSION")
	if err != nil {
		return err
	}
	return checkToolchain(string(workspace), strings.TrimSpace(string(output)))
}

// checkToolchain compares goVersion, such as "go1.27.3", with the toolchain in the text of a go.work file.
func checkToolchain(workspace, goVersion string) error {
	directive := toolchainDirective.FindStringSubmatch(workspace)
	if directive == nil || !version.IsValid(directive[1]) {
		return errors.New(`go.work must name the oldest Go that may build a release, in a line such as "toolchain go1.27.3"`)
	}
	// An invalid version counts as older than every valid one.
	if minimum := directive[1]; version.Compare(goVersion, minimum) < 0 {
		return fmt.Errorf("%s is too old for a release, because its standard library lacks security fixes; set GOTOOLCHAIN=%s", goVersion, minimum)
	}
	return nil
}
