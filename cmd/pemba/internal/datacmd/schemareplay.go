package datacmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/decisionlog"
	"github.com/pemba-authz/pemba/internal/system"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// Limits of one DiffChecks request.
const (
	maxReplayChecks = 10_000
	maxReplayBytes  = 1 << 20
)

// A schemaReplay tries a schema on the questions of a file, in batches at one revision.
type schemaReplay struct {
	servers *cli.Servers
	tenant  string
	source  string
	diff    *pb.DiffSchemaResponse // its token is the revision

	checks []*pb.DiffChecksRequest_Check // not compared yet
	lines  []decisionlog.Line            // of checks
	bytes  int                           // of checks
	report replayReport
}

// run compares all questions of a file.
func (r *schemaReplay) run(ctx context.Context, in io.Reader, name string, stderr io.Writer) error {
	otherTenant := ""
	for line, err := range decisionlog.Read(in, name, func(text string) { fmt.Fprintln(stderr, "warning: "+text) }) {
		switch {
		case err != nil || ctx.Err() != nil:
			return cmp.Or(err, ctx.Err())
		case line.Kind == decisionlog.KindDropped:
			r.report.Dropped += line.Dropped
		case line.Tenant != "" && line.Tenant != r.tenant:
			r.report.OtherTenants++
			otherTenant = line.Tenant
		case line.Kind == decisionlog.KindMalformed:
			r.report.Malformed++
		case line.Model != "":
			r.report.OlderModels++
		case line.Kind == decisionlog.KindList:
			r.addList(&line)
		default:
			if err := r.addCheck(ctx, line); err != nil {
				return err
			}
		}
	}
	if err := r.flush(ctx); err != nil {
		return err
	}
	switch {
	case r.report.Checks+r.report.ContextOmitted+r.report.Lists > 0:
		return nil
	case otherTenant != "": // exit status 0 would mean "nothing changes"
		return fmt.Errorf("%s has no questions for tenant %s, but for example for %q; select the tenant with --tenant", name, r.tenant, otherTenant)
	}
	return fmt.Errorf("%s has no questions to compare; expected lines of a decision log, or such as doc:readme view user:ann", name)
}

// addList reports a list whose type or permission the schema removes. Results of lists are not compared.
func (r *schemaReplay) addList(line *decisionlog.Line) {
	r.report.Lists++
	if line.Error == "" && slices.ContainsFunc(r.diff.GetChanges(), func(c *pb.SchemaChange) bool {
		return c.GetKind() == pb.SchemaChange_KIND_REMOVED && c.GetType() == line.Object.Type && (c.GetName() == "" || c.GetName() == line.Permission)
	}) {
		r.report.add(line, "listed", failed, "")
	}
}

func (r *schemaReplay) addCheck(ctx context.Context, line decisionlog.Line) error {
	c := &pb.DiffChecksRequest_Check{Item: &pb.BatchCheckItem{
		Object: cli.ObjectMessage(line.Object), Permission: line.Permission, Subject: cli.SubjectMessage(line.Subject), ContextJson: line.Context,
	}}
	for _, t := range line.Contextual {
		c.ContextualTuples = append(c.ContextualTuples, cli.TupleMessage(t))
	}
	if line.IsContextOmitted {
		r.report.ContextOmitted++
	} else {
		r.report.Checks++
	}
	r.report.IsSampled = r.report.IsSampled || line.Share < 1
	r.checks, r.lines, r.bytes = append(r.checks, c), append(r.lines, line), r.bytes+proto.Size(c)
	if len(r.checks) < maxReplayChecks && r.bytes < maxReplayBytes {
		return nil
	}
	return r.flush(ctx)
}

// flush compares the waiting checks.
func (r *schemaReplay) flush(ctx context.Context) error {
	for len(r.checks) > 0 {
		reply, err := cli.Call(ctx, r.servers.RetryingRateLimited, pb.NewSchemaServiceClient, pb.SchemaServiceClient.DiffChecks,
			&pb.DiffChecksRequest{Tenant: r.tenant, Schema: r.source, Checks: r.checks, Consistency: cli.Exactly(r.diff.GetToken())})
		if status.Code(err) == codes.Unimplemented {
			return errors.New("the server's version does not support --questions; upgrade it")
		} else if err != nil {
			return err
		}
		n := int(reply.GetCompared())
		if n == 0 || n > len(r.checks) || slices.ContainsFunc(reply.GetDifferences(), func(d *pb.DiffChecksResponse_Difference) bool { return int(d.GetIndex()) >= n }) {
			return errors.New("the server's response does not fit the request")
		}
		for _, d := range reply.GetDifferences() {
			r.report.add(&r.lines[d.GetIndex()], outcomeName(d.GetBefore()), outcomeName(d.GetAfter()), d.GetReason())
		}
		r.checks, r.lines = r.checks[n:], r.lines[n:]
	}
	r.bytes = 0
	return nil
}

const failed = "error"

func outcomeName(d pb.Decision) string {
	if d == pb.Decision_DECISION_UNSPECIFIED {
		return failed
	}
	return cli.DecisionName(d)
}

// replayQuestions compares the questions of a file under the current schema and source, at the revision
// of their diff.
func replayQuestions(ctx context.Context, env *cli.Env, s *cli.Servers, name, source string, diff *pb.DiffSchemaResponse) (*replayReport, error) {
	in := env.In
	if name == "-" {
		name = "standard input"
	} else {
		file, err := os.Open(name)
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", name, system.RootCause(err))
		}
		defer file.Close()
		in = file
	}
	r := &schemaReplay{servers: s, tenant: cmp.Or(env.Tenant, authz.DefaultTenant), source: source, diff: diff}
	if err := r.run(ctx, in, name, env.Err); err != nil {
		return nil, err
	}
	r.report.sort()
	return &r.report, nil
}
