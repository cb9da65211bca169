package native

import (
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
)

// listCandidates answers a ListObjects request that sets the field through. Instead of the objects,
// it streams the candidates that authz.Tenant.ListCandidates finds, in at least one message.
func (s *permissionServer) listCandidates(
	r *pembav1.ListObjectsRequest, request authz.ListObjectsRequest, stream grpc.ServerStreamingServer[pembav1.ListObjectsResponse],
) error {
	if r.GetCountOnly() {
		return &authz.Error{Reason: apierr.InvalidField, Field: "count_only",
			Message: "the number of candidates is not the number of objects", Fix: "omit count_only, or through"}
	}
	found, err := s.service.ListCandidates(stream.Context(), r.GetTenant(), request, r.GetThrough())
	if err != nil {
		return withConsistencyField(err, request.Consistency)
	}
	now := timestamppb.New(time.Unix(0, found.Time))
	for sent := 0; ; {
		part := found.All[sent:min(sent+maxListPart, len(found.All))]
		sent += len(part)
		response := &pembav1.ListObjectsResponse{TooManyCandidates: found.TooMany, Count: int64(sent), Token: found.Token, DecisionTime: now}
		for _, c := range part {
			response.Candidates = append(response.Candidates, &pembav1.Candidate{Relation: c.Relation, Subject: tuplepb.Subject(c.Subject)})
		}
		if err := stream.Send(response); err != nil || sent == len(found.All) {
			return err
		}
	}
}
