package schemacmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/decisionlog"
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
func (r *schemaReplay) run(ctx context.Context, stdio *cli.IO, file string) error {
	name, otherTenant := cli.InputName(file), ""
	for line, err := range stdio.Questions(ctx, file) {
		switch {
		case err != nil:
			return err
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
		return fmt.Errorf("%s has no questions for tenant %s; select another one with --tenant, such as %q", name, r.tenant, otherTenant)
	}
	return fmt.Errorf("%s has no questions to compare; expected a decision log, or lines such as doc:readme view user:ann", name)
}

// addList reports a list that uses a name that the schema removes. Results of lists are not compared.
func (r *schemaReplay) addList(line *decisionlog.Line) {
	r.report.Lists++
	if line.Error == "" && (r.isRemoved(line.Object.Type, line.Permission) || r.isRemoved(line.Subject.Type, line.Subject.Relation)) {
		r.report.add(line, answeredList, cli.OutcomeFailed, "")
	}
}

// isRemoved reports whether the schema removes a type, or its relation or permission.
func (r *schemaReplay) isRemoved(typ, name string) bool {
	return slices.ContainsFunc(r.diff.GetChanges(), func(c *pb.SchemaChange) bool {
		return c.GetKind() == pb.SchemaChange_KIND_REMOVED && c.GetType() == typ && (c.GetName() == "" || c.GetName() == name)
	})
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
		if err != nil {
			return err
		}
		n := int(reply.GetCompared())
		if n == 0 || n > len(r.checks) || slices.ContainsFunc(reply.GetDifferences(), func(d *pb.DiffChecksResponse_Difference) bool { return int(d.GetIndex()) >= n }) {
			return errors.New("the server's response does not fit the request")
		}
		for _, d := range reply.GetDifferences() {
			r.report.add(&r.lines[d.GetIndex()], cli.OutcomeName(d.GetBefore()), cli.OutcomeName(d.GetAfter()), d.GetReason())
		}
		r.checks, r.lines = r.checks[n:], r.lines[n:]
	}
	r.bytes = 0
	return nil
}

// answeredList is the outcome of a list that has succeeded.
const answeredList = "listed"

// replayQuestions compares the questions of a file under the current schema and source, at the revision
// of their diff.
func replayQuestions(ctx context.Context, env *cli.Env, s *cli.Servers, name, source string, diff *pb.DiffSchemaResponse) (*replayReport, error) {
	r := &schemaReplay{servers: s, tenant: cmp.Or(env.Tenant, authz.DefaultTenant), source: source, diff: diff}
	if err := r.run(ctx, env.IO, name); err != nil {
		return nil, err
	}
	r.report.sort()
	return &r.report, nil
}
