package iamcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/iam/iamfile"
)

// applyOptions holds the flags of "pemba iam apply".
type applyOptions struct {
	yes, dryRun, prune bool
}

func newApplyCommand(env *cli.Env) *cobra.Command {
	o := &applyOptions{}
	var files []*iamfile.Declaration
	cmd := authenticatedCommand(env, arguments{textArg("FILE").repeated()}, &cobra.Command{
		Use:   "apply",
		Short: "Apply a declarative IAM configuration from YAML files",
		Long: `Update the IAM to match the declarations in YAML files: clouds, folders, service accounts,
groups, users, roles, access bindings, your own services and more. It prints the changes and
prompts before applying them. Anything the files do not mention is kept unless --prune is
set. "pemba iam export" writes such a file. "-" reads standard input.

With --dry-run, it only prints the changes. The exit code is then 0 if there are none, 1 if
there are some, and 2 on an error. A dry run needs only read permissions.

--prune deletes anything the files do not list, but only in the sections they contain.
Folders and clouds are deleted after one day. The account that runs the command, its access
bindings and the last owners are always kept.`,
		Example: "  pemba iam apply acme.yaml --dry-run",
		Args:    cobra.MatchAll(cli.MinArgs(1), cli.OneStdin),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		return runApply(ctx, env.IO, fileServer{Servers: s, stdio: env.IO, includeExpired: true}, files, o)
	})

	// Parse the files before connecting, so that errors in them are reported even without a server.
	onServer := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if slices.Contains(args, "-") && !o.yes && !o.dryRun {
			return cli.UsageError(cmd, `with "-", standard input cannot answer the prompt; use --yes or --dry-run`)
		}
		var err error
		files, err = readDeclarations(env.IO, args)
		if err != nil {
			return err
		}
		return onServer(cmd, args)
	}

	cmd.Flags().BoolVar(&o.yes, "yes", false, "make the changes without prompting")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "only print the changes; exit with code 1 if there are any")
	cmd.Flags().BoolVar(&o.prune, "prune", false, "delete anything the files do not list, in the sections they contain")
	return cmd
}

// readDeclarations parses the named files. If they contain errors, it prints all of the errors and fails.
func readDeclarations(stdio *cli.IO, names []string) ([]*iamfile.Declaration, error) {
	var all []*iamfile.Declaration
	var fileErrors iamfile.Errors
	for _, name := range names {
		data, err := stdio.ReadFile(name)
		if err != nil {
			return nil, err
		}
		found, invalid := iamfile.Parse(name, data)
		all = append(all, found...)
		fileErrors = append(fileErrors, invalid...)
	}
	if len(fileErrors) > 0 {
		return nil, reportErrors(stdio, fileErrors)
	}
	return all, nil
}

// reportErrors handles errors that list problems in the files or missing permissions. It prints one item per
// line, and returns an error that only sets the exit status. Any other error is returned unchanged.
func reportErrors(stdio *cli.IO, err error) error {
	var fileErrors iamfile.Errors
	var missing iamfile.MissingPermissions
	switch {
	case errors.As(err, &fileErrors):
		// Each error includes its file and line, so the list needs no heading.
	case errors.As(err, &missing):
		cli.PrintFailure(stdio.Err, "nothing was done, because you lack these permissions:")
	default:
		return err
	}
	for line := range strings.SplitSeq(err.Error(), "\n") {
		cli.PrintFileError(stdio.Err, line, "")
	}
	return cli.ExitStatus(cli.ExitError)
}

// callerIn returns the subject of the IAM token that ctx attaches to requests. The subject is empty if the
// token cannot be read.
func callerIn(ctx context.Context) iam.Subject {
	md, _ := metadata.FromOutgoingContext(ctx)
	claims, _ := credential.ReadClaims(strings.TrimPrefix(strings.Join(md.Get("authorization"), ""), "Bearer "))
	return iam.Subject{Type: iam.SubjectType(claims.SubjectType), ID: claims.SubjectID}
}

func parsedCatalog(ctx context.Context, s *cli.Servers) (*catalog.Catalog, error) {
	source, err := readCatalog(ctx, s)
	if err != nil {
		return nil, err
	}
	return catalog.Parse(source)
}

// runApply plans the changes, prints them, asks for confirmation, and makes them.
func runApply(ctx context.Context, stdio *cli.IO, f fileServer, files []*iamfile.Declaration, o *applyOptions) error {
	roles, err := parsedCatalog(ctx, f.Servers)
	if err != nil {
		return err
	}
	caller := callerIn(ctx)
	if caller.ID == "" {
		return errors.New("this binary cannot read the IAM token, so it cannot protect the account that runs it; use the version of the server")
	}

	plan, err := iamfile.NewPlan(ctx, f, files, iamfile.Options{Catalog: roles, Caller: caller, Now: time.Now().UnixNano(), Prune: o.prune, DryRun: o.dryRun})
	if err != nil {
		return reportErrors(stdio, err)
	}

	changes, err := printPlan(stdio, plan)
	if o.dryRun || !o.yes {
		for _, step := range plan.Steps {
			printWarnings(stdio, step.Warnings())
		}
	}
	switch {
	case err != nil || changes == 0:
		return err
	case o.dryRun:
		return cli.ExitStatus(cli.ExitNo)
	}

	// Check for missing client secrets up front, so that the plan does not fail halfway.
	for _, step := range plan.Steps {
		if _, err := providerRequest(step); err != nil {
			return fmt.Errorf("nothing was done: %w", err)
		}
	}

	if !o.yes {
		if err := stdio.Confirm(ctx, fmt.Sprintf("Changes: %d. Continue? [y/N] ", changes)); err != nil {
			return err
		}
	}
	return applyChanges(ctx, stdio, f, plan, changes)
}

// A plannedJSON is the --json form of a change. Each change is printed twice: once when it is planned and
// once when it is done.
type plannedJSON struct {
	Change string `json:"message"`
	Done   bool   `json:"done"`
}

// stepText colors the first word of a plan line, such as "create" or "delete", according to the kind of
// change.
func stepText(line string) cli.Text {
	switch verb, _, _ := strings.Cut(line, " "); verb {
	case "create", "add", "grant":
		return cli.Good.Lead(line, " ")
	case "delete", "remove", "revoke":
		return cli.Bad.Lead(line, " ")
	}
	return cli.Caution.Lead(line, " ")
}

func printStep(stdio *cli.IO, step *iamfile.Step, done bool) error {
	for _, line := range step.Lines() {
		var err error
		switch {
		case stdio.JSON:
			err = cli.PrintJSON(stdio.Data(), plannedJSON{line, done})
		case done:
			err = cli.Println(stdio.Out, "done: ", stepText(line))
		default:
			err = cli.Println(stdio.Out, stepText(line))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// printPlan prints a plan and returns the number of its changes.
func printPlan(stdio *cli.IO, plan *iamfile.Plan) (changes int, err error) {
	for _, step := range plan.Steps {
		changes += len(step.Lines())
		if err := printStep(stdio, step, false); err != nil {
			return 0, err
		}
	}
	for _, text := range plan.Kept {
		fmt.Fprintln(stdio.Err, text)
	}
	if plan.Unlisted > 0 {
		fmt.Fprintf(stdio.Err, "not in the files: %d; --prune --dry-run shows what --prune would delete\n", plan.Unlisted)
	}
	if changes == 0 && !stdio.JSON {
		_, err = fmt.Fprintln(stdio.Out, "nothing to change")
	}
	return changes, err
}

// applyChanges runs a plan and prints each step as it completes. The last argument is the plan's total number
// of changes, which is used to report progress if a step fails.
func applyChanges(ctx context.Context, stdio *cli.IO, f fileServer, plan *iamfile.Plan, changes int) error {
	done := 0
	for _, step := range plan.Steps {
		err := ctx.Err()
		if err == nil {
			err = f.applyStep(ctx, step)
		}
		if err != nil {
			location := step.Lines()[0]
			if d := step.Node.Declared; d != nil {
				location = d.Position.String() + ": " + location
			}
			return &cli.HintError{
				Err:      fmt.Errorf("%s: %w", location, err),
				OnSignal: true,
				Hint:     fmt.Sprintf("%d of %d changes were made; run the command again to make the others", done, changes),
			}
		}
		done += len(step.Lines())
		if err := printStep(stdio, step, true); err != nil {
			return err
		}
	}
	return nil
}
