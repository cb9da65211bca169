package client

import (
	"cmp"
	"context"
	"math"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// A CandidatesRequest asks how a database can find the objects that a subject may access.
type CandidatesRequest struct {
	Tenant      string
	Type        string
	Permission  string
	Subject     tuple.Subject
	Through     []string // relations of the type that the application has as columns
	Context     map[string]any
	Contextual  []tuple.Tuple
	Consistency Consistency
	Limit       int // above this number, there are too many; default 10,000, at most 100,000
}

// Candidates are a filter for a database. Every object for which a check is not denied is in
// IDs, or has one of the Subjects in that relation. Other objects may match, too, so each row
// must still be checked. Search does that.
type Candidates struct {
	IDs      []string
	Subjects map[string][]tuple.Subject // by relation
	TooMany  bool                       // there are more than the limit; IDs and Subjects are empty
	Token    string                     // consistency token of the view
}

// SubjectIDs returns the IDs of the subjects of a relation, for a column that refers to one
// type. The slice is never nil, which some database drivers would send as NULL.
func (c *Candidates) SubjectIDs(relation string) []string {
	ids := make([]string, len(c.Subjects[relation]))
	for i, s := range c.Subjects[relation] {
		ids[i] = s.ID
	}
	return ids
}

// ListCandidates returns the candidates for a question. An error is an *Error.
func (c *Client) ListCandidates(ctx context.Context, r CandidatesRequest) (found Candidates, err error) {
	contextJSON, err := contextText("context_json", r.Context)
	if err != nil {
		return found, err
	}
	request := &pb.ListObjectsRequest{
		Tenant: c.tenant(r.Tenant), Type: r.Type, Permission: r.Permission, Subject: subjectMessage(r.Subject), Through: r.Through,
		ContextJson: contextJSON, ContextualTuples: tupleMessages(r.Contextual), Limit: uint32(cmp.Or(min(max(r.Limit, 0), math.MaxInt32), 10_000)),
	}
	stream := &failover.Stream[pb.ListObjectsResponse]{IdleTimeout: c.config.Timeout}
	stream.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[pb.ListObjectsResponse], error) {
		found = Candidates{IDs: []string{}, Subjects: map[string][]tuple.Subject{}} // another server starts again
		return pb.NewPermissionServiceClient(conn).ListObjects(ctx, request)
	}
	stream.Handle = func(m *pb.ListObjectsResponse) error {
		// Without Through, the answer is a list of objects. Its last cursor says that there are more.
		found.Token, found.TooMany = m.GetToken(), m.GetTooManyCandidates() || m.GetCursor() != ""
		for _, o := range m.GetObjects() {
			found.IDs = append(found.IDs, o.GetId())
		}
		for _, c := range m.GetCandidates() {
			if s, relation := c.GetSubject(), c.GetRelation(); relation == "" {
				found.IDs = append(found.IDs, s.GetId())
			} else {
				found.Subjects[relation] = append(found.Subjects[relation], tuple.Subject{Type: s.GetType(), ID: s.GetId(), Relation: s.GetRelation()})
			}
		}
		return nil
	}
	err = c.withWriteToken(r.Tenant, r.Consistency, func(at Consistency) error {
		request.Consistency = at.message()
		return runStream(ctx, c, stream, false)
	})
	switch {
	case err != nil:
		return Candidates{}, err
	case found.TooMany:
		return Candidates{TooMany: true, Token: found.Token}, nil
	}
	return found, nil
}
