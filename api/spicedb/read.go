package spicedb

import (
	"cmp"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

func (s *permissionServer) ReadRelationships(r *v1.ReadRelationshipsRequest, stream grpc.ServerStreamingServer[v1.ReadRelationshipsResponse]) (err error) {
	ctx := stream.Context()
	tenantName := s.begin(ctx)
	request := authz.ReadRequest{Limit: int(r.GetOptionalLimit())}
	request.Filter, err = filterOf("relationship_filter", r.GetRelationshipFilter())
	if err != nil {
		return err
	}
	request.Consistency, request.Cursor, err = startOf(r.GetConsistency(), r.GetOptionalCursor())
	if err != nil {
		return err
	}

	tenant, err := s.open(ctx, tenantName)
	if err != nil {
		return err
	}
	reading, err := tenant.Read(ctx, request)
	if err != nil {
		return err
	}

	var sendErr error
	batch := guard.NewBatch(stream)
	reply := &v1.ReadRelationshipsResponse{ReadAt: &v1.ZedToken{Token: reading.Token}, AfterResultCursor: &v1.Cursor{}}
	err = reading.Each(ctx, func(t tuple.Tuple) bool {
		reply.Relationship = protoTuple(t)
		reply.AfterResultCursor.Token = reading.CursorAfter()
		sendErr = batch.Send(reply)
		return sendErr == nil
	})
	return cmp.Or(sendErr, err, batch.Flush())
}

// An exportMessage is the request of ExportBulkRelationships or of its experimental version.
type exportMessage interface {
	GetConsistency() *v1.Consistency
	GetOptionalLimit() uint32
	GetOptionalCursor() *v1.Cursor
	GetOptionalRelationshipFilter() *v1.RelationshipFilter
}

func (s *permissionServer) ExportBulkRelationships(
	r *v1.ExportBulkRelationshipsRequest, stream grpc.ServerStreamingServer[v1.ExportBulkRelationshipsResponse],
) error {
	return s.export(r, stream, func(page []*v1.Relationship, after *v1.Cursor) any {
		return &v1.ExportBulkRelationshipsResponse{Relationships: page, AfterResultCursor: after}
	})
}

// defaultPage is the number of tuples in a message of an export, unless the request has a limit.
const defaultPage = 1000

// export streams all tuples that r selects, using the given function to build each response message. The
// limit in r is the number of tuples per message, not the total.
func (s *permissionServer) export(r exportMessage, stream grpc.ServerStream, response func([]*v1.Relationship, *v1.Cursor) any) error {
	reading, err := s.openExport(r, stream)
	if domainError(err, apierr.SchemaNotFound) != nil && r.GetOptionalRelationshipFilter() == nil {
		// A tenant without a schema has no tuples to export.
		return nil
	} else if err != nil {
		return err
	}

	var (
		page    []*v1.Relationship
		bytes   int
		sendErr error
	)
	send := func() {
		sendErr = stream.SendMsg(response(page, &v1.Cursor{Token: reading.CursorAfter()}))
		page, bytes = page[:0], 0
	}

	limit := cmp.Or(int(r.GetOptionalLimit()), defaultPage)
	err = reading.Each(stream.Context(), func(t tuple.Tuple) bool {
		page = append(page, protoTuple(t))
		bytes += t.Size()
		if len(page) == limit || bytes >= batchBytes {
			send()
		}
		return sendErr == nil
	})
	if err == nil && len(page) > 0 {
		send()
	}
	return cmp.Or(sendErr, err)
}

// openExport converts r and starts to read the tuples that it selects.
func (s *permissionServer) openExport(r exportMessage, stream grpc.ServerStream) (reading *authz.Reading, err error) {
	ctx := stream.Context()
	method, _ := grpc.Method(ctx)
	// gRPC's method name starts with a slash, which is stripped below.
	tenantName := s.begin(ctx)
	request := authz.ReadRequest{Method: method[1:]}
	if f := r.GetOptionalRelationshipFilter(); f != nil {
		request.Filter, err = filterOf("optional_relationship_filter", f)
		if err != nil {
			return nil, err
		}
	}
	request.Consistency, request.Cursor, err = startOf(r.GetConsistency(), r.GetOptionalCursor())
	if err != nil {
		return nil, err
	}
	tenant, err := s.open(ctx, tenantName)
	if err != nil {
		return nil, err
	}
	return tenant.Export(ctx, guard.CallerOf(ctx), request)
}
