package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
)

// figures maps names to measured values.
type figures map[string]float64

// A tree is a source tree and the test binary that holds its compiled benchmarks.
type tree struct{ dir, binary string }

func (t *tree) build(ctx context.Context) error {
	cmd := exec.CommandContext(ctx, "go", "test", "-c", "-o", t.binary, "./bench/gate")
	cmd.Dir = t.dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build the benchmarks: %w\n%s", err, out)
	}
	return nil
}

func (t *tree) measure(ctx context.Context, instructions bool) (figures, error) {
	out, err := t.run(ctx, nil, "Check|List|Apply|Unary", 1)
	if err != nil {
		return nil, err
	}
	f := parse(out)
	if !instructions {
		return f, nil
	}
	return f, t.countInstructions(ctx, f)
}

// run runs each matching benchmark n times and returns the output. tool, if not empty, is a command
// that wraps the binary, such as perf.
func (t *tree) run(ctx context.Context, tool []string, benchmarks string, n int) (string, error) {
	args := append(tool, t.binary, "-test.run=^$", "-test.bench="+benchmarks, "-test.benchtime="+strconv.Itoa(n)+"x", "-test.cpu=1")
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	// The garbage collector would make instruction counts vary.
	cmd.Env = append(os.Environ(), "GOGC=off", "GODEBUG=")
	if len(tool) == 0 {
		cmd.Env = os.Environ()
	}
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("run %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return string(out), nil
}

// parse extracts the metrics from benchmark output. For example, the line
// "BenchmarkCheck/iam-2 1 23 reads/check" yields the figure "Check/iam reads/check" with the value 23.
// Times are left out, because they are not reproducible.
func parse(out string) figures {
	f := make(figures)
	for lines := bufio.NewScanner(strings.NewReader(out)); lines.Scan(); {
		fields := strings.Fields(lines.Text())
		if len(fields) < 4 || !strings.HasPrefix(fields[0], "Benchmark") {
			continue
		}
		name := strings.TrimPrefix(fields[0], "Benchmark")
		// Drop the suffix with the number of processors.
		if i := strings.LastIndexByte(name, '-'); i > 0 {
			if _, err := strconv.Atoi(name[i+1:]); err == nil {
				name = name[:i]
			}
		}
		// The name and the number of iterations are followed by pairs of value and unit.
		for i := 2; i+1 < len(fields); i += 2 {
			n, err := strconv.ParseFloat(fields[i], 64)
			if err == nil && fields[i+1] != "ns/op" {
				f[name+" "+fields[i+1]] = n
			}
		}
	}
	return f
}

// counters lists the tools that can count instructions, in order of preference. Each has a pattern
// that finds the count in its output.
var counters = []struct {
	command []string
	count   *regexp.Regexp
}{
	{[]string{"perf", "stat", "-e", "instructions:u", "-x", ","}, regexp.MustCompile(`(?m)^([0-9]+),.*instructions:u`)},
	{[]string{"valgrind", "--tool=cachegrind", "--cache-sim=no", "--cachegrind-out-file=/dev/null"}, regexp.MustCompile(`I +refs: +([0-9,]+)`)},
}

// Instructions are counted in two runs with these numbers of questions. The difference between the
// runs gives the cost of a question without the cost of loading the tuples.
const (
	fewQuestions  = 20_000
	manyQuestions = 120_000
)

// countInstructions adds the instructions per check for each workload, if a tool for
// counting is available.
func (t *tree) countInstructions(ctx context.Context, f figures) error {
	for _, workload := range []string{"iam", "docs", "social", "nested"} {
		few, ok := t.instructions(ctx, workload, fewQuestions)
		if !ok {
			fmt.Fprintln(os.Stderr, "neither perf nor valgrind counts instructions here: they are left out")
			return ctx.Err()
		}
		many, ok := t.instructions(ctx, workload, manyQuestions)
		if !ok {
			return fmt.Errorf("count the instructions of %s: the second run failed", workload)
		}
		f["Check/"+workload+" instructions/check"] = (many - few) / (manyQuestions - fewQuestions)
	}
	return nil
}

// instructions counts the instructions of a run with n questions. It reports false if no tool works.
func (t *tree) instructions(ctx context.Context, workload string, n int) (float64, bool) {
	for _, c := range counters {
		if _, err := exec.LookPath(c.command[0]); err != nil {
			continue
		}
		out, err := t.run(ctx, c.command, "Instructions/^"+workload+"$", n)
		if err != nil {
			continue
		}
		if m := c.count.FindStringSubmatch(out); m != nil {
			count, err := strconv.ParseFloat(strings.ReplaceAll(m[1], ",", ""), 64)
			return count, err == nil && count > 0
		}
	}
	return 0, false
}
