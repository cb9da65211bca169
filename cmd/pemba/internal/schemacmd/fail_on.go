package schemacmd

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph/validationfile"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// failOnFlags holds --fail-on and --allow. They make "pemba schema diff" fail on the same risky changes that
// "pemba schema write" would reject.
type failOnFlags struct {
	kinds, allow cli.RiskFlag
}

func (f *failOnFlags) add(cmd *cobra.Command) {
	// Do not accept KIND=TARGET items for --fail-on. A misspelled target would match nothing, and the check
	// would silently pass.
	f.kinds = cli.RiskFlag{Kinds: cli.SchemaRiskKinds}
	f.allow = cli.RiskFlag{Kinds: cli.SchemaRiskKinds, AcceptsTargets: true}
	cmd.Flags().Var(&f.kinds, "fail-on", "exit with code 1 if a test in NEW fails, or on these `KINDS` of change: wider, narrower, removed, constraints")
	cmd.Flags().Var(&f.allow, "allow", "accept these `CHANGES`, as for \"pemba schema write\"")
	cli.OnlyWith(cmd, cli.Setting{Flag: "fail-on"}, "allow")
}

// passes reports whether the new schema file is acceptable, and prints failures to standard error. The file's
// tests and constraints must hold, and --allow must cover every change that --fail-on selects. Without
// --fail-on, every file passes.
func (f *failOnFlags) passes(ctx context.Context, stdio *cli.IO, file *validationfile.File, diff *pb.DiffSchemaResponse) (bool, error) {
	if f.kinds.IsEmpty() {
		return true, nil
	}
	testsPass, err := cli.CheckSchemaFile(ctx, stdio, file, &f.allow)
	if err != nil {
		return false, err
	}
	risks := cli.RisksOf(diff)
	f.allow.NoteUnusedTargets(stdio.Err, risks)
	// Removing a constraint is like deleting a failing test, so it counts even if --fail-on does not list
	// "constraints".
	rejected := slices.DeleteFunc(f.allow.Uncovered(risks), func(r cli.Risk) bool { return !f.kinds.Covers(r) && r.Kind != cli.RiskConstraints })
	if len(rejected) > 0 {
		_ = cli.PrintWrapped(stdio.Err, cli.Join("\n", cli.Bad.Text("the schema has changes that --fail-on names"),
			"; to accept them, add: --allow ", cli.ShellWord(cli.JoinRisks(rejected)), "\n"))
	}
	return testsPass && len(rejected) == 0 && !breaksConstraint(diff), nil
}
