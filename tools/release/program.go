package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
)

const (
	mainPackage    = "./cmd/pemba"
	commitVariable = "github.com/pemba-authz/pemba/bench.releaseCommit"
)

// A program is pemba, built for one platform.
type program struct {
	os, arch string
	data     []byte
}

// goCommand runs the go command for p's platform and returns its output. It overrides the
// environment variables that could make the result differ between machines.
func (p program) goCommand(args ...string) ([]byte, error) {
	cmd := exec.Command("go", args...)
	// Spell out the default values, because an empty variable does not override "go env -w". The compiler flags
	// match those of the Makefile, so that both share the build cache.
	cmd.Env = append(os.Environ(), "GOOS="+p.os, "GOARCH="+p.arch, "CGO_ENABLED=0", "GOFLAGS=-trimpath -gcflags=all=-dwarf=false -buildvcs=false",
		"GOAMD64=v1", "GOARM64=v8.0", "GOEXPERIMENT=", "GOFIPS140=off", "GOWORK=auto")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go %s for %s/%s: %w", args[0], p.os, p.arch, err)
	}
	return out, nil
}

// build compiles the program for a platform that is given as OS/ARCH.
func (r *release) build(platform string) (p program, err error) {
	p.os, p.arch, _ = strings.Cut(platform, "/")
	if p.os == "" || p.arch == "" {
		return p, fmt.Errorf("platform %q: expected one such as linux/amd64", platform)
	}
	dir, err := os.MkdirTemp("", "pemba-release-")
	if err != nil {
		return p, err
	}
	defer os.RemoveAll(dir)
	file := filepath.Join(dir, "pemba")
	if _, err := p.goCommand("build", "-ldflags=-s -w -X main.Version=v"+r.version+" -X "+commitVariable+"="+r.commit, "-o", file, mainPackage); err != nil {
		return p, err
	}
	p.data, err = os.ReadFile(file)
	return p, err
}

// generateCompletions returns pemba's completion scripts, indexed by the name of the shell.
func generateCompletions() (map[string][]byte, error) {
	host := program{os: runtime.GOOS, arch: runtime.GOARCH}
	scripts := map[string][]byte{}
	for _, shell := range []string{"bash", "fish", "zsh"} {
		script, err := host.goCommand("run", mainPackage, "completion", shell)
		if err != nil {
			return nil, err
		}
		scripts[shell] = script
	}
	return scripts, nil
}
