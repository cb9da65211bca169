package schemacmd

import (
	"context"
	"fmt"
	"io"
	"math"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph/validationfile"
	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/schema/prove"
)

// strictness holds the flags that make "pemba validate" stricter, by measuring test coverage or by treating
// warnings as errors.
type strictness struct {
	hasCoverage bool
	// minCoverage is a percentage.
	minCoverage float64
	failOnWarn  bool
}

func (s *strictness) addFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&s.hasCoverage, "coverage", false, "list the permission operands that no test or invariant covers")
	cmd.Flags().Float64Var(&s.minCoverage, "min-coverage", 0, "fail if less than this `percent` of the operands is covered; implies --coverage")
	cmd.Flags().BoolVar(&s.failOnWarn, "fail-on-warn", false, "treat warnings as errors")
}

// complete validates the parsed flags, and makes --min-coverage imply --coverage.
func (s *strictness) complete(cmd *cobra.Command) error {
	if math.IsNaN(s.minCoverage) || s.minCoverage < 0 || s.minCoverage > 100 {
		return cli.UsageError(cmd, "--min-coverage must be a percentage from 0 to 100")
	}
	s.hasCoverage = s.hasCoverage || cmd.Flags().Changed("min-coverage")
	return nil
}

// applyToWarnings turns the warnings in result into errors if --fail-on-warn is set.
func (s *strictness) applyToWarnings(result *validationResult) {
	if !s.failOnWarn {
		return
	}
	for _, w := range result.Warnings {
		result.addError(w)
	}
	result.Warnings = nil
}

// measure computes the test coverage of f and adds it to result, if coverage was requested. It skips files
// that have already failed.
func (s *strictness) measure(ctx context.Context, f *validationfile.File, result *validationResult) error {
	if !s.hasCoverage || !result.OK {
		return nil
	}
	if f.Kind != validationfile.ValidationFile && f.Kind != validationfile.OpenFGAStoreFile {
		result.addError(fmt.Sprintf("%s: coverage needs a validation file or a store file, but this is %s", f.Name, f.Kind))
		return nil
	}
	coverage, err := f.Coverage(ctx)
	if err != nil {
		return fmt.Errorf("measure the coverage: %w", err)
	}
	// Round down, so that coverage just below the minimum is not displayed as meeting it.
	percent := math.Floor(10*coverage.Percent()) / 10
	result.Coverage = &coverageResult{Operands: coverage.Operands, Covered: coverage.Covered(), Percent: percent, Uncovered: []string{}}
	for _, e := range coverage.Uncovered {
		result.Coverage.Uncovered = append(result.Coverage.Uncovered, cli.OneLine(e.Error()))
	}
	if coverage.Percent() < s.minCoverage {
		result.addError(fmt.Sprintf("%s: the coverage of %g%% is below --min-coverage %g; add assertions or invariants", f.Name, percent, s.minCoverage))
	}
	return nil
}

// addError records an error that has no explanation, and marks the file as failed.
func (r *validationResult) addError(text string) {
	r.OK = false
	r.Errors = append(r.Errors, cli.OneLine(text))
	if len(r.Reasons) > 0 {
		r.Reasons = append(r.Reasons, "")
	}
}

// A coverageResult is the coverage of one file.
type coverageResult struct {
	Operands int     `json:"operand_count"`
	Covered  int     `json:"covered_count"`
	Percent  float64 `json:"percent"`
	// Uncovered lists the operands that no test or invariant covers, each as "FILE:LINE: MESSAGE".
	Uncovered []string `json:"uncovered"`
}

// An invariantResult is the outcome of trying to prove one invariant. A failed proof is also reported among
// the file's errors.
type invariantResult struct {
	Line           int                   `json:"line"`
	Invariant      string                `json:"invariant"`
	Verdict        string                `json:"state"`
	Reason         string                `json:"message,omitempty"`
	Counterexample *counterexampleResult `json:"counterexample,omitempty"`

	proof validationfile.Proof
}

type counterexampleResult struct {
	Subject string `json:"subject"`
	Object  string `json:"object"`
	// Tuples holds the lines of the counterexample, including comments about caveats and expiries.
	Tuples []string `json:"tuples"`
}

var verdictStates = map[prove.Verdict]string{
	prove.Undecided:           "undecided",
	prove.Violated:            "violated",
	prove.ProvedWithoutCycles: "proved_if_acyclic",
	prove.Proved:              "proved",
}

func invariantResults(proofs []validationfile.Proof) (results []invariantResult) {
	for _, p := range proofs {
		r := invariantResult{Line: p.Invariant.Line, Invariant: p.Invariant.String(), Verdict: verdictStates[p.Verdict], Reason: p.Reason, proof: p}
		if c := p.Counterexample; c != nil {
			r.Counterexample = &counterexampleResult{Subject: c.Subject.String(), Object: c.Object.String(), Tuples: c.Lines}
		}
		results = append(results, r)
	}
	return results
}

// printProofsAndCoverage prints a file's proved invariants and its test coverage.
func printProofsAndCoverage(w io.Writer, result validationResult) {
	for _, r := range result.Invariants {
		if !r.proof.Fails() {
			cli.Println(w, cli.OneLine(result.File), ":", r.Line, ": ", cli.OneLine(r.proof.Constraint), ": ", cli.Good.Text(cli.OneLine(r.proof.Outcome())))
		}
	}
	if c := result.Coverage; c != nil {
		for _, line := range c.Uncovered {
			cli.Println(w, cli.Caution.Lead(line, ": "))
		}
		fmt.Fprintf(w, "%s: coverage %g%% (%s of %s)\n", cli.OneLine(result.File), c.Percent, numfmt.Thousands(c.Covered), numfmt.Count(c.Operands, "operand"))
	}
}
