// Command compare fails if the working tree performs worse than a given commit. It compares only
// reproducible figures, such as reads and allocations, and never times.
//
// Example: go run ./bench/compare -ref HEAD~5
//
// Run it in the root of the repository. It unpacks the commit into a temporary directory and runs the
// working tree's version of the benchmarks in bench/gate against both trees. If perf or valgrind is
// installed, it also counts instructions.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
)

func main() {
	ref := flag.String("ref", "HEAD", "the commit to compare the working tree with")
	instructions := flag.Bool("instructions", true, "count instructions, if there is a tool for it")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	worse, err := run(ctx, *ref, *instructions)
	if err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
	}
	if err != nil || worse > 0 {
		stop()
		os.Exit(1)
	}
}

// run prints the table and returns the number of figures that are worse.
func run(ctx context.Context, ref string, instructions bool) (worse int, err error) {
	dir, err := os.MkdirTemp("", "pemba-compare-*")
	if err != nil {
		return 0, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	if err := unpack(ctx, ref, dir); err != nil {
		return 0, err
	}
	trees := []tree{{dir: dir, binary: filepath.Join(dir, "gate.ref")}, {dir: ".", binary: filepath.Join(dir, "gate.tree")}}
	for i := range trees {
		if err := trees[i].build(ctx); err != nil {
			return 0, fmt.Errorf("%s: %w", []string{ref, "the working tree"}[i], err)
		}
	}
	var all []figures
	for i := range trees {
		f, err := trees[i].measure(ctx, instructions)
		if err != nil {
			return 0, err
		}
		all = append(all, f)
	}
	changes := compare(all[0], all[1])
	return printChanges(os.Stdout, ref, changes), nil
}

// unpack writes the commit's files to dir. It replaces their package bench with that of the working
// tree, so that both trees use the same data and questions.
func unpack(ctx context.Context, ref, dir string) error {
	if err := shell(ctx, `git archive --format=tar "$1" | tar -x -C "$2"`, ref, dir); err != nil {
		return fmt.Errorf("unpack %s: %w", ref, err)
	}
	if err := os.RemoveAll(filepath.Join(dir, "bench")); err != nil {
		return err
	}
	for _, from := range []string{"bench", "bench/gate"} {
		to := filepath.Join(dir, from)
		if err := os.MkdirAll(to, 0o755); err != nil {
			return err
		}
		files, err := filepath.Glob(from + "/*.go")
		if err != nil {
			return err
		}
		for _, f := range files {
			if from == "bench" && strings.HasSuffix(f, "_test.go") {
				continue // the tests may use features that the commit lacks
			}
			text, err := os.ReadFile(f)
			if err != nil {
				return err
			}
			if err := os.WriteFile(filepath.Join(to, filepath.Base(f)), text, 0o644); err != nil {
				return err
			}
		}
	}
	return nil
}

// shell runs a script with arguments.
func shell(ctx context.Context, script string, args ...string) error {
	cmd := exec.CommandContext(ctx, "bash", append([]string{"-euo", "pipefail", "-c", script, "compare"}, args...)...)
	cmd.Stderr = os.Stderr
	return cmd.Run()
}
