package datacmd

import (
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/migrate"
)

// A movePrinter is the migrate.Reporter of the command line. It also prints the outcome of a move.
type movePrinter struct {
	stdio   *cli.IO
	servers *cli.Servers
}

func (p *movePrinter) NewCounter(unit string) migrate.Counter { return p.stdio.NewProgress(unit) }

func (p *movePrinter) Copied(tenant string, tuples uint64, isStore bool) {
	definitions := "the schema"
	if isStore {
		definitions = "the models"
	}
	fmt.Fprintf(p.stdio.Err, "copied %s and %s to tenant %s\n", definitions, cli.TuplesText(int(tuples)), tenant)
}

func (p *movePrinter) Following() {
	fmt.Fprintln(p.stdio.Err, "following the source, which may keep taking writes; when you want to switch, stop the writes, and interrupt this command once")
}

func (p *movePrinter) Comparing() {
	fmt.Fprintln(p.stdio.Err, "applying the last changes and comparing; interrupt again to abort")
}

func (p *movePrinter) Retrying(err error) {
	cli.Warnf(p.stdio.Err, "%s; trying again", cli.FormatError(p.servers.WrapError(err)))
}

func (p *movePrinter) Warning(text string) { cli.Warnf(p.stdio.Err, "%s", text) }

func (p *movePrinter) Unsafe(hazards []bulk.Hazard) { cli.WarnOfHazards(p.stdio, hazards...) }

// finish prints the result of a move, or explains its error. It returns the error of the command, which
// is cli.ExitNo if the tenant differs from its source. A move that follows ends after a signal.
func (p *movePrinter) finish(result migrate.Result, err error, follows bool) error {
	if err != nil {
		return p.wrapError(err)
	}
	err = p.printResult(result)
	if follows {
		return cli.AfterSignal(err)
	}
	return err
}

// wrapError adds to the error of a move what state the tenant is in, and how to go on.
func (p *movePrinter) wrapError(err error) error {
	var notEmpty *migrate.NotEmptyError
	if errors.As(err, &notEmpty) {
		return fmt.Errorf("%w; choose a new one with --tenant, or delete it with: %s", err, deleteTenantCommand(notEmpty.Tenant))
	}
	var failed *migrate.StageError
	if !errors.As(err, &failed) {
		return p.servers.WrapError(err)
	}
	deleteCommand := deleteTenantCommand(failed.Tenant)
	switch failed.Stage {
	case migrate.Copying:
		return &cli.HintError{Err: p.servers.WrapError(err), OnSignal: true, Hint: "repeat the command to start again, or give up with: " + deleteCommand}
	case migrate.Comparing:
		return &cli.HintError{Err: p.servers.WrapError(err), OnSignal: true, Hint: "the copy is complete, but was not compared with the source"}
	}
	// The move has failed while it was following the source.
	return cli.AfterSignal(&cli.HintError{
		Err:  p.servers.WrapWriteError(err, "it is unknown whether the last changes were written"),
		Hint: "the tenant may lack changes of the source; to start again: " + deleteCommand,
	})
}

func (p *movePrinter) printResult(r migrate.Result) (err error) {
	stdio := p.stdio
	switch {
	case stdio.JSON:
		err = cli.PrintJSON(stdio.Out, map[string]any{
			"tenant": r.Tenant, "tuples": r.Tuples, "changes": r.Changes, "differences": r.Differences, "token": r.Token,
		})
	case r.Differences == 0:
		cli.Println(stdio.Err, cli.Good.Textf("tenant %s equals the source", r.Tenant), ": ", cli.TuplesText(r.Tuples))
		err = cli.PrintToken(stdio, r.Token)
	}
	if err != nil || r.Differences == 0 {
		return err
	}
	cli.Println(stdio.Err, cli.Bad.Textf("tenant %s differs from the source; differences: %d", r.Tenant, r.Differences))
	for _, example := range r.Examples {
		fmt.Fprintln(stdio.Err, "  "+cli.OneLine(example))
	}
	fmt.Fprintf(stdio.Err, "if clients were still writing to either side, stop them earlier next time; to start again: %s\n", deleteTenantCommand(r.Tenant))
	return cli.ExitStatus(cli.ExitNo)
}

// printStoreError prints the error of one store among several, with its hint.
func (p *movePrinter) printStoreError(id string, err error) {
	cli.Println(p.stdio.Err, cli.Bad.Textf("store %s:", id), " ", cli.FormatError(err))
	var hint *cli.HintError
	if errors.As(err, &hint) {
		fmt.Fprintln(p.stdio.Err, hint.Hint)
	}
}
