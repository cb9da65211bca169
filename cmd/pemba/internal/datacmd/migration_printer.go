package datacmd

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/migrate"
	"github.com/pemba-authz/pemba/internal/numfmt"
)

const resumeHint = "rerun the command to resume the migration"

// A migrationPrinter prints the progress and the results of a migration. It implements migrate.Reporter.
type migrationPrinter struct {
	stdio   *cli.IO
	servers *cli.Servers

	// isOpenFGA is true if the source is an OpenFGA server, which may have many stores.
	isOpenFGA bool

	// isFinishing is set once a signal has started the final comparison.
	isFinishing atomic.Bool

	// mu serializes the output of concurrent reports.
	mu sync.Mutex
}

func (p *migrationPrinter) printf(format string, args ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	fmt.Fprintf(p.stdio.Err, format+"\n", args...)
}

func (p *migrationPrinter) Progress(progress migrate.Progress) {
	var pending string
	if p.isOpenFGA && progress.Pending > 0 {
		pending = "; " + numfmt.Count(progress.Pending, "store") + " left in this step"
	}
	p.printf("progress: read %s and %s, wrote %s%s",
		numfmt.Count(progress.TuplesRead, "tuple"), numfmt.Count(progress.ChangesRead, "change"), numfmt.Count(progress.Written, "update"), pending)
}

func (p *migrationPrinter) Copied(tenant string, tuples uint64, isStore bool) {
	definitions := "the schema"
	if isStore {
		definitions = "the models"
	}
	p.printf("copied %s and %s to tenant %s", definitions, cli.TuplesText(int(tuples)), tenant)
}

func (p *migrationPrinter) Repaired(tenant string, tuples int) {
	p.printf("brought tenant %s up to date: %s differed", tenant, cli.TuplesText(tuples))
}

func (p *migrationPrinter) Following(estimate time.Duration) {
	p.printf("the final comparison will take about %s (estimated), and needs a write freeze", estimate.Round(time.Second))
	p.printf("following the source, which may keep taking writes; to cut over, stop the writes, and press Ctrl-C once")
}

func (p *migrationPrinter) Stopped(r migrate.Result) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.printFindings(r)
}

func (p *migrationPrinter) Comparing() {
	p.isFinishing.Store(true)
	p.printf("comparing both sides and applying the last changes; press Ctrl-C again to abort")
}

func (p *migrationPrinter) Retrying(err error) {
	p.Warning(cli.FormatError(p.servers.WrapError(err)) + "; trying again")
}

func (p *migrationPrinter) Warning(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	cli.Warnf(p.stdio.Err, "%s", cli.OneLine(text))
}

func (p *migrationPrinter) Unsafe(hazards []bulk.Hazard) {
	p.mu.Lock()
	defer p.mu.Unlock()
	cli.WarnOfHazards(p.stdio, hazards...)
}

// finish prints the results of a migration, or adds a hint to its error. It returns nil only if it is safe to
// switch applications over to pemba.
func (p *migrationPrinter) finish(results []migrate.Result, err error) error {
	if err == nil && len(results) == 1 {
		err = results[0].Err
	}
	if err == nil {
		err = p.printResults(results)
	} else {
		err = p.explain(err)
	}
	if p.isFinishing.Load() {
		return cli.AfterSignal(err)
	}
	return err
}

// explain wraps err with a hint that tells the user how to continue.
func (p *migrationPrinter) explain(err error) *cli.HintError {
	conflict, ok := errors.AsType[*migrate.ConflictError](err)
	if !ok {
		return &cli.HintError{Err: p.servers.WrapError(err), OnSignal: true, Hint: resumeHint}
	}
	again := "rerun the command"
	if p.isOpenFGA {
		again += " with --store-id " + conflict.Tenant
	}
	hint := "if it has not been cut over, and you want to copy it anyway, " + again
	switch conflict.Conflict {
	case migrate.TakenOver:
		hint = "the other run continues the migration"
	case migrate.NotACopy, migrate.Written:
		hint = fmt.Sprintf("if the tenant is in use, leave it alone; to discard it and start over, run %q, and %s", deleteTenantCommand(conflict.Tenant), again)
	}
	return &cli.HintError{Err: err, Hint: hint}
}

func (p *migrationPrinter) printResults(results []migrate.Result) error {
	var failed, findings int
	for _, r := range results {
		var err error
		switch {
		case r.Err != nil:
			failed++
		case p.stdio.JSON:
			err = cli.PrintJSON(p.stdio.Out, map[string]any{
				"tenant":             r.Tenant,
				"tuple_count":        r.Tuples,
				"change_count":       r.Changes,
				"difference_count":   r.Findings(),
				"consistency_token":  r.Token,
				"unevaluable_tuples": append([]string{}, r.Unevaluable...),
				"source_changed":     r.HasSourceChanged,
				"tenant_deleted":     r.IsDeleted,
			})
		case r.Findings() == 0:
			cli.Println(p.stdio.Err, cli.Good.Textf("tenant %s equals the source", r.Tenant), ": ", cli.TuplesText(r.Tuples))
			err = cli.PrintToken(p.stdio, r.Token)
		}
		if err != nil {
			return err
		}
		findings += r.Findings()
	}

	// Print the problems last, so that they are not buried among the successful results.
	for _, r := range results {
		p.printFindings(r)
	}
	switch {
	case failed > 0:
		return fmt.Errorf("%d of %d stores were not migrated", failed, len(results))
	case findings > 0:
		p.printf("do not cut over yet; fix the above, and %s", resumeHint)
		return cli.ExitStatus(cli.ExitNo)
	}

	migrated := "tenant " + results[0].Tenant
	if len(results) > 1 {
		migrated = fmt.Sprintf("all %d stores", len(results))
	}
	cli.Println(p.stdio.Err, cli.Good.Textf("ready to cut over %s", migrated), ": point your applications at pemba, and then lift the write freeze")
	return nil
}

// printFindings prints why a tenant is not ready for cutover: either its error or its differences from the
// source. It prints nothing for a tenant that is ready.
func (p *migrationPrinter) printFindings(r migrate.Result) {
	w := p.stdio.Err
	if r.Err != nil {
		explained := p.explain(r.Err)
		cli.Println(w, cli.Bad.Textf("store %s:", r.Tenant), " ", cli.FormatError(explained.Err))
		fmt.Fprintln(w, "  "+explained.Hint)
		return
	}
	if r.Findings() == 0 {
		return
	}
	cli.Println(w, cli.Bad.Textf("tenant %s differs from the source; differences: %d", r.Tenant, r.Findings()))
	if r.IsDeleted {
		fmt.Fprintln(w, "  the store was deleted in the source; remove its copy with: "+deleteTenantCommand(r.Tenant))
	}
	if r.HasSourceChanged {
		fmt.Fprintln(w, "  the source changed during the final comparison, so a client is still writing to it")
	}
	for _, example := range r.Examples {
		fmt.Fprintln(w, "  "+cli.OneLine(example))
	}
	for _, description := range r.Unevaluable {
		fmt.Fprintln(w, "  cannot evaluate "+cli.OneLine(description))
	}
}
