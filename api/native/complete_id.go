package native

import (
	"cmp"
	"context"
	"strconv"

	"github.com/pemba-authz/pemba/authz"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// These are the default and the maximum number of objects that CompleteId returns.
const (
	defaultCompletions = 20
	maxCompletions     = 100
)

// A consoleServer implements pemba.internalapi.v1.ConsoleService.
type consoleServer struct {
	internalpb.UnimplementedConsoleServiceServer
	base
}

// CompleteId returns stored objects of a type whose IDs match a query, for search boxes.
func (s *consoleServer) CompleteId(ctx context.Context, r *internalpb.CompleteIdRequest) (*internalpb.CompleteIdResponse, error) {
	limit := cmp.Or(int(r.GetMaxResults()), defaultCompletions)
	if limit > maxCompletions {
		return nil, invalid("max_results", strconv.Itoa(limit), "ask for at most 100 objects")
	}
	if n := len(r.GetQuery()); n > tuple.MaxIDLen {
		return nil, tooLong("query", n, tuple.MaxIDLen)
	}
	consistency, err := consistencyOf(r.GetConsistency())
	if err != nil {
		return nil, err
	}

	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	c, err := tenant.CompleteID(ctx, authz.CompleteRequest{
		Type:        r.GetType(),
		Query:       r.GetQuery(),
		Limit:       limit,
		Consistency: consistency,
	})
	if err != nil {
		return nil, withConsistencyField(err, consistency)
	}

	reply := &internalpb.CompleteIdResponse{Complete: !c.HasMore && !c.IsTruncated, ScanComplete: !c.IsTruncated, ConsistencyToken: c.Token}
	for _, o := range c.Objects {
		reply.Objects = append(reply.Objects, &pembav1.Object{Type: o.Type, Id: o.ID})
	}
	return reply, nil
}
