package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/results"
	"github.com/pemba-authz/pemba/internal/numfmt"
)

// A section is one measurement on the results page.
type section struct {
	name, title string
	// measure fills in the texts and figures of the section.
	measure func(context.Context, *publisher, *results.Section) error
}

// sections lists all published measurements, in the order of the results page. To publish another
// measurement, add an entry.
var sections = []section{
	{"production", "Production-like run", measureProduction},
	{"openfga", results.ComparisonTitle + "OpenFGA", openFGARival.measure},
	{"spicedb", results.ComparisonTitle + "SpiceDB", spiceDBRival.measure},
	{"checks", "Uncached check throughput", commands(
		command{"ROUNDS --cache-size 0 --op check,merged", []quoted{
			{"rate", bench.Check, rate, "checks per second from 64 callers in a closed loop, one per request"},
			{"merged-rate", bench.Merged, rate, "checks per second through the Go client, which merges them"},
		}},
		command{"ROUNDS --cache-size 0 --op check --rate 5000", []quoted{
			{"steady-rate", bench.Check, rate, "checks per second at a fixed rate below the capacity"},
			{"steady-p50", bench.Check, medianLatency, "the median latency at that rate"},
			{"steady-p99", bench.Check, p99Latency, "the p99 latency at that rate"},
		}})},
	{"batches", "Batch check throughput", commands(
		command{"ROUNDS --op batch --callers 16", []quoted{{"rate", bench.Batch, rate, "checks per second in batches of 100"}}})},
	{"cache", "Decision cache", measureCache},
	{"latest", "Check throughput by consistency mode", commands(
		command{"ROUNDS --nodes 3", []quoted{{"any-rate", bench.Check, rate, "checks per second at `any` on three nodes"}}},
		command{"ROUNDS --nodes 3 --consistency latest", []quoted{{"rate", bench.Check, rate, "checks per second at `latest` on three nodes"}}})},
	{"lists", "Lists", commands(command{flags: "ROUNDS --op list-objects,list-subjects --callers 16"})},
	{"row-filters", "Row filters", measureRowFilters},
	{"writes", "Durable writes", commands(
		command{"ROUNDS --op write --callers 16,256", []quoted{{"rate", bench.Write, rate, "writes per second on one node, at the best concurrency"}}},
		command{"ROUNDS --op write --callers 16,256 --nodes 3", []quoted{{"cluster-rate", bench.Write, rate, "the same on three nodes that share one disk"}}})},
	{"authorized", "Authorized writes", measureAuthorizedWrites},
	{"etcd", "Durable writes compared with etcd", measureEtcd},
	{"capacity", "Single-node capacity", commands(
		command{"DURATION --target-p99 10ms --rate 2000", []quoted{{"rate", bench.Check, rate, "checks per second with a p99 of at most 10 ms"}}})},
	{"failover", "Leader failover", commands(
		command{"--nodes 3 --kill-leader --consistency latest --rate 1000", []quoted{{"slowest", bench.Check, slowest, "the slowest check of the run"}}})},
	{"in-process", "Evaluator latency", goBenchmark{
		flags:    "-bench ^BenchmarkIAM$/Uniform/Strings",
		unit:     "p50-ns",
		toMicros: 1e-3,
		figure:   "time",
		meaning:  "median evaluation time per check, without the cache or gRPC",
	}.measure},
	{"replica", "In-process replica", goBenchmark{
		flags:    "-bench ^BenchmarkEmbedded$/check -benchtime 3x",
		unit:     "local-cpu-µs",
		toMicros: 1,
		figure:   "cpu",
		meaning:  "CPU time per check in `replica`",
	}.measure},
	{"edge", "Edge nodes", measureEdge},
	{"clients", "TypeScript and Python clients", measureClients},
	{"database", "Nodes on PostgreSQL", measureDatabase},
	{"sync", "Sync with PostgreSQL", measureSync},
	{"scale", "Scale", measureScales},
}

// A command is one run of "pemba bench".
type command struct {
	// flags holds the flags for "pemba bench". The placeholder DURATION expands to a --duration flag, and
	// ROUNDS expands to --duration and --rounds flags. Their values come from the setting.
	flags   string
	figures []quoted
}

// A quoted describes a benchmark number that the documentation can quote. The value function extracts the
// number from the fastest series of the operation op.
type quoted struct {
	name    string
	op      bench.Op
	value   func(*bench.Series) string
	meaning string
}

func rate(s *bench.Series) string          { return roundedCount(s.ItemsPerSecond) }
func medianLatency(s *bench.Series) string { return roundedTime(s.P50) }
func p99Latency(s *bench.Series) string    { return roundedTime(s.P99) }
func slowest(s *bench.Series) string       { return roundedTime(s.Max) }

// commands returns a measurement in which each command starts its own servers.
func commands(all ...command) func(context.Context, *publisher, *results.Section) error {
	return func(ctx context.Context, p *publisher, s *results.Section) error {
		return p.runCommands(ctx, s, "--spawn", all)
	}
}

// runCommands runs each command and adds its output and figures to s. The servers argument holds the flags
// that select the servers.
func (p *publisher) runCommands(ctx context.Context, s *results.Section, servers string, all []command) error {
	var outputs []string
	for _, c := range all {
		output, report, err := c.run(ctx, p, servers)
		if err != nil {
			return err
		}
		if report.Capacity != nil && report.Capacity.Rate == 0 {
			return fmt.Errorf("no rate met the latency target; use an idle machine:\n%s", output)
		}
		outputs = append(outputs, "```\n"+output+"```\n")
		for _, f := range c.figures {
			var best bench.Series
			for _, series := range report.Series {
				if series.Op == f.op && series.PerSecond > best.PerSecond {
					best = series
				}
			}
			if best.PerSecond == 0 {
				return fmt.Errorf("%s: no %s was answered", c.flags, f.op)
			}
			s.Figures = append(s.Figures, results.Figure{Name: f.name, Value: f.value(&best), Meaning: f.meaning})
		}
	}
	s.Text += strings.Join(outputs, "\n")
	return nil
}

// run runs "pemba bench". It returns a transcript of the command line and its output, and the parsed JSON
// report.
func (c command) run(ctx context.Context, p *publisher, servers string) (output string, report *bench.Report, err error) {
	dir, err := os.MkdirTemp("", "pemba-peers-*")
	if err != nil {
		return "", nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }() // The report has been read.
	file := filepath.Join(dir, "report.json")
	duration := "--duration " + p.setting.duration.String()
	flags := strings.NewReplacer("DURATION", duration, "ROUNDS", fmt.Sprintf("%s --rounds %d", duration, p.setting.rounds)).Replace(c.flags)
	args := fmt.Sprintf("bench %s --tuples %d %s", servers, p.setting.tuples, flags)
	text, err := p.command(ctx, p.options.spawn, append(strings.Fields(args), "--out", file)...).Output()
	if err != nil {
		return "", nil, fmt.Errorf("pemba %s: %w", args, err)
	}
	data, err := os.ReadFile(file)
	if err != nil {
		return "", nil, err
	}
	report = new(bench.Report)
	return fmt.Sprintf("$ pemba %s\n%s", args, text), report, json.Unmarshal(data, report)
}

// command returns a command whose standard error goes to the log. When ctx is done, the process is
// interrupted instead of killed, so that it can stop its own servers.
func (p *publisher) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stderr = p.log
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	return cmd
}

// A goBenchmark describes a Go benchmark in package bench, and which of its metrics to publish.
type goBenchmark struct {
	flags string
	// unit is the metric's unit in the benchmark output. toMicros is the factor that converts it to
	// microseconds.
	unit            string
	toMicros        float64
	figure, meaning string
}

func (b goBenchmark) measure(ctx context.Context, p *publisher, s *results.Section) error {
	args := "test ./bench -run ^$ " + b.flags
	size := fmt.Sprint("PEMBA_BENCH_TUPLES=", p.setting.tuples)
	cmd := p.command(ctx, "go", strings.Fields(args)...)
	cmd.Env = append(os.Environ(), size)
	text, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("go %s: %w\n%s", args, err, text)
	}
	line := regexp.MustCompile(`(?m)^.*\s([\d.]+) ` + b.unit + `(\s.*)?$`).FindStringSubmatch(string(text))
	if line == nil {
		return fmt.Errorf("go %s reported no %s:\n%s", args, b.unit, text)
	}
	value, err := strconv.ParseFloat(line[1], 64)
	if err != nil {
		return err
	}
	s.Text = fmt.Sprintf("```\n$ %s go %s\n%s\n```\n", size, args, strings.Join(strings.Fields(line[0]), " "))
	s.Figures = []results.Figure{{Name: b.figure, Value: roundedTime(value * b.toMicros), Meaning: b.meaning}}
	return nil
}

// measureClients runs the benchmark in the package of the TypeScript client.
func measureClients(ctx context.Context, p *publisher, s *results.Section) error {
	args := fmt.Sprint("--prefix sdk/typescript --silent run benchmark -- ", p.options.spawn, " ", 2*p.setting.rounds+1, " ", p.setting.duration.Seconds())
	text, err := p.command(ctx, "npm", strings.Fields(args)...).Output()
	if err != nil {
		return fmt.Errorf("npm %s: %w\n%s", args, err, text)
	}
	s.Text = "Each client makes 64 concurrent checks against the same node. With `merge`, ours sends concurrent checks in one request.\n\n"
	s.Text += fmt.Sprintf("```\n$ npm %s\n%s```\n", args, text)
	return nil
}

// rounded rounds v to two significant digits, because repeated measurements rarely agree more closely than
// that.
func rounded(v float64) float64 {
	v, _ = strconv.ParseFloat(strconv.FormatFloat(v, 'e', 1, 64), 64) // FormatFloat's output always parses
	return v
}

func roundedCount(v float64) string { return numfmt.Thousands(rounded(v)) }

// roundedTime formats a duration that is given in microseconds.
func roundedTime(us float64) string {
	if rounded(us) < 1000 {
		return fmt.Sprintf("%g µs", rounded(us))
	}
	return fmt.Sprintf("%g ms", rounded(us/1000))
}
