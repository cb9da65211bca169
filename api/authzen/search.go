package authzen

import (
	"cmp"
	"context"

	pb "github.com/openfga/api/proto/authzen/v1"

	"github.com/pemba-authz/pemba/authz"
)

// SubjectSearch returns a page of the subjects that may perform an action on a resource. A result with
// the ID "*" stands for all subjects that no tuple mentions.
func (s *server) SubjectSearch(ctx context.Context, r *pb.SubjectSearchRequest) (*pb.SubjectSearchResponse, error) {
	q, e := queryOf(r.GetSubject(), r.GetAction(), r.GetResource(), r.GetContext(), subjectID)
	if e != nil {
		return nil, e
	}
	tenant, err := tenantOf(ctx, r.GetStoreId())
	if err != nil {
		return nil, err
	}
	list, err := s.Service.ListSubjects(ctx, tenant, authz.ListSubjectsRequest{
		Model:       authz.ModelSelector{ID: modelOf(ctx)},
		Consistency: s.consistency(),
		Cursor:      r.GetPage().GetToken(),
		Object:      q.Object,
		Permission:  q.Permission,
		Type:        q.Subject.Type,
		Context:     q.Context,
		Include:     authz.IncludeAll,
	})
	if err != nil {
		return nil, err
	}
	out := &pb.SubjectSearchResponse{}
	out.Page, err = readPage(ctx, list, r.GetPage(), func(id string) {
		out.Results = append(out.Results, &pb.Subject{Type: q.Subject.Type, Id: id})
	})
	return out, err
}

// ResourceSearch returns a page of the resources on which a subject may perform an action.
func (s *server) ResourceSearch(ctx context.Context, r *pb.ResourceSearchRequest) (*pb.ResourceSearchResponse, error) {
	q, e := queryOf(r.GetSubject(), r.GetAction(), r.GetResource(), r.GetContext(), resourceID)
	if e != nil {
		return nil, e
	}
	tenant, err := tenantOf(ctx, r.GetStoreId())
	if err != nil {
		return nil, err
	}
	list, err := s.Service.ListObjects(ctx, tenant, authz.ListObjectsRequest{
		Model:       authz.ModelSelector{ID: modelOf(ctx)},
		Consistency: s.consistency(),
		Cursor:      r.GetPage().GetToken(),
		Type:        q.Object.Type,
		Permission:  q.Permission,
		Subject:     q.Subject,
		Context:     q.Context,
		Include:     authz.IncludeAll,
	})
	if err != nil {
		return nil, err
	}
	out := &pb.ResourceSearchResponse{}
	out.Page, err = readPage(ctx, list, r.GetPage(), func(id string) {
		out.Results = append(out.Results, &pb.Resource{Type: q.Object.Type, Id: id})
	})
	return out, err
}

// limitOf returns the page size of a search. The default is the maximum, so that clients that ignore
// pagination get as many results as possible.
func limitOf(page *pb.PageRequest) uint32 { return min(cmp.Or(page.GetLimit(), maxItems), maxItems) }

// readPage calls add for each allowed result of list until the page is full. It sets the next page token only
// if more results follow. If a result cannot be evaluated, the whole search fails.
func readPage(ctx context.Context, list *authz.List, request *pb.PageRequest, add func(id string)) (*pb.PageResponse, error) {
	page := &pb.PageResponse{}
	limit := limitOf(request)

	var nextCursor string
	var failure error
	err := list.Each(ctx, func(r authz.Listed) bool {
		switch {
		case isDenial(r.Err), r.Err == nil && r.Decision != authz.Allowed:
			// The result is not allowed, so it is left out.
			return true
		case page.Count == limit:
			// The page is full, and this result shows that another page follows.
			page.NextToken = nextCursor
			return false
		case r.Err != nil:
			failure = r.Err
			return false
		}

		add(r.ID)
		page.Count++
		if page.Count == limit {
			nextCursor = list.CursorAfter()
		}
		return true
	})

	if isDenial(err) {
		return page, nil
	}
	return page, cmp.Or(failure, err)
}

// ActionSearch returns a page of the actions that a subject may perform on a resource, sorted by name.
// The page token is the name of the last action on the previous page.
func (s *server) ActionSearch(ctx context.Context, r *pb.ActionSearchRequest) (*pb.ActionSearchResponse, error) {
	q, e := queryOf(r.GetSubject(), nil, r.GetResource(), r.GetContext(), actionName)
	if e != nil {
		return nil, e
	}
	request := authz.CheckRequest{
		Model:       authz.ModelSelector{ID: modelOf(ctx)},
		Query:       q,
		Consistency: s.consistency(),
	}

	tenant, err := tenantOf(ctx, r.GetStoreId())
	if err != nil {
		return nil, err
	}
	actions, err := s.Service.ListActions(ctx, tenant, request, r.GetPage().GetToken())
	if err != nil {
		return nil, err
	}

	out := &pb.ActionSearchResponse{Page: &pb.PageResponse{}}
	for _, result := range actions {
		switch {
		case result.Err != nil && !isDenial(result.Err):
			return nil, result.Err
		case result.Err != nil || result.Decision != authz.Allowed:
			// The action is not allowed, so it is left out.
		case out.Page.Count == limitOf(r.GetPage()):
			out.Page.NextToken = out.Results[out.Page.Count-1].GetName()
			return out, nil
		default:
			out.Results = append(out.Results, &pb.Action{Name: result.Name})
			out.Page.Count++
		}
	}
	return out, nil
}
