package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/bench"
)

// A setting determines the size and length of the measurements that are published.
type setting struct {
	// peerTuples is the size of the population for the comparison with OpenFGA. tuples is its size
	// for the runs of "pemba bench".
	peerTuples, tuples int
	// sizes lists the numbers of tuples at which scaling is measured.
	sizes    []int
	duration time.Duration
	rounds   int
	// agreed is the number of questions whose answers are compared before measuring.
	agreed int
	// otherOps lists the operations, besides checks, that are compared with OpenFGA.
	otherOps []bench.Op
}

// settings maps the values of --setting to their settings. On two cores, "full" takes about half an
// hour and "short" a quarter of that. "smoke" only shows that everything runs.
var settings = map[string]setting{
	"full": {
		peerTuples: 100_000, tuples: 1_000_000, sizes: []int{1e5, 1e6, 1e7, largestScale},
		duration: 3 * time.Second, rounds: 3, agreed: 100, otherOps: []bench.Op{bench.ListObjects, bench.Write},
	},
	"short": {
		peerTuples: 20_000, tuples: 1_000_000, sizes: []int{1e5, 1e6, 1e7},
		duration: time.Second, rounds: 3, agreed: 16,
	},
	"smoke": {
		peerTuples: 2000, tuples: 2000, sizes: []int{2000, 20_000},
		duration: 200 * time.Millisecond, rounds: 1, agreed: 4, otherOps: []bench.Op{bench.ListObjects, bench.Write},
	},
}

// commands returns the title and the flags of each measurement with "pemba bench".
func (s setting) commands() [][2]string {
	rounds := fmt.Sprintf("--duration %s --rounds %d ", s.duration, s.rounds)
	return [][2]string{
		{"Checks beside their echo, without the cache", rounds + "--cache-size 0 --op check,merged"},
		{"Batches beside their echo", rounds + "--op batch --callers 16"},
		{"Lists and durable writes", rounds + "--op list-objects,list-subjects,write --callers 16"},
		{"Capacity of one node", fmt.Sprintf("--duration %s --p99 10ms --rate 2000", s.duration)},
		{"Failover of three nodes", "--nodes 3 --kill-leader --consistency latest --rate 1000"},
	}
}

// These are the files that --publish changes, relative to the root of the repository, and the lines
// that enclose the generated part of a file.
const (
	resultsPage = "bench/results/latest.md"
	scalePage   = "docs/scale.md"
	readme      = "README.md"
	blockStart  = "<!-- make bench-results writes this part -->\n"
	blockEnd    = "<!-- end of the generated part -->\n"
)

// pseudoVersion matches what precedes the commit in the version of a build without a tag.
var pseudoVersion = regexp.MustCompile(`^v.*\d{14}-`)

// results holds the figures of one commit.
type results struct {
	name     string // the value of --setting
	setting  setting
	commit   string
	start    time.Time
	load     string // the machine's load averages before the run
	matchup  matchup
	commands string // the output of "pemba bench", as Markdown
	scale    []scalePoint
}

// runSetting compares pemba with OpenFGA. With --publish, it also measures pemba alone and writes the
// generated pages and charts.
func runSetting(ctx context.Context, o *options, out, log io.Writer) error {
	r := &results{name: o.setting, setting: settings[o.setting], start: time.Now().UTC(), load: loadAverages()}
	if o.publish {
		// Fail now, not after the measurements.
		if _, err := r.files(); err != nil {
			return fmt.Errorf("--publish runs in the root of the repository: %w", err)
		}
		r.commit = pseudoVersion.ReplaceAllString(strings.TrimPrefix(versionOf(ctx, o.spawn), "pemba "), "")
	}
	for _, workload := range bench.Workloads {
		if err := r.matchup.measure(ctx, o, r.setting, workload, log); err != nil {
			return fmt.Errorf("%s: %w", workload, err)
		}
	}
	if _, err := io.WriteString(out, r.matchup.markdown(r.setting)); err != nil || !o.publish {
		return err
	}
	if err := r.measureAlone(ctx, o.spawn, log); err != nil {
		return err
	}
	files, err := r.files()
	for name, text := range files {
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			return err
		}
		fmt.Fprintln(log, "wrote", name)
	}
	return err
}

// measureAlone runs the commands of "pemba bench" and measures one node at each of the setting's sizes.
func (r *results) measureAlone(ctx context.Context, binary string, log io.Writer) error {
	for _, c := range r.setting.commands() {
		args := fmt.Sprintf("bench --spawn --tuples %d %s", r.setting.tuples, c[1])
		fmt.Fprintln(log, "pemba", args)
		cmd := exec.CommandContext(ctx, binary, strings.Fields(args)...)
		cmd.Stderr = log
		// Interrupt the command instead of killing it, so that it can stop its servers.
		cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
		text, err := cmd.Output()
		if err != nil {
			return fmt.Errorf("pemba %s: %w", args, err)
		}
		r.commands += fmt.Sprintf("\n## %s\n\n```\n$ pemba %s\n%s```\n", c[0], args, text)
	}
	for _, tuples := range r.setting.sizes {
		p, err := measureScale(ctx, binary, r.setting, tuples)
		if err != nil {
			return fmt.Errorf("%d tuples: %w", tuples, err)
		}
		r.scale = append(r.scale, p)
		fmt.Fprintln(log, "measured", tuples, "tuples")
	}
	r.scale = extrapolate(r.scale)
	return nil
}

// files returns the contents of the generated files by name.
func (r *results) files() (map[string]string, error) {
	m := bench.ThisMachine()
	origin := fmt.Sprintf("Commit %s, measured on %s with `make bench-results SETTING=%s`.\nClient, servers and database share %d cores (%s) and %.0f GiB.",
		r.commit, r.start.Format(time.DateOnly), r.name, m.CPUs, m.CPU, float64(m.MemoryMB)/1024)
	svg, alt := r.matchup.chart()
	files := map[string]string{"docs/images/checks.svg": svg}
	files[resultsPage] = fmt.Sprintf("# Results\n\n%s\nThe run took %.0f minutes with %s on %s; the load averages before it were %s.\n"+
		"This page is generated; [README.md](README.md) says how to read it.\n\n## Beside OpenFGA\n\n%s%s\n## Scale\n\n%s",
		origin, time.Since(r.start).Minutes(), m.Go, m.OS, orUnknown(r.load), r.matchup.markdown(r.setting), r.commands, scaleTable(r.scale))
	scale := origin + "\n\n" + scaleTable(r.scale)
	for _, c := range scaleCharts(r.scale) {
		image := "images/scale-" + strings.ToLower(strings.ReplaceAll(c.Title, " ", "-")) + ".svg"
		files["docs/"+image] = c.SVG()
		scale += fmt.Sprintf("\n![%s against the number of tuples, as in the table](%s)\n", c.Title, image)
	}
	// The scale page and the README are written by hand, so replace only their generated parts.
	for name, block := range map[string]string{
		scalePage: scale,
		readme: fmt.Sprintf("![%s](docs/images/checks.svg)\n\n"+
			"pemba and %s in the best of %d configurations: %s tuples, the same client, the same questions, equal answers.\n%s\n",
			alt, r.matchup.versions, len(fgaConfigs), formatThousands(float64(r.setting.peerTuples)), origin),
	} {
		text, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		before, rest, _ := strings.Cut(string(text), blockStart)
		_, after, ok := strings.Cut(rest, blockEnd)
		if !ok {
			return nil, fmt.Errorf("%s has no lines %q and %q", name, blockStart, blockEnd)
		}
		files[name] = before + blockStart + block + blockEnd + after
	}
	return files, nil
}
