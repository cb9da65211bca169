package benchcmd

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

// maxQueries limits the number of checks read from --queries, to keep memory use to a few GiB. A full-size
// decision log fits within the limit.
const maxQueries = 5_000_000

// defaultAllowedRatio is the default of --allowed-ratio for --permission.
const defaultAllowedRatio = 0.3

// traffic returns the queries for a run on existing data. It reads them from the --queries file, or generates
// them from the stored tuples for each --permission. It also returns a string that identifies the query set,
// for use in Report.Queries.
func (b *benchRun) traffic(ctx context.Context, seed uint64) (_ *bench.Queries, identity string, err error) {
	o := b.options
	if o.queries != "" {
		lines, err := b.readChecks(ctx)
		if err != nil {
			return nil, "", err
		}
		lines, err = b.selectChecks(lines)
		if err != nil {
			return nil, "", err
		}
		queries, err := bench.NewTraffic(lines)
		return queries, identifyChecks(lines), err
	}
	checks, duration := o.runSize()
	d := bench.Draw{Conn: b.conns[0], Tenant: b.env.Tenant, Allowed: o.plan.Allowed, Seed: seed, Checks: checks, Time: duration}
	// Only a fixed rate limits the load on the server.
	d.ReadsAll = o.rate == 0 || o.bound.P99 > 0
	all, warnings, err := draw(ctx, b.env, b.addrs[0], d, o.permissions)
	b.sampleWarnings = warnings
	if err != nil {
		return nil, "", err
	}
	// The generated queries differ from run to run, so identify the query set by the flags that produced it.
	identity = fmt.Sprintf("--permission %s --allowed-ratio %g", strings.Join(slices.Sorted(slices.Values(o.permissions)), ","), o.plan.Allowed)
	queries, err := bench.NewTraffic(all)
	return queries, identity, err
}

// draw generates random checks from the stored tuples, for each given permission. Permissions have the form
// TYPE#NAME, and all use the settings in d. The server address addr is used in error messages. If it reads
// only some of the tuples, it prints warnings and also returns them.
func draw(ctx context.Context, env *cli.Env, addr string, d bench.Draw, permissions []string) (all []decisionlog.Line, warnings []string, err error) {
	var drawn [][]decisionlog.Line
	longest := 0
	for _, p := range permissions {
		fmt.Fprintf(env.Err, "generating queries for %s from the stored tuples\n", p)
		d.Type, d.Permission, _ = strings.Cut(p, "#")
		d.OnTruncated = func(tuplesRead string) {
			warning := fmt.Sprintf("%s: the queries come from only %s, so they may not be typical", p, tuplesRead)
			cli.Warnf(env.Err, "%s", warning)
			warnings = append(warnings, warning)
		}
		lines, isMixed, err := d.Lines(ctx)
		if err != nil {
			return nil, nil, remoteError(addr, fmt.Errorf("--permission %s: %w", p, err))
		}
		if !isMixed {
			cli.Warnf(env.Err, "%s: either all or none of the generated queries are allowed, so --allowed-ratio has no effect", p)
		}
		drawn = append(drawn, lines)
		longest = max(longest, len(lines))
	}
	// Interleave the permissions, so that each gets an equal share.
	for i := range longest {
		for _, lines := range drawn {
			all = append(all, lines[i%len(lines)])
		}
	}
	return all, warnings, nil
}

// identifyChecks returns a string that contains a checksum of the checks. A later run compares the string to
// find out whether it sends the same checks. The checksum covers the order of the checks, but not the file
// name or any fields that are not sent.
func identifyChecks(lines []decisionlog.Line) string {
	checksum := crc32.NewIEEE()
	for _, l := range lines {
		fmt.Fprintln(checksum, l.Object, l.Permission, l.Subject, l.Context, l.Contextual)
	}
	return fmt.Sprintf("the --queries that have the checksum %08x", checksum.Sum32())
}

// runSize returns the number of checks and the time that the benchmark plans for each --permission. The count
// is zero if it depends on the server's speed.
func (o *benchOptions) runSize() (checks int, duration time.Duration) {
	if o.bound.P99 > 0 {
		// A capacity search makes at least two runs.
		return 0, 2 * o.duration / time.Duration(len(o.permissions))
	}
	perOp := o.duration * time.Duration(o.rounds*len(o.callers)) / time.Duration(len(o.permissions))
	for _, op := range o.ops {
		load := bench.Load{Op: bench.Op(op), Batch: o.batch}
		checks += int(math.Ceil(o.rate*perOp.Seconds())) * load.ChecksPerRequest()
		duration += perOp
	}
	return checks, duration
}

// readChecks returns the checks in --queries.
func (b *benchRun) readChecks(ctx context.Context) (lines []decisionlog.Line, err error) {
	others := 0
	for line, err := range b.env.Queries(ctx, b.options.queries) {
		switch {
		case err != nil:
			return nil, err
		case line.Kind != decisionlog.KindCheck || line.Subject.ID == "*":
			others++
		case len(lines) == maxQueries:
			return nil, fmt.Errorf("%s:%d: more than %d checks; use a part of the file", cli.InputName(b.options.queries), line.Number, maxQueries)
		default:
			lines = append(lines, line)
		}
	}
	if others > 0 {
		b.warn(fmt.Sprintf("skipped lines that are not checks of the native API, such as lists: %d", others))
	}
	return lines, nil
}

// selectChecks drops the checks that cannot be sent with the chosen flags. It prints a warning wherever the
// replay will differ from the recorded traffic.
func (b *benchRun) selectChecks(lines []decisionlog.Line) ([]decisionlog.Line, error) {
	drop := func(why string, match func(decisionlog.Line) bool) {
		before := len(lines)
		lines = slices.DeleteFunc(lines, match)
		if len(lines) < before {
			b.warn(fmt.Sprintf("skipped checks %s: %d", why, before-len(lines)))
		}
	}

	file := cli.InputName(b.options.queries)
	tenant := cmp.Or(b.env.Tenant, "default")
	tenants := map[string]bool{}
	for i := range lines {
		tenants[lines[i].Tenant] = true
	}
	delete(tenants, "")

	switch names := slices.Sorted(maps.Keys(tenants)); {
	case len(names) > 1 && !tenants[tenant]:
		return nil, fmt.Errorf("%s has checks of %d tenants, such as %q, and none of %q; choose one with --tenant", file, len(names), names[0], tenant)
	case len(names) > 1:
		drop("of other tenants", func(l decisionlog.Line) bool { return l.Tenant != "" && l.Tenant != tenant })
	case len(names) == 1 && names[0] != tenant:
		b.warn(fmt.Sprintf("the checks of the tenant %q go to the tenant %q", names[0], tenant))
	}

	sendsBatches := b.uses(bench.Batch) || (b.uses(bench.Stream) && b.options.batch > 1)
	if sendsBatches {
		drop("with contextual tuples, which a batch cannot have for a single check", func(l decisionlog.Line) bool { return len(l.Contextual) > 0 })
	}
	if b.uses(bench.ListObjects) || b.uses(bench.ListSubjects) {
		drop("that have failed, because a list that fails ends the run", func(l decisionlog.Line) bool { return l.Error != "" })
	}
	if len(lines) == 0 {
		return nil, fmt.Errorf("%s has no checks to send", file)
	}

	if slices.ContainsFunc(lines, func(l decisionlog.Line) bool { return l.IsContextOmitted }) {
		b.warn("some checks are sent without their context, which was not recorded; see --decision-log-context of pemba serve")
	}
	if slices.ContainsFunc(lines, func(l decisionlog.Line) bool { return l.Share != lines[0].Share }) {
		b.warn("the lines were sampled with different shares, so their mix is not that of the real traffic")
	}
	return lines, nil
}

// requireDecisions returns an error if there is a series in which every check failed. Such a series measures
// nothing useful.
func requireDecisions(all []bench.Series) error {
	for _, s := range all {
		if len(s.Costs) > 0 && !slices.ContainsFunc(s.Costs, func(c bench.Cost) bool { return c.Errors < c.Checks }) {
			return fmt.Errorf("every check failed; is --tenant right? %s", s.Costs[0].Error)
		}
	}
	return nil
}
