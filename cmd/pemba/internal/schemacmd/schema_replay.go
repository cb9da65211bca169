package schemacmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
)

// A DiffChecks request is sent as soon as it has this many checks or this many bytes.
const (
	maxReplayChecks = 10_000
	maxReplayBytes  = 1 << 20
)

// A schemaReplay finds the recorded queries whose outcome would change under a new schema. It sends them to
// the server in batches, which are all evaluated at the same revision.
type schemaReplay struct {
	servers *cli.Servers
	tenant  string

	// source is the text of the new schema.
	source string

	// diff lists the schema changes. The queries are evaluated at the revision of its consistency token.
	diff *pb.DiffSchemaResponse

	// checks holds the checks for the next batch. The lines field holds their log lines, and bytes is their
	// total encoded size.
	checks []*pb.DiffChecksRequest_Check
	lines  []decisionlog.Line
	bytes  int

	report replayReport
}

// run replays all queries in the named file and records the differences in r.report.
func (r *schemaReplay) run(ctx context.Context, stdio *cli.IO, file string) error {
	name := cli.InputName(file)

	// otherTenant names one of the skipped tenants, as an example for the error message.
	otherTenant := ""
	for line, err := range stdio.Queries(ctx, file) {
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
			// Skip queries that are pinned to an older OpenFGA model. The new schema does not affect them.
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

	// A file without usable queries is an error, because exit status 0 would mean that nothing changes.
	switch {
	case r.report.Checks+r.report.ContextOmitted+r.report.Lists > 0:
		return nil
	case otherTenant != "":
		return fmt.Errorf("%s has no queries for tenant %s; select another one with --tenant, such as %q", name, r.tenant, otherTenant)
	}
	return fmt.Errorf("%s has no queries to compare; expected a decision log, or lines such as doc:readme view user:ann", name)
}

// addList counts a recorded list. It reports a difference only if the list uses a name that the new
// schema removes. The results of lists are not compared.
func (r *schemaReplay) addList(line *decisionlog.Line) {
	r.report.Lists++
	if line.Error == "" && (r.isRemoved(line.Object.Type, line.Permission) || r.isRemoved(line.Subject.Type, line.Subject.Relation)) {
		r.report.add(line, outcomeListed, cli.OutcomeFailed, "")
	}
}

// isRemoved reports whether the new schema removes either the given type or its named relation or permission.
func (r *schemaReplay) isRemoved(typ, name string) bool {
	return slices.ContainsFunc(r.diff.GetChanges(), func(c *pb.SchemaChange) bool {
		return c.GetKind() == pb.SchemaChange_KIND_REMOVED && c.GetType() == typ && (c.GetName() == "" || c.GetName() == name)
	})
}

// addCheck adds a recorded check to the batch, and sends the batch if it is full.
func (r *schemaReplay) addCheck(ctx context.Context, line decisionlog.Line) error {
	c := &pb.DiffChecksRequest_Check{Item: &pb.BatchCheckItem{
		Object:      tuplepb.Object(line.Object),
		Permission:  line.Permission,
		Subject:     tuplepb.Subject(line.Subject),
		ContextJson: line.Context,
	}}
	c.ContextualTuples = tuplepb.Tuples(line.Contextual)
	if line.IsContextOmitted {
		r.report.ContextOmitted++
	} else {
		r.report.Checks++
	}
	r.report.IsSampled = r.report.IsSampled || line.Share < 1
	r.checks = append(r.checks, c)
	r.lines = append(r.lines, line)
	r.bytes += proto.Size(c)
	if len(r.checks) < maxReplayChecks && r.bytes < maxReplayBytes {
		return nil
	}
	return r.flush(ctx)
}

// flush sends the pending checks to the server for comparison. The server may process only part of a batch,
// so flush repeats until all checks are done.
func (r *schemaReplay) flush(ctx context.Context) error {
	for len(r.checks) > 0 {
		reply, err := pb.NewSchemaServiceClient(r.servers.Retrying()).DiffChecks(ctx,
			&pb.DiffChecksRequest{Tenant: r.tenant, Schema: r.source, Checks: r.checks, Consistency: cli.Exactly(r.diff.GetConsistencyToken())})
		if err != nil {
			return err
		}
		n := int(reply.GetComparedCount())
		isOutOfRange := func(d *pb.DiffChecksResponse_Difference) bool { return int(d.GetIndex()) >= n }
		if n == 0 || n > len(r.checks) || slices.ContainsFunc(reply.GetDifferences(), isOutOfRange) {
			return errors.New("the server's response does not fit the request")
		}
		for _, d := range reply.GetDifferences() {
			r.report.add(&r.lines[d.GetIndex()], cli.OutcomeName(d.GetBefore()), cli.OutcomeName(d.GetAfter()), d.GetErrorReason())
		}
		r.checks = r.checks[n:]
		r.lines = r.lines[n:]
	}
	r.bytes = 0
	return nil
}

// outcomeListed is the outcome of a list query that succeeded.
const outcomeListed = "listed"

// replayQueries evaluates the queries in the named file under both the current and the new schema, and
// reports the differences. The new schema is given as source text. All queries run at the same revision as
// the diff.
func replayQueries(ctx context.Context, env *cli.Env, s *cli.Servers, name, source string, diff *pb.DiffSchemaResponse) (*replayReport, error) {
	r := &schemaReplay{servers: s, tenant: cmp.Or(env.Tenant, authz.DefaultTenant), source: source, diff: diff}
	if err := r.run(ctx, env.IO, name); err != nil {
		return nil, err
	}
	r.report.sort()
	return &r.report, nil
}
