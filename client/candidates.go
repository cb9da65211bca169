package client

import (
	"cmp"
	"context"
	"math"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// A CandidatesRequest asks for a filter with which a database can find the objects of a Type on which
// a Subject may have a Permission. Tenant, Context, Contextual, ContextualOnly and Consistency have the same
// meaning as in a [CheckRequest].
type CandidatesRequest struct {
	Tenant     string
	Type       string
	Permission string
	Subject    tuple.Subject
	// Through lists the relations of Type that the application also stores as columns, such as
	// "folder". Candidates are expressed through these relations where possible.
	Through        []string
	Context        map[string]any
	Contextual     []tuple.Tuple
	ContextualOnly string
	Consistency    Consistency
	// Limit is the number of candidates above which the result is TooMany. The default is 10,000, and
	// the maximum is 100,000.
	Limit int
}

// Candidates describe a filter for a database query. Every object that the subject may access either
// has its ID in IDs, or has one of the Subjects in the corresponding relation. Other objects may match
// too, so each row must still be checked. [Search] does that.
type Candidates struct {
	IDs []string
	// Subjects maps each relation of CandidatesRequest.Through to the subjects to look for in it.
	Subjects map[string][]tuple.Subject
	// TooMany is true if the candidates exceed the limit. IDs and Subjects are then empty.
	TooMany bool
	// Token is the consistency token of the revision that was read.
	Token string
}

// SubjectIDs returns the IDs of c.Subjects[relation], for comparing with a column that refers to a single
// type. It never returns nil, because some database drivers would send a nil slice as NULL.
func (c *Candidates) SubjectIDs(relation string) []string {
	ids := make([]string, len(c.Subjects[relation]))
	for i, s := range c.Subjects[relation] {
		ids[i] = s.ID
	}
	return ids
}

// defaultMaxCandidates is the default of CandidatesRequest.Limit.
const defaultMaxCandidates = 10_000

// ListCandidates returns a filter that matches at least the objects on which r.Subject has r.Permission.
// Most programs should use [Search], which also checks the matching rows. An error is an *Error.
func (c *Client) ListCandidates(ctx context.Context, r CandidatesRequest) (found Candidates, err error) {
	contextJSON, err := contextText("context_json", r.Context)
	if err != nil {
		return found, err
	}
	// Clamp the limit to the range of its field.
	limit := cmp.Or(min(max(r.Limit, 0), math.MaxInt32), defaultMaxCandidates)
	request := &pb.ListObjectsRequest{
		Tenant: c.tenant(r.Tenant), Type: r.Type, Permission: r.Permission, Subject: tuplepb.Subject(r.Subject), Through: r.Through,
		ContextJson: contextJSON, ContextualTuples: tuplepb.Tuples(r.Contextual), ContextualOnly: r.ContextualOnly, Limit: uint32(limit),
	}
	stream := &failover.Stream[pb.ListObjectsResponse]{IdleTimeout: c.config.Timeout, StartsOver: true}
	stream.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[pb.ListObjectsResponse], error) {
		// This stream cannot be resumed, so each attempt starts from the beginning.
		found = Candidates{IDs: []string{}, Subjects: map[string][]tuple.Subject{}}
		return pb.NewPermissionServiceClient(conn).ListObjects(ctx, request)
	}
	stream.Handle = func(m *pb.ListObjectsResponse) error {
		found.Token = m.GetToken()
		// Without Through, the server sends a plain list of objects. A cursor in its last message means
		// that the limit has cut the list short.
		found.TooMany = m.GetTooManyCandidates() || m.GetCursor() != ""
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
	err = c.withWriteToken(r.Tenant, r.Consistency, func(consistency Consistency) (string, error) {
		request.Consistency = consistency.message()
		err := runStream(ctx, c, r.Tenant, stream, c.questionPolicy(consistency))
		return found.Token, err
	})
	switch {
	case err != nil:
		return Candidates{}, err
	case found.TooMany:
		return Candidates{TooMany: true, Token: found.Token}, nil
	}
	return found, nil
}
