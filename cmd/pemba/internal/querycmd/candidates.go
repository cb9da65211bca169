package querycmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"text/tabwriter"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// defaultCandidates is the default of --limit with --through.
const defaultCandidates = 10_000

// A candidateJSON is a candidate in the output of --json. It has either Object, or Relation and Subject.
type candidateJSON struct {
	Object   string `json:"object,omitempty"`
	Relation string `json:"relation,omitempty"`
	Subject  string `json:"subject,omitempty"`
}

// listCandidates implements "pemba list objects --through". It prints the candidates only once it has
// all of them, because an incomplete filter would hide permitted objects.
func listCandidates(ctx context.Context, env *cli.Env, s *cli.Servers, request *pb.ListObjectsRequest) error {
	if request.Cursor != "" || request.CountOnly {
		return errors.New("--through excludes --cursor and --count: candidates have no pages, and their number is not the number of objects")
	}
	request.Limit = cmp.Or(request.Limit, defaultCandidates)
	var found []candidateJSON
	var last *pb.ListObjectsResponse
	stream := &client.Stream[pb.PermissionServiceClient, pb.ListObjectsRequest, pb.ListObjectsResponse]{
		Stub: pb.NewPermissionServiceClient, Method: pb.PermissionServiceClient.ListObjects,
		NextRequest: func() *pb.ListObjectsRequest {
			// Candidates have no cursor, so a new stream starts from the beginning.
			found = nil
			return request
		},
		Handle: func(r *pb.ListObjectsResponse) error {
			last = r
			for _, c := range r.GetCandidates() {
				name := tuple.Subject{Type: c.GetSubject().GetType(), ID: c.GetSubject().GetId(), Relation: c.GetSubject().GetRelation()}.String()
				if c.GetRelation() == "" {
					found = append(found, candidateJSON{Object: name})
				} else {
					found = append(found, candidateJSON{Relation: c.GetRelation(), Subject: name})
				}
			}
			return nil
		},
	}
	if err := cli.Receive(ctx, s, stream); err != nil {
		return err
	}
	if last.GetTooManyCandidates() {
		return fmt.Errorf("too many candidates: there are more than %d; "+
			"raise --limit, name more relations with --through, or check the rows without a filter", request.Limit)
	}
	if !env.JSON {
		table := tabwriter.NewWriter(env.Data(), 0, 0, 2, ' ', 0)
		for _, c := range found {
			fmt.Fprintf(table, "%s\t%s\n", cmp.Or(c.Relation, "id"), cmp.Or(c.Subject, c.Object))
		}
		return table.Flush()
	}
	out := bufio.NewWriter(env.Out)
	for _, c := range found {
		if err := cli.PrintJSON(out, c); err != nil {
			return err
		}
	}
	summary := listSummary{Token: last.GetToken(), Time: last.GetDecisionTime().AsTime().Format(time.RFC3339Nano)}
	summary.Results = int64(len(found))
	return errors.Join(cli.PrintJSON(out, summary), out.Flush())
}
