package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/bench/results"
)

// measureAuthorizedWrites publishes the benchmark of "make bench-authorized".
func measureAuthorizedWrites(ctx context.Context, p *publisher, s *results.Section) error {
	turns := 7 * p.setting.rounds
	output, err := p.goTest(ctx, fmt.Sprintf("./test/suites/histories -run ^$ -bench ^BenchmarkAuthorizedWrites$/versus-check-then-write -benchtime %dx", turns))
	if err != nil {
		return err
	}
	s.Text = fmt.Sprintf("16 callers share the same document through random nodes of a three-node cluster. The baseline is a check at `latest` followed by\n"+
		"a plain write, which is not atomic. Figures are medians of %d alternating rounds. `make bench-authorized` runs this benchmark alone.\n", turns)
	s.Figures, err = extractFigures(output, []printedFigure{
		{"rate", `([\d.]+) authorized/s`, roundedCount, "authorized writes per second"},
		{"baseline-rate", `([\d.]+) check-then-write/s`, roundedCount, "check-then-write pairs per second"},
		{"ratio", `([\d.]+) ratio\s`, formatShare, "authorized write throughput relative to the baseline"},
	})
	return err
}

// measureRowFilters publishes the benchmark of "make bench-row-filters".
func measureRowFilters(ctx context.Context, p *publisher, s *results.Section) error {
	size := "full"
	if p.options.setting == "smoke" {
		size = "smoke"
	}
	output, err := p.goTest(ctx, "-v ./bench/rowfilter -setting "+size)
	if err != nil {
		return err
	}
	report := regexp.MustCompile(`(?s)With an index on .* were rejected\.\n`).FindString(output)
	if report == "" {
		return fmt.Errorf("the benchmark printed no report:\n%s", output)
	}
	s.Text = "CPU time to fetch one page of documents and the total count. See [the method](row-filters.md).\n\n" + report
	times := func(v float64) string { return fmt.Sprintf("%g times", rounded(v)) }
	s.Figures, err = extractFigures(report, []printedFigure{
		{"admin-speedup", `an admin .* row filter .* ([\d.]+) \|`, times, "speedup for the admin, with foreign key indexes"},
		{"member-speedup", `a member .* row filter .* ([\d.]+) \|`, times, "speedup for the member, with foreign key indexes"},
	})
	return err
}

// goTest runs tests or benchmarks with the build tag "external" against the measured binary, and returns their output.
func (p *publisher) goTest(ctx context.Context, args string) (string, error) {
	binary, err := filepath.Abs(p.options.spawn)
	if err != nil {
		return "", err
	}
	args = "test -vet=off -count=1 -tags external " + args
	cmd := p.command(ctx, "go", strings.Fields(args)...)
	cmd.Env = append(os.Environ(), "PEMBA_BINARY="+binary)
	output, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w\n%s", args, err, output)
	}
	return string(output), nil
}

// A printedFigure describes a number to extract from a benchmark's output. pattern is a regular expression
// whose first group captures the number.
type printedFigure struct {
	name, pattern string
	format        func(float64) string
	meaning       string
}

func extractFigures(output string, wanted []printedFigure) ([]results.Figure, error) {
	var found []results.Figure
	for _, f := range wanted {
		m := regexp.MustCompile(f.pattern).FindStringSubmatch(output)
		if m == nil {
			return nil, fmt.Errorf("the benchmark did not print its %s:\n%s", f.name, output)
		}
		value, err := strconv.ParseFloat(m[1], 64)
		if err != nil {
			return nil, err
		}
		found = append(found, results.Figure{Name: f.name, Value: f.format(value), Meaning: f.meaning})
	}
	return found, nil
}
