package bench

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// A Verdict classifies the change of a metric between a baseline run and the current run.
type Verdict string

// These are the verdicts.
const (
	Better Verdict = "better"
	Worse  Verdict = "worse"
	// WithinNoise is a change that could also occur between two runs of the same server.
	WithinNoise Verdict = "within_noise"
	// Tolerated is a change that exceeds the noise, but not the tolerance.
	Tolerated Verdict = "within_tolerance"
	// TooNoisy means that the runs vary too much to judge a large regression. Such a regression must not pass
	// as WithinNoise, because the variation may itself come from a failing server.
	TooNoisy Verdict = "too_noisy"
	// NoiseUnknown means that one of the runs has fewer than MinRounds rounds with requests of the operation.
	NoiseUnknown Verdict = "noise_unknown"
	// Stalled means that the server did not respond for a larger share of the run than in the baseline. The
	// median throughput does not show that, and neither do the percentiles of a closed loop.
	Stalled Verdict = "stalled"
	// NotComparable means that the runs have different settings. See Report.Differences.
	NotComparable Verdict = "not_comparable"
)

var verdictTexts = map[Verdict]string{
	WithinNoise:   "within the noise",
	Tolerated:     "within the tolerance",
	TooNoisy:      "too noisy to tell",
	NoiseUnknown:  "noise unknown",
	NotComparable: "not comparable",
}

// String returns the verdict as tables show it.
func (v Verdict) String() string { return cmp.Or(verdictTexts[v], string(v)) }

// MinRounds is the minimum number of rounds needed to estimate the noise.
const MinRounds = 3

// errorTolerance is the relative change in the success ratio that Compare tolerates.
const errorTolerance = 0.001

// A regression above these limits is never excused as noise. Its verdict is TooNoisy instead of WithinNoise.
// maxExcusedErrors is the limit for the success ratio, and maxExcused for throughput and the p50. The p99
// varies more between runs, so its limit is just below a doubling. Like Change.Noise, they are fractions.
const (
	maxExcused       = 0.5
	maxExcusedP99    = 0.9
	maxExcusedErrors = 0.01
)

// maxExcusedStalls is the share of a run that may be spent in stalls, in addition to the baseline's share.
const maxExcusedStalls = 0.05

// A Figure names a metric that Report.Compare compares.
type Figure string

// These are the figures. Latencies are in microseconds, and FigureSuccess is a share from 0 to 1.
const (
	FigureRate    Figure = "throughput"
	FigureP50     Figure = "p50"
	FigureP99     Figure = "p99"
	FigureSuccess Figure = "success_ratio"
)

var figureTexts = map[Figure]string{FigureRate: "requests/s", FigureSuccess: "successful requests"}

// String returns the figure's name as tables show it.
func (f Figure) String() string { return cmp.Or(figureTexts[f], string(f)) }

// A Change compares one figure of a Series with the same figure in an earlier report.
type Change struct {
	Op Op `json:"operation"`
	// Part is set if the figure describes one operation of a mix.
	Part    Op     `json:"part,omitempty"`
	Callers int    `json:"callers"`
	Figure  Figure `json:"metric"`
	// Before and After are the figure's old and new values. They are those of the Series. FigureSuccess
	// is the mean of the rounds, because a median would hide errors that occur in only one round.
	Before float64 `json:"before"`
	After  float64 `json:"after"`
	// Noise is the relative difference between Before and After that chance alone could explain. It is a
	// fraction of the smaller value.
	Noise   float64 `json:"noise"`
	Verdict Verdict `json:"state"`
}

// Find returns the series of r with this operation and number of callers, or nil.
func (r *Report) Find(op Op, callers int) *Series {
	i := slices.IndexFunc(r.Series, func(s Series) bool { return s.Op == op && s.Callers == callers })
	if i < 0 {
		return nil
	}
	return &r.Series[i]
}

// Compare compares r with an earlier report, series by series, including each operation of a mix. It skips
// series that the earlier report lacks. A relative change in throughput or latency counts as better or worse
// only if it exceeds tolerance. Neither report may be partial.
func (r *Report) Compare(before *Report, tolerance float64) (all []Change) {
	for _, now := range r.Series {
		old := before.Find(now.Op, now.Callers)
		if old == nil {
			continue
		}
		all = append(all, compareSeries(Change{Op: now.Op, Callers: now.Callers}, *old, now, tolerance)...)
		for _, part := range now.Parts {
			var oldPart Series
			if i := slices.IndexFunc(old.Parts, func(s Series) bool { return s.Op == part.Op }); i >= 0 {
				oldPart = old.Parts[i]
			}
			all = append(all, compareSeries(Change{Op: now.Op, Part: part.Op, Callers: now.Callers}, oldPart, part, tolerance)...)
		}
	}
	if len(r.Differences(before)) > 0 {
		for i := range all {
			all[i].Verdict = NotComparable
		}
	}
	return all
}

// compareSeries returns a Change for each figure of two series. Each starts as a copy of key.
func compareSeries(key Change, old, now Series, tolerance float64) (all []Change) {
	// A rare operation of a mix may not occur in every round.
	for _, s := range []*Series{&old, &now} {
		s.Rounds = slices.DeleteFunc(slices.Clone(s.Rounds), func(r Result) bool { return r.isEmpty() })
	}

	compare := func(figure Figure, before, after float64, value func(*Result) float64) Change {
		c := key
		c.Figure = figure
		c.Before = before
		c.After = after
		c.setVerdict(old.values(value), now.values(value), tolerance)
		return c
	}

	// The throughput of a part is only a random share of the mix's throughput.
	if key.Part == "" {
		rate := compare(FigureRate, old.PerSecond, now.PerSecond, func(r *Result) float64 { return r.PerSecond })
		if rate.Verdict != Worse && rate.Verdict != NoiseUnknown && now.stalledShare() > old.stalledShare()+max(maxExcusedStalls, tolerance) {
			rate.Verdict = Stalled
		}
		all = append(all, rate)
	}

	all = append(all,
		compare(FigureP50, old.P50, now.P50, func(r *Result) float64 { return float64(r.P50) }),
		compare(FigureP99, old.P99, now.P99, func(r *Result) float64 { return float64(r.P99) }))
	if old.Errors()+now.Errors() > 0 {
		success := (*Result).successShare
		all = append(all, compare(FigureSuccess, mean(old.values(success)), mean(now.values(success)), success))
	}
	return all
}

// stalledShare returns the share of the time that s spent in the longest stall of each round.
func (s *Series) stalledShare() float64 {
	var stalled, total float64
	for _, r := range s.Rounds {
		total += r.Seconds
		if r.Stall != nil {
			stalled += r.Stall.Seconds
		}
	}
	return stalled / max(total, 1e-6)
}

// setVerdict sets c.Noise and c.Verdict. a and b hold the figure's value in each round of the two runs.
//
// One bad round can dominate a percentile of all requests, and the machine may be its cause. So a percentile is
// better or worse only if the median round agrees. For example, if the rounds' p99 was always 2 ms and is now
// 2, 2, 900, 2 and 2 ms, the verdict is TooNoisy.
func (c *Change) setVerdict(a, b []float64, tolerance float64) {
	if min(len(a), len(b)) < MinRounds {
		c.Verdict = NoiseUnknown
		return
	}
	c.Noise = noise(a, b)
	c.Verdict = c.judge(tolerance)
	if c.Figure != FigureP50 && c.Figure != FigureP99 {
		return
	}
	medians := *c
	medians.Before, medians.After = median(a), median(b)
	switch typical := medians.judge(tolerance); {
	case typical == c.Verdict:
		// The median round confirms the verdict.
	case typical == Worse || typical == TooNoisy:
		// A stall in the baseline must not hide a regression.
		c.Verdict = TooNoisy
	case c.Verdict == Better || c.Verdict == Worse:
		// The change comes from a few rounds, so all of it counts as noise.
		c.Noise = c.size()
		c.Verdict = c.judge(tolerance)
	}
}

// size returns the difference between c.Before and c.After, as a fraction of the smaller value.
func (c *Change) size() float64 {
	return math.Abs(c.After-c.Before) / max(min(c.Before, c.After), 1e-6)
}

func (c *Change) judge(tolerance float64) Verdict {
	excused := maxExcused
	switch c.Figure {
	case FigureP99:
		excused = maxExcusedP99
	case FigureSuccess:
		excused = maxExcusedErrors
		tolerance = errorTolerance
	}
	exceeds := func(share float64) bool { return c.size() > share }
	isTolerated := math.Abs(c.After-c.Before) <= tolerance*c.Before
	isHigherBetter := c.Figure == FigureRate || c.Figure == FigureSuccess
	isBetter := (c.After > c.Before) == isHigherBetter
	switch {
	case !exceeds(c.Noise) && exceeds(excused) && !isBetter && !isTolerated:
		return TooNoisy
	case !exceeds(c.Noise):
		return WithinNoise
	case isTolerated:
		return Tolerated
	case isBetter:
		return Better
	}
	return Worse
}

// noise estimates how much two runs may differ by chance, as a fraction. The slices a and b hold the
// per-round values of the two runs. The estimate is a 95 % prediction interval for the difference of the
// logarithms, using Welch's degrees of freedom.
//
// A t-test is not suitable, because it assumes that rounds are independent. In fact, the rounds of one run
// share the state of the machine and of the server process. A t-test would often report a difference between
// two runs of the same server, especially with many rounds.
func noise(a, b []float64) float64 {
	a, b = withoutOutlier(a), withoutOutlier(b)
	va, vb := logVariance(a), logVariance(b)
	if va+vb == 0 {
		return 0
	}
	degrees := (va + vb) * (va + vb) / (va*va/float64(len(a)-1) + vb*vb/float64(len(b)-1))
	// This approximates the 97.5th percentile of Student's t-distribution to within 2 %, for two or more
	// degrees of freedom.
	t := 1.96 + 2.4/degrees + 4.4/(degrees*degrees)
	return math.Expm1(t * math.Sqrt(va+vb))
}

// withoutOutlier drops at most one extreme value, such as a round with a stall. An outlier hardly affects the
// median, but it would inflate the noise estimate and hide real changes. Slices with four or fewer values are
// returned unchanged.
func withoutOutlier(values []float64) []float64 {
	const minOthers, varianceFactor = 4, 20
	if len(values) <= minOthers {
		return values
	}
	sorted := slices.Sorted(slices.Values(values))
	for _, others := range [][]float64{sorted[1:], sorted[:len(sorted)-1]} {
		if logVariance(values) > varianceFactor*logVariance(others) {
			return others
		}
	}
	return values
}

// logVariance returns the sample variance of the logarithms of at least two values.
func logVariance(values []float64) float64 {
	logs := make([]float64, len(values))
	for i, v := range values {
		logs[i] = math.Log(max(v, 1e-6))
	}
	center := mean(logs)
	sum := 0.0
	for _, v := range logs {
		sum += (v - center) * (v - center)
	}
	return sum / float64(len(logs)-1)
}

func mean(values []float64) float64 {
	sum := 0.0
	for _, v := range values {
		sum += v
	}
	return sum / float64(max(len(values), 1))
}

// Differences lists the test conditions that have changed since an earlier report. Each entry has the form
// "name: old, now new".
func (r *Report) Differences(before *Report) (all []string) {
	old := before.conditions()
	for i, c := range r.conditions() {
		if c.value != old[i].value {
			all = append(all, fmt.Sprintf("%s: %v, now %v", c.name, old[i].value, c.value))
		}
	}
	return all
}

// A condition is a setting that affects the results in a report. Its value must be comparable with ==.
type condition struct {
	name  string
	value any
}

func (r *Report) conditions() []condition {
	data := "your own, with " + r.Queries
	if r.Traffic == nil {
		data = r.Population.String()
	}
	return []condition{
		{"data", data}, {"consistency", r.Consistency}, {"rate", r.Rate}, {"batch", r.Batch}, {"requests in flight", r.InFlight}, {"mix", r.Mix},
		{"Zipf exponent", r.Skew}, {"connections", r.Connections}, {"nodes", len(r.Addrs)}, {"server", r.Server},
		{"written relation", cmp.Or(r.WriteRelation, "none")},
		{"load generator", fmt.Sprintf("%d CPUs (%s)", r.Machine.CPUs, r.Machine.CPU)},
	}
}
