package spicedb

import (
	"cmp"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// lookupPermissionship converts the decision for a lookup result. It returns HAS_PERMISSION unless the
// decision is conditional.
//
// This is correct even for a denied subject. Such a subject appears only in a wildcard's list of exclusions,
// where HAS_PERMISSION means "is definitely excluded".
func lookupPermissionship(d authz.Decision) v1.LookupPermissionship {
	if d == authz.Conditional {
		return v1.LookupPermissionship_LOOKUP_PERMISSIONSHIP_CONDITIONAL_PERMISSION
	}
	return v1.LookupPermissionship_LOOKUP_PERMISSIONSHIP_HAS_PERMISSION
}

// eachListed calls the given function for each result in the list. It stops with an error if the function
// fails or a result cannot be evaluated.
func eachListed(stream grpc.ServerStream, list *authz.List, use func(authz.Listed) error) error {
	var failed error
	err := list.Each(stream.Context(), func(listed authz.Listed) bool {
		failed = listed.Err
		if failed == nil {
			failed = use(listed)
		}
		return failed == nil
	})
	return cmp.Or(failed, err)
}

func (s *permissionServer) LookupResources(r *v1.LookupResourcesRequest, stream grpc.ServerStreamingServer[v1.LookupResourcesResponse]) (err error) {
	tenantName := s.begin(stream.Context())
	request := authz.ListObjectsRequest{
		Type:       r.GetResourceObjectType(),
		Permission: r.GetPermission(),
		Subject:    subjectOf(r.GetSubject()),
		Limit:      int(r.GetOptionalLimit()),
		Include:    authz.IncludeAll,
	}
	request.Context, err = s.contextOf(r.GetContext())
	if err != nil {
		return err
	}
	request.Consistency, request.Cursor, err = startOf(r.GetConsistency(), r.GetOptionalCursor())
	if err != nil {
		return err
	}

	list, err := s.service.ListObjects(stream.Context(), tenantName, request)
	if err != nil {
		return err
	}

	reply := &v1.LookupResourcesResponse{LookedUpAt: &v1.ZedToken{Token: list.Token}, AfterResultCursor: &v1.Cursor{}}
	batch := guard.NewBatch(stream)
	err = eachListed(stream, list, func(listed authz.Listed) error {
		reply.ResourceObjectId = listed.ID
		reply.AfterResultCursor.Token = list.CursorAfter()
		reply.Permissionship = lookupPermissionship(listed.Decision)
		reply.PartialCaveatInfo = partialInfo(listed.Decision, listed.Missing)
		return batch.Send(reply)
	})
	return cmp.Or(err, batch.Flush())
}

// LookupSubjects streams the subjects that have a permission on a resource. It sends the wildcard last,
// because that message must list all the subjects that are excluded from it.
func (s *permissionServer) LookupSubjects(r *v1.LookupSubjectsRequest, stream grpc.ServerStreamingServer[v1.LookupSubjectsResponse]) error {
	list, err := s.listSubjects(stream, r)
	if err != nil {
		return err
	}

	batch := guard.NewBatch(stream)
	send := func(listed authz.Listed, excluded []*v1.ResolvedSubject) error {
		return batch.Send(subjectResponse(list.Token, resolvedSubject(listed), excluded))
	}

	var (
		wildcard      authz.Listed // stays Denied unless the list contains the wildcard
		excluded      []*v1.ResolvedSubject
		excludedBytes int
	)
	withWildcard := r.GetWildcardOption() != v1.LookupSubjectsRequest_WILDCARD_OPTION_EXCLUDE_WILDCARDS
	err = eachListed(stream, list, func(r authz.Listed) error {
		if r.ID == tuple.Wildcard {
			wildcard = r
			return nil
		}

		if withWildcard && r.IsException {
			subject := resolvedSubject(r)
			excluded = append(excluded, subject)
			// Each ID appears in the response a second time, in a deprecated field.
			const framingBytes = 6
			excludedBytes += proto.Size(subject) + len(r.ID) + framingBytes
			if excludedBytes > maxMessageBytes {
				return responseTooLarge("the subjects that are excluded from the wildcard", `use "pemba list subjects", which has no such limit`)
			}
			// A subject that appears only in exclusions is not sent as a separate result.
			if r.IsNegated {
				return nil
			}
		}

		if r.Decision == authz.Denied {
			return nil
		}
		return send(r, nil)
	})

	if err == nil && withWildcard && wildcard.Decision != authz.Denied {
		err = send(wildcard, excluded)
	}
	return cmp.Or(err, batch.Flush())
}

func (s *permissionServer) listSubjects(stream grpc.ServerStream, r *v1.LookupSubjectsRequest) (list *authz.List, err error) {
	tenantName := s.begin(stream.Context())
	request := authz.ListSubjectsRequest{
		Object:     objectOf(r.GetResource()),
		Permission: r.GetPermission(),
		Type:       r.GetSubjectObjectType(),
		Relation:   r.GetOptionalSubjectRelation(),
		Include:    authz.IncludeAll,
	}
	if r.GetOptionalConcreteLimit() != 0 {
		return nil, unimplemented("the limit of LookupSubjects", "omit it, and cancel the call when you have enough")
	}
	request.Context, err = s.contextOf(r.GetContext())
	if err != nil {
		return nil, err
	}
	request.Consistency, err = consistencyOf(r.GetConsistency())
	if err != nil {
		return nil, err
	}
	return s.service.ListSubjects(stream.Context(), tenantName, request)
}

func resolvedSubject(listed authz.Listed) *v1.ResolvedSubject {
	return &v1.ResolvedSubject{
		SubjectObjectId:   listed.ID,
		Permissionship:    lookupPermissionship(listed.Decision),
		PartialCaveatInfo: partialInfo(listed.Decision, listed.Missing),
	}
}

// subjectResponse returns the response for one subject. It also sets the deprecated fields, because
// older clients read them.
func subjectResponse(token string, s *v1.ResolvedSubject, excluded []*v1.ResolvedSubject) *v1.LookupSubjectsResponse {
	var ids []string
	for _, e := range excluded {
		ids = append(ids, e.GetSubjectObjectId())
	}

	//nolint:staticcheck // The last four fields are deprecated, but older clients read them.
	return &v1.LookupSubjectsResponse{
		LookedUpAt:         &v1.ZedToken{Token: token},
		Subject:            s,
		ExcludedSubjects:   excluded,
		SubjectObjectId:    s.GetSubjectObjectId(),
		Permissionship:     s.GetPermissionship(),
		PartialCaveatInfo:  s.GetPartialCaveatInfo(),
		ExcludedSubjectIds: ids,
	}
}
