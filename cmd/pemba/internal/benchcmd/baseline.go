package benchcmd

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/internal/system"
)

// readBaseline reads the report that --baseline names. It returns an error if the report lacks a series that
// this run will measure, because a partial comparison must not pass.
func readBaseline(o *benchOptions) (*bench.Report, error) {
	data, err := os.ReadFile(o.baseline)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", o.baseline, system.RootCause(err))
	}
	baseline := new(bench.Report)
	if err := json.Unmarshal(data, baseline); err != nil {
		return nil, fmt.Errorf(`%s is not a report of "pemba bench --out": %w`, o.baseline, err)
	}
	switch {
	case baseline.Partial:
		return nil, fmt.Errorf("%s is a partial report, so it cannot be a baseline; repeat that run and let it finish", o.baseline)
	case baseline.Capacity != nil:
		return nil, fmt.Errorf("%s is the report of a capacity search, so it cannot be a baseline; record one without --target-p99", o.baseline)
	}
	for _, op := range o.ops {
		for _, callers := range o.callers {
			if s := baseline.Find(bench.Op(op), callers); s == nil || len(s.Rounds) == 0 {
				return nil, fmt.Errorf("%s has no results for %s; use the --op and --callers of that run", o.baseline, seriesName(bench.Op(op), callers))
			}
		}
	}
	return baseline, nil
}

// findChange returns the first change in r whose verdict is v, or nil if there is none. Echo operations are
// considered only if the report's main operation is an echo.
func findChange(r *bench.Report, v bench.Verdict) *bench.Change {
	i := slices.IndexFunc(r.Changes, func(c bench.Change) bool { return c.Verdict == v && (!c.Op.IsEcho() || r.Op.IsEcho()) })
	if i < 0 {
		return nil
	}
	return &r.Changes[i]
}

// baselineStatus returns an error that sets the exit status according to the comparison with the baseline. It
// returns nil if no result got worse.
func baselineStatus(r *bench.Report) error {
	switch {
	case findChange(r, bench.Worse) != nil:
		return cli.ExitStatus(cli.ExitNo)
	case inconclusiveReason(r) != "":
		return cli.ExitStatus(cli.ExitInconclusive)
	}
	return nil
}

// inconclusiveReason explains why the comparison with the baseline cannot rule out a regression. It returns
// "" if the comparison is conclusive.
func inconclusiveReason(r *bench.Report) string {
	unknown := findChange(r, bench.NoiseUnknown)
	noisy := findChange(r, bench.TooNoisy)
	stalled := findChange(r, bench.Stalled)
	switch {
	case len(r.ChangedConditions) > 0:
		return "the runs differ in " + r.ChangedConditions[0]
	case unknown != nil:
		return fmt.Sprintf("both runs need at least %d rounds of %s to show their noise", bench.MinRounds, operationText(unknown))
	case noisy != nil:
		return fmt.Sprintf("%s of %s changed by %s, but the rounds differ too much to judge that", noisy.Figure, operationText(noisy), changeText(noisy))
	case stalled != nil:
		return fmt.Sprintf("%s stalled for longer than in the baseline", stalled.Op)
	}
	return ""
}

// operationText names the operation that c describes.
func operationText(c *bench.Change) string {
	if c.Part != "" {
		return fmt.Sprintf("%s (in %s)", c.Part, c.Op)
	}
	return string(c.Op)
}

// baselineSummary returns the outcome of the comparison with the baseline as a sentence, or "" if the run had
// no baseline.
func baselineSummary(r *bench.Report) string {
	describe := func(c *bench.Change) string {
		return fmt.Sprintf("%s of %s changed by %s, which exceeds the noise of %s.", c.Figure, operationText(c), changeText(c), noiseText(c))
	}
	worse, better := findChange(r, bench.Worse), findChange(r, bench.Better)
	switch {
	case len(r.Changes) == 0:
		return ""
	case worse != nil:
		return "This run is WORSE than the baseline: " + describe(worse)
	case inconclusiveReason(r) != "":
		return "The comparison with the baseline is inconclusive: " + inconclusiveReason(r) + "."
	case better != nil:
		return "This run is better than the baseline: " + describe(better)
	case findChange(r, bench.Tolerated) != nil:
		return "No difference from the baseline exceeds both the noise and the tolerance."
	}
	rate := findChange(r, bench.WithinNoise)
	return fmt.Sprintf("No difference from the baseline exceeds the noise, which is %s for %s of %s.", noiseText(rate), rate.Figure, rate.Op)
}

func changeText(c *bench.Change) string {
	if c.Before == 0 {
		return "∞"
	}
	return fmt.Sprintf("%+.1f %%", 100*(c.After/c.Before-1))
}

// noiseText formats the measurement noise in c as a percentage of the baseline value. If the value went down,
// the noise is expressed as a decrease too, so that it can be compared with the output of changeText.
func noiseText(c *bench.Change) string {
	switch {
	case c.Verdict == bench.NoiseUnknown || c.Verdict == bench.NotComparable:
		return ""
	case c.After < c.Before:
		return fmt.Sprintf("%.1f %%", 100*c.Noise/(1+c.Noise))
	}
	return fmt.Sprintf("%.1f %%", 100*c.Noise)
}

var verdictStyles = map[bench.Verdict]cli.Style{
	bench.Better:        cli.Good,
	bench.Worse:         cli.Bad,
	bench.TooNoisy:      cli.Caution,
	bench.NoiseUnknown:  cli.Caution,
	bench.Stalled:       cli.Caution,
	bench.NotComparable: cli.Caution,
}

// baselineStyle returns the style for printing the baseline summary.
func baselineStyle(r *bench.Report) cli.Style {
	switch {
	case findChange(r, bench.Worse) != nil:
		return cli.Bad
	case inconclusiveReason(r) != "":
		return cli.Caution
	}
	return cli.Good
}

func baselineTable(r *bench.Report) table {
	t := table{
		Title:  "Compared with the baseline",
		Keys:   3,
		Header: []string{"operation", "callers", "figure", "baseline", "now", "change", "noise", "verdict"},
		Legend: "The noise is how much two runs of the same server may differ, judging by the spread of their rounds. Longer rounds reduce it.",
	}

	hasEchoChanged := false
	for i := range r.Changes {
		c := &r.Changes[i]
		format := timeText[float64]
		switch c.Figure {
		case bench.FigureRate:
			format = numfmt.Thousands[float64]
		case bench.FigureSuccess:
			format = func(share float64) string { return fmt.Sprintf("%.2f %%", 100*share) }
		}

		t.add(operationText(c), numfmt.Thousands(c.Callers), c.Figure.String(),
			format(c.Before), format(c.After), changeText(c), noiseText(c), c.Verdict.String())
		t.paint("verdict", verdictStyles[c.Verdict])
		hasEchoChanged = hasEchoChanged || (c.Op.IsEcho() && (c.Verdict == bench.Better || c.Verdict == bench.Worse))
	}

	if hasEchoChanged {
		t.note("The echo has changed, although it decides nothing. So look for a cause in the machine, the network or gRPC.")
	}
	for _, difference := range r.ChangedConditions {
		t.note("The runs differ in %s.", difference)
	}
	return t
}
