package main

import (
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/results"
)

// A setting determines the size and length of the measurements that are published.
type setting struct {
	// peerTuples is the population size for comparisons with other servers. All other measurements use the
	// tuples field.
	peerTuples, tuples int
	// sizes lists the population sizes for the scaling measurement, in tuples.
	sizes    []int
	duration time.Duration
	rounds   int
	// cacheWarmUp is the warm-up time of each rival configuration that has long-lived caches.
	cacheWarmUp time.Duration
	// productionRun is the length of the production-like run.
	productionRun time.Duration
	// agreed is the number of checks on which the systems must agree before they are measured.
	agreed int
	// isChecksOnly leaves lists and writes out of the comparisons with other servers.
	isChecksOnly bool
	// commits is the number of writes used to measure replication delay, both for database sync and for
	// edges.
	commits int
}

// settings maps the values of --setting to their settings. On two cores, "full" takes about 80
// minutes and "short" about 20. "smoke" only shows that everything runs.
var settings = map[string]setting{
	"full": {
		peerTuples:    100_000,
		tuples:        1_000_000,
		sizes:         []int{1e5, 1e6, 1e7, 5e7},
		duration:      2 * time.Second,
		rounds:        3,
		agreed:        100,
		commits:       500,
		cacheWarmUp:   time.Minute,
		productionRun: fullProductionRun,
	},
	"short": {
		peerTuples:    20_000,
		tuples:        1_000_000,
		sizes:         []int{1e5, 1e6, 1e7},
		duration:      time.Second,
		rounds:        3,
		agreed:        16,
		commits:       200,
		isChecksOnly:  true,
		cacheWarmUp:   4 * time.Second,
		productionRun: 30 * time.Second,
	},
	"smoke": {
		peerTuples:    2000,
		tuples:        2000,
		sizes:         []int{2000, 20_000},
		duration:      200 * time.Millisecond,
		rounds:        1,
		agreed:        4,
		commits:       10,
		cacheWarmUp:   time.Second,
		productionRun: 2 * time.Second,
	},
}

// pseudoVersion matches the part of a Go pseudo-version that precedes the commit hash.
var pseudoVersion = regexp.MustCompile(`^v.*\d{14}-`)

// A publisher runs the measurements for the results page, bench/results/latest.md.
type publisher struct {
	options *options
	setting setting
	log     io.Writer
}

// runSetting measures the chosen sections and prints them. With --publish, it writes each section to the
// results page as soon as it is measured. After a failure, it continues with the next section.
func runSetting(ctx context.Context, opts *options, out, log io.Writer) error {
	chosen, err := opts.chosenSections()
	if err != nil {
		return err
	}
	if opts.publish {
		// Fail now, not after the measurements.
		if _, err := os.Stat("bench/results"); err != nil {
			return fmt.Errorf("--publish runs in the root of the repository: %w", err)
		}
		if strings.HasSuffix(versionOf(ctx, opts.spawn), " devel") {
			return fmt.Errorf("--publish: %s does not know its commit, so nobody could repeat the results; build it in a git clone with GOFLAGS=-buildvcs=true",
				opts.spawn)
		}
	}

	var titles []string
	for _, s := range sections {
		titles = append(titles, s.title)
	}

	p := &publisher{options: opts, setting: settings[opts.setting], log: log}
	var failures []error
	for _, s := range chosen {
		fmt.Fprintln(log, "measuring", s.name)
		start := time.Now()
		measured := results.Section{Name: s.name, Title: s.title, Origin: p.origin(ctx)}
		if err := s.measure(ctx, p, &measured); err != nil {
			failures = append(failures, fmt.Errorf("the section %s was not measured: %w", s.name, err))
			if ctx.Err() != nil {
				break
			}
			fmt.Fprintln(log, failures[len(failures)-1])
			continue
		}

		fmt.Fprintln(log, "measured", s.name, "in", time.Since(start).Round(time.Second))
		if _, err := fmt.Fprintf(out, "## %s\n%s\n", s.title, measured.Markdown()); err != nil {
			return err
		}

		if !opts.publish {
			continue
		}
		if err := results.Merge(".", measured, titles); err != nil {
			return err
		}
	}

	if opts.publish {
		failures = append(failures, results.UpdatePages("."))
	}
	return errors.Join(failures...)
}

// chosenSections returns the sections named by --sections. By default, it returns the OpenFGA and SpiceDB
// comparisons, or all sections if --publish is set. The SpiceDB section is left out of the default unless
// --spicedb-binary is set.
func (o *options) chosenSections() ([]section, error) {
	all := sectionNames(sections)
	names := strings.Split(o.sections, ",")
	if o.sections == "" {
		names = []string{"openfga", "spicedb"}
		if o.publish {
			names = slices.Clone(all)
		}
		names = slices.DeleteFunc(names, func(name string) bool { return name == "spicedb" && o.spicedbBinary == "" })
	}
	for _, name := range names {
		if !slices.Contains(all, name) {
			return nil, fmt.Errorf("--sections: %q is not a section; use some of %s", name, strings.Join(all, ","))
		}
		if name == "spicedb" && o.spicedbBinary == "" {
			return nil, errors.New("the section spicedb needs --spicedb-binary, which make takes from SPICEDB")
		}
	}
	return slices.DeleteFunc(slices.Clone(sections), func(s section) bool { return !slices.Contains(names, s.name) }), nil
}

func sectionNames(all []section) (names []string) {
	for _, s := range all {
		names = append(names, s.name)
	}
	return names
}

// origin describes the conditions of a measurement that begins now.
func (p *publisher) origin(ctx context.Context) string {
	commit := pseudoVersion.ReplaceAllString(strings.TrimPrefix(versionOf(ctx, p.options.spawn), "pemba "), "")
	if build, err := buildinfo.ReadFile(p.options.spawn); err == nil {
		commit += ", built with Go " + strings.TrimPrefix(build.GoVersion, "go")
	}
	m := bench.ThisMachine()
	return fmt.Sprintf("Commit %s, measured on %s with `make bench-results SETTING=%s`.\nClient, servers and database share %d cores (%s) and %.0f GiB.\n",
		commit, time.Now().UTC().Format(time.DateOnly), p.options.setting, m.CPUs, m.CPU, float64(m.MemoryMB)/1024)
}

// versionOf returns the output of "binary --version", or "" on failure. This works even if the binary's build
// information has no version, because the linker sets pemba's version.
func versionOf(ctx context.Context, binary string) string {
	out, err := exec.CommandContext(ctx, binary, "--version").Output()
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(out))
}
