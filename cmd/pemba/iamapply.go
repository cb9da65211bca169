package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/internal/iam"
	"github.com/pemba-authz/pemba/internal/iam/catalogue"
	"github.com/pemba-authz/pemba/internal/iam/credential"
	"github.com/pemba-authz/pemba/internal/iam/iamfile"
)

// applyOptions are the flags of apply.
type applyOptions struct {
	yes, dryRun, prune bool
}

func (a *app) iamApplyCommand() *cobra.Command {
	o := &applyOptions{}
	var files []*iamfile.Declaration
	cmd := a.identified(&cobra.Command{
		Use: "apply FILE...", Short: "Change the IAM so that it has what YAML files declare",
		Long: `Change the IAM so that it has what YAML files declare: clouds, folders, service accounts,
groups, users, roles, access bindings and more. It prints the changes and asks before it
makes them. What the files do not mention stays, unless --prune is set. "pemba iam export"
writes such a file. "-" reads standard input.

With --dry-run, it only prints the changes. The exit status is then 0 if there are none,
1 if there are some, and 2 on an error. You then need permissions only to read.

--prune deletes what the files do not list, but only in the sections that they have. Folders
and clouds are deleted after one day. The account that runs the command, its access
bindings and the last owners always stay.`,
		Example: "  pemba iam apply acme.yaml --dry-run",
		Args:    cobra.MatchAll(minArgs(1), oneStdin),
	}, func(ctx context.Context, s *servers, _ []string) error { return a.apply(ctx, fileServer{s}, files, o) })
	onServer := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if slices.Contains(args, "-") && !o.yes && !o.dryRun {
			return usage(cmd, `with "-", standard input cannot answer the question; use --yes or --dry-run`)
		}
		var err error
		if files, err = a.readDeclarations(args); err != nil {
			return err
		}
		return onServer(cmd, args)
	}
	cmd.Flags().BoolVar(&o.yes, "yes", false, "make the changes without asking")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "only print the changes; exit with 1 if there are some")
	cmd.Flags().BoolVar(&o.prune, "prune", false, "delete what the files do not list, in the sections that they have")
	return cmd
}

// readDeclarations reads all files, and prints everything that is wrong with them.
func (a *app) readDeclarations(names []string) ([]*iamfile.Declaration, error) {
	var all []*iamfile.Declaration
	var mistakes iamfile.Mistakes
	for _, name := range names {
		data, err := a.readFile(name)
		if err != nil {
			return nil, err
		}
		found, wrong := iamfile.Parse(name, data)
		all, mistakes = append(all, found...), append(mistakes, wrong...)
	}
	if len(mistakes) > 0 {
		return nil, a.refuse(mistakes)
	}
	return all, nil
}

// refuse prints all mistakes or missing permissions, one a line.
func (a *app) refuse(err error) error {
	var mistakes iamfile.Mistakes
	var missing iamfile.MissingPermissions
	switch {
	case errors.As(err, &mistakes):
	case errors.As(err, &missing):
		fmt.Fprintln(a.err, "pemba: nothing was done, because you lack these permissions:")
	default:
		return err
	}
	for line := range strings.SplitSeq(err.Error(), "\n") {
		fmt.Fprintln(a.err, line)
	}
	return exitStatus(exitError)
}

// callerIn returns the subject of the token that requests with ctx have.
func callerIn(ctx context.Context) iam.Subject {
	md, _ := metadata.FromOutgoingContext(ctx)
	claims, _ := credential.ReadClaims(strings.TrimPrefix(strings.Join(md.Get("authorization"), ""), "Bearer "))
	return iam.Subject{Type: iam.SubjectType(claims.SubjectType), ID: claims.SubjectID}
}

func parsedCatalogue(ctx context.Context, s *servers) (*catalogue.Catalogue, error) {
	source, err := readCatalogue(ctx, s)
	if err != nil {
		return nil, err
	}
	return catalogue.Parse(source)
}

func (a *app) apply(ctx context.Context, f fileServer, files []*iamfile.Declaration, o *applyOptions) error {
	roles, err := parsedCatalogue(ctx, f.servers)
	if err != nil {
		return err
	}
	caller := callerIn(ctx)
	if caller.ID == "" {
		return errors.New("this program cannot read the IAM token, so it cannot protect the account that runs it; use the version of the server")
	}
	plan, err := iamfile.NewPlan(ctx, f, files, iamfile.Options{Catalogue: roles, Caller: caller, Prune: o.prune, DryRun: o.dryRun})
	if err != nil {
		return a.refuse(err)
	}
	changes, err := a.printPlan(plan)
	switch {
	case err != nil || changes == 0:
		return err
	case o.dryRun:
		return exitStatus(exitNo)
	case !o.yes:
		if err := a.confirm(ctx, fmt.Sprintf("Changes: %d. Continue? [y/N] ", changes)); err != nil {
			return err
		}
	}
	return a.makeChanges(ctx, f, plan, changes)
}

// plannedJSON is a change with --json. It is printed when it is planned and when it is done.
type plannedJSON struct {
	Change string `json:"change"`
	Done   bool   `json:"done"`
}

func (a *app) printStep(step *iamfile.Step, done bool) error {
	for _, line := range step.Lines() {
		var err error
		switch {
		case a.json:
			err = printJSON(a.out, plannedJSON{line, done})
		case done:
			_, err = fmt.Fprintln(a.out, "done: "+line)
		default:
			_, err = fmt.Fprintln(a.out, line)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// printPlan prints a plan and returns the number of its changes.
func (a *app) printPlan(plan *iamfile.Plan) (changes int, err error) {
	for _, step := range plan.Steps {
		changes += len(step.Lines())
		if err := a.printStep(step, false); err != nil {
			return 0, err
		}
	}
	for _, text := range plan.Kept {
		fmt.Fprintln(a.err, text)
	}
	if plan.Unlisted > 0 {
		fmt.Fprintf(a.err, "not in the files: %d; --prune --dry-run shows what --prune would delete\n", plan.Unlisted)
	}
	if changes == 0 && !a.json {
		_, err = fmt.Fprintln(a.out, "nothing to change")
	}
	return changes, err
}

// confirm asks a question. Another answer than yes ends the command.
func (a *app) confirm(ctx context.Context, question string) error {
	fmt.Fprint(a.err, question)
	answer := make(chan string, 1)
	go func() { // it ends with the process if there is no answer
		line, _ := bufio.NewReader(a.in).ReadString('\n')
		answer <- line
	}()
	select {
	case line := <-answer:
		switch strings.ToLower(strings.TrimSpace(line)) {
		case "y", "yes":
			return nil
		}
		if line == "" { // the end of the input
			fmt.Fprintln(a.err)
			return errors.New("nothing was changed, because there was no answer; use --yes")
		}
		fmt.Fprintln(a.err, "nothing was changed")
		return exitStatus(exitNo)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// makeChanges carries out a plan and prints what is done.
func (a *app) makeChanges(ctx context.Context, f fileServer, plan *iamfile.Plan, changes int) error {
	done := 0
	for _, step := range plan.Steps {
		err := ctx.Err()
		if err == nil {
			err = f.do(ctx, step)
		}
		if err != nil {
			where := step.Lines()[0]
			if d := step.Node.Want; d != nil {
				where = d.Place.String() + ": " + where
			}
			return &hinted{error: fmt.Errorf("%s: %w", where, err), always: true,
				hint: fmt.Sprintf("%d of %d changes were made; run the command again to make the others", done, changes)}
		}
		done += len(step.Lines())
		if err := a.printStep(step, true); err != nil {
			return err
		}
	}
	return nil
}
