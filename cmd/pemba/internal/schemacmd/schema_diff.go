package schemacmd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/pemba-authz/pemba/api/native"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph/constraint"
	"github.com/pemba-authz/pemba/graph/validationfile"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/schema"
)

func newSchemaDiffCommand(env *cli.Env) *cobra.Command {
	options := &diffOptions{}
	cmd := env.AddTenantFlags(&cobra.Command{
		Use:   "diff [OLD] NEW",
		Short: "Compare a schema with the current one",
		Long: `Compare the schema in the file NEW with the tenant's current schema or, without a server, with the
one in the file OLD. It prints the permissions and relations that are new, removed, wider (no
subject loses access), narrower (no subject gains access) or different, and what else is affected.
It also prints the constraints that are new or removed, or that fail. A validation file replaces
the constraints, and other files keep them.

With --fail-on, the command applies the same rules as "pemba schema write". The exit code is 1 if
a test or an invariant of NEW fails, or if an existing relation or permission changes in one of
the named ways and --allow does not cover that. A change that cannot be classified counts as both
wider and narrower. Removing or changing a constraint always counts, unless --allow has
"constraints".

The command also counts and shows stored tuples that the new schema does not allow, or whose
context no longer fits their caveat. The server would reject the schema, and the exit code is 1.
The same goes for a constraint that fails.

With --impact, the server compares who has access to the stored objects under both schemas, and
the command shows who would gain and lose which permission, as if these tuples were deleted. It
starts from the tuples that the schemas use differently, and compares for up to 2 s, or for
--impact-timeout. If that is not enough, the output begins with "inconclusive", and the exit code is
4.

With --queries, the server evaluates each check in a decision log, or each line in the format of
"pemba check -", under both schemas. The command shows by caller and permission how many would be
allowed, denied or fail instead; if there are any, the exit code is 1. This needs the read and
check scopes.`,
		Example: `  pemba schema diff new.zed
  pemba schema diff new.zed --impact
  pemba schema diff new.zed --queries decisions.log
  pemba schema diff old.zed new.zed
  pemba schema diff old.yaml new.yaml --fail-on wider,removed --allow 'wider=document#view'`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cli.MinArgs(1)(cmd, args)
			}
			return cli.MaxArgs(2)(cmd, args)
		},
	})

	options.add(cmd)
	env.AddFileFlags(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := cli.OneStdin(cmd, append([]string{options.queries}, args...)); err != nil {
			return err
		}
		if len(args) == 2 && options.wantsImpact() {
			return errors.New("--impact compares access to stored objects; omit OLD to ask a server")
		}

		if len(args) == 2 {
			if err := cli.RejectFlags(cmd, "with two files", append(cli.ConnectionFlags, "tenant", "at", "at-least", "latest", "queries")...); err != nil {
				return err
			}
			return diffFiles(cmd.Context(), env.IO, args[0], args[1], &options.failOn)
		}
		return env.WithServers(func(ctx context.Context, s *cli.Servers, args []string) error {
			return diffSchema(ctx, env, s, args[0], options)
		})(cmd, args)
	}
	return cmd
}

// diffOptions holds the flags of "pemba schema diff".
type diffOptions struct {
	cli.ConsistencyFlags
	impact     bool
	impactTime time.Duration
	private    string
	queries    string
	failOn     failOnFlags
}

func (o *diffOptions) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.BoolVar(&o.impact, "impact", false, "also show who would gain and lose access")
	f.DurationVar(&o.impactTime, "impact-timeout", 0, "like --impact, but compare for this long, up to 30s")
	f.StringVar(&o.private, "impact-private", "", "like --impact, but include the private permission `TYPE#NAME`")
	f.StringVar(&o.queries, "queries", "", "also show which checks in this `FILE` would be decided differently; - is standard input")
	o.ConsistencyFlags.Add(cmd)
	o.failOn.add(cmd)
}

func (o *diffOptions) wantsImpact() bool { return o.impact || o.impactTime != 0 || o.private != "" }

// diffSchema compares the schema in the named file with the tenant's current schema.
func diffSchema(ctx context.Context, env *cli.Env, s *cli.Servers, name string, options *diffOptions) error {
	file, err := env.ReadSchemaFile(ctx, name)
	if err != nil {
		return err
	}
	// Validate the schema locally first, because the server's errors cannot name the file and the line.
	if _, _, errs := file.Schema.Check(); len(errs) > 0 {
		return errs
	}

	source := file.Schema.Text
	consistency, err := options.Message()
	if err != nil {
		return err
	}
	request := cli.DiffRequest(env.Tenant, file, consistency)
	request.IncludeImpact = options.wantsImpact()
	request.PrivatePermission = options.private
	if options.impactTime != 0 {
		request.ImpactTimeout = durationpb.New(options.impactTime)
		// The client divides its timeout among the servers. Extend it so that each server's share is long
		// enough for the impact analysis.
		s = s.WithTimeout(s.Timeout + options.impactTime*time.Duration(len(s.Addrs)))
	}

	reply, err := pb.NewSchemaServiceClient(s).DiffSchema(ctx, request)
	if err != nil {
		return err
	}

	var replay *replayReport
	if options.queries != "" {
		replay, err = replayQueries(ctx, env, s, options.queries, source, reply)
		if err != nil {
			return err
		}
	}
	if err := printDiffAndReplay(env.IO, reply, replay); err != nil {
		return err
	}

	passes, err := options.failOn.passes(ctx, env.IO, file, reply)
	switch {
	case err != nil:
		return err
	case !passes, replay != nil && len(replay.Differences) > 0:
		return cli.ExitStatus(cli.ExitNo)
	case options.wantsImpact() && !reply.GetImpact().GetComplete():
		return cli.ExitStatus(cli.ExitInconclusive)
	case len(reply.GetOrphanedTuples()) > 0, breaksConstraint(reply):
		return cli.ExitStatus(cli.ExitNo)
	}
	return nil
}

func breaksConstraint(diff *pb.DiffSchemaResponse) bool {
	return slices.ContainsFunc(diff.GetConstraints(), (*pb.ConstraintResult).GetRejected)
}

// printDiffAndReplay prints a schema diff, followed by the report on the replayed queries if replay is not
// nil. With --json, the report becomes the field "replay" of the diff.
func printDiffAndReplay(stdio *cli.IO, reply *pb.DiffSchemaResponse, replay *replayReport) error {
	switch {
	case replay == nil:
		return printDiff(stdio, reply)
	case !stdio.JSON:
		return cmp.Or(printDiff(stdio, reply), cli.PrintWrapped(stdio.Out, cli.Join("\n", replay.text())))
	}
	return cli.PrintMessageWith(stdio.Out, reply, "replay", replay)
}

// printDiff prints the changes of a schema, their impact on access, and the stored tuples that the new
// schema does not allow.
func printDiff(stdio *cli.IO, reply *pb.DiffSchemaResponse) error {
	if stdio.JSON {
		return cli.PrintSparseMessage(stdio.Out, reply)
	}
	cli.PrintSchemaWarnings(stdio, reply.GetWarnings())
	text := cli.DiffText(reply)
	for i, o := range reply.GetOrphanedTuples() {
		if i == 0 {
			text = cli.Join(text, "\n", cli.Bad.Text("The server would reject this schema"), ", because it does not allow these stored tuples:\n")
		}
		text = cli.Join(text, "  ", o.GetShape(), ": ", cli.TuplesText(int(o.GetCount())), ", for example ", strings.Join(o.GetExamples(), ", "), "\n")
		if o.GetMessage() != "" {
			text = cli.Join(text, "    they have ", o.GetMessage(), "\n    ", o.GetFix(), "\n")
		}
	}
	return cli.PrintWrapped(stdio.Out, text)
}

// diffFiles compares the schemas in two files, without a server. It fails if either is invalid.
func diffFiles(ctx context.Context, stdio *cli.IO, oldName, newName string, failOn *failOnFlags) error {
	var files [2]*validationfile.File
	var schemas [2]*schema.Schema
	for i, name := range []string{oldName, newName} {
		file, err := stdio.ReadSchemaFile(ctx, name)
		if err != nil {
			return err
		}
		files[i] = file
		parsed, _, errs := file.Schema.Check()
		if len(errs) > 0 {
			return errs
		}
		schemas[i] = parsed
	}

	changes, err := schema.Diff(ctx.Err, schemas[0], schemas[1])
	if err != nil {
		return err
	}
	var text strings.Builder
	if err := schema.WriteChanges(&text, changes); err != nil {
		return err
	}
	constraints, err := diffConstraints(ctx, files[0], files[1], schemas[1])
	if err != nil {
		return err
	}

	effects := schema.Summarize(schemas[0], schemas[1], changes)
	reply := native.DiffResponse(&authz.SchemaDiff{Changes: changes, Effects: effects, Constraints: constraints, Text: text.String()})
	if err := printDiff(stdio, reply); err != nil {
		return err
	}

	passes, err := failOn.passes(ctx, stdio, files[1], reply)
	if err == nil && !passes {
		return cli.ExitStatus(cli.ExitNo)
	}
	return err
}

// diffConstraints checks constraints locally, as a server would when replacing the old schema file with the
// new one. The last argument is the new file's parsed schema.
func diffConstraints(ctx context.Context, old, next *validationfile.File, parsed *schema.Schema) ([]constraint.Result, error) {
	before := old.Constraints().Normalized()
	after := before
	if cli.ConstraintsOf(next) != nil {
		after = next.Constraints().Normalized()
	}
	results, err := constraint.Check(ctx, ctx.Err, parsed, after, nil)
	if err != nil {
		return nil, err
	}
	return constraint.Compare(before, after, results), nil
}
