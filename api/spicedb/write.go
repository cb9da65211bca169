package spicedb

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// maxPreconditions limits the preconditions of one write.
const maxPreconditions = 1000

func (s *permissionServer) WriteRelationships(ctx context.Context, r *v1.WriteRelationshipsRequest) (_ *v1.WriteRelationshipsResponse, err error) {
	tenantName := s.begin(ctx)
	request := authz.WriteRequest{Metadata: jsonOf(r.GetOptionalTransactionMetadata())}
	request.Updates, err = updatesOf(ctx, r.GetUpdates())
	if err != nil {
		return nil, err
	}
	request.Preconditions, err = preconditionsOf(r.GetOptionalPreconditions())
	if err != nil {
		return nil, err
	}
	tenant, err := s.open(ctx, tenantName)
	if err != nil {
		return nil, err
	}
	result, err := tenant.Write(ctx, guard.CallerOf(ctx), request)
	if err != nil {
		return nil, withPrecondition(err, request.Preconditions)
	}
	return &v1.WriteRelationshipsResponse{WrittenAt: &v1.ZedToken{Token: result.Token}}, nil
}

func updatesOf(ctx context.Context, messages []*v1.RelationshipUpdate) (updates []authz.Update, err error) {
	if len(messages) > authz.MaxUpdates {
		return nil, tooMany(tooManyUpdates, "update", len(messages), authz.MaxUpdates)
	}
	updates = make([]authz.Update, len(messages))
	for i, u := range messages {
		switch u.GetOperation() {
		case v1.RelationshipUpdate_OPERATION_DELETE:
			updates[i] = authz.Update{Op: authz.Delete, Tuple: keyOf(u.GetRelationship())}
			continue
		case v1.RelationshipUpdate_OPERATION_CREATE:
			updates[i].Op = authz.Create
		case v1.RelationshipUpdate_OPERATION_TOUCH:
			updates[i].Op = authz.Touch
		default:
			return nil, invalid(elementPath("updates", i), "the operation is missing or unknown", "use CREATE, TOUCH or DELETE")
		}
		if err := yieldBefore(ctx, u.GetRelationship()); err != nil {
			return nil, err
		}
		updates[i].Tuple, err = tupleOf("updates", i, u.GetRelationship())
		if err != nil {
			return nil, err
		}
	}
	return updates, nil
}

// yieldBefore gives other requests a chance to run before r is converted. It does so only if r has a caveat
// context, which can be slow to convert.
func yieldBefore(ctx context.Context, r *v1.Relationship) error {
	if r.GetOptionalCaveat().GetContext() == nil {
		return nil
	}
	return authz.Yield(ctx)
}

var preconditionKinds = map[v1.Precondition_Operation]authz.PreconditionKind{
	v1.Precondition_OPERATION_MUST_MATCH:     authz.TuplesExist,
	v1.Precondition_OPERATION_MUST_NOT_MATCH: authz.TuplesAbsent,
}

func preconditionsOf(messages []*v1.Precondition) (preconditions []authz.Precondition, err error) {
	if len(messages) > maxPreconditions {
		return nil, tooMany(tooManyPreconditions, "precondition", len(messages), maxPreconditions)
	}
	for i, p := range messages {
		field := elementPath("preconditions", i)
		kind, ok := preconditionKinds[p.GetOperation()]
		switch {
		case p.GetFilter() == nil:
			return nil, withMapping(invalid(field, "the precondition has no filter", "set it, or omit the precondition"), emptyPrecondition)
		case !ok:
			return nil, invalid(field, "the operation is missing or unknown", "use MUST_MATCH or MUST_NOT_MATCH")
		}
		filter, err := filterOf(field, p.GetFilter())
		if err != nil {
			return nil, err
		}
		preconditions = append(preconditions, authz.Precondition{Kind: kind, Filter: filter})
	}
	return preconditions, nil
}

// withPrecondition adds details about the failed precondition to an error's metadata. It returns other kinds
// of errors unchanged.
func withPrecondition(err error, preconditions []authz.Precondition) error {
	e := domainError(err, apierr.PreconditionFailed)
	if e == nil {
		return err
	}
	i, ok := indexIn(e.Field, "preconditions")
	if !ok || i >= len(preconditions) {
		return err
	}
	out := withFilter(e, "precondition_", preconditions[i].Filter)
	for operation, kind := range preconditionKinds {
		if kind == preconditions[i].Kind {
			out.Metadata["precondition_operation"] = operation.String()
		}
	}
	return out
}

// withFilter returns a copy of e with the filter's non-empty fields added to its metadata. The new keys start
// with the given prefix.
func withFilter(e *authz.Error, prefix string, f tuple.Filter) *authz.Error {
	out := *e
	out.Metadata = map[string]string{}
	maps.Copy(out.Metadata, e.Metadata)
	for name, value := range map[string]string{
		"resource_type":      f.Type,
		"resource_id":        f.ID,
		"resource_id_prefix": f.IDPrefix,
		"relation":           f.Relation,
		"subject_type":       f.SubjectType,
		"subject_id":         f.SubjectID,
		"subject_relation":   f.SubjectRelation,
	} {
		if value != "" && value != tuple.NonUserset {
			out.Metadata[prefix+name] = value
		}
	}
	return &out
}

func (s *permissionServer) DeleteRelationships(ctx context.Context, r *v1.DeleteRelationshipsRequest) (_ *v1.DeleteRelationshipsResponse, err error) {
	tenantName := s.begin(ctx)
	request := authz.DeleteMatchingRequest{
		AllowBroadFilter: true,
		CountsUnexpired:  true,
		Metadata:         jsonOf(r.GetOptionalTransactionMetadata()),
		Limit:            uint64(r.GetOptionalLimit()),
		Strict:           !r.GetOptionalAllowPartialDeletions(),
	}
	if r.GetOptionalCursor().GetToken() != "" {
		return nil, unimplemented("the cursor of DeleteRelationships", "retry the request without it until the deletion is complete")
	}
	request.Filter, err = filterOf("relationship_filter", r.GetRelationshipFilter())
	if err != nil {
		return nil, err
	}
	request.Preconditions, err = preconditionsOf(r.GetOptionalPreconditions())
	if err != nil {
		return nil, err
	}

	var last authz.Deletion
	tenant, err := s.open(ctx, tenantName)
	if err != nil {
		return nil, err
	}
	err = tenant.DeleteMatching(ctx, guard.CallerOf(ctx), request, func(d authz.Deletion) error {
		last = d
		return nil
	})
	if e := domainError(err, apierr.DeletionTooLarge); e != nil && e.Detail == apierr.LimitMatchingTuples {
		e = withFilter(e, "filter_", request.Filter)
		e.Fix = "raise optional_limit, or set optional_allow_partial_deletions"
		return nil, e
	} else if err != nil {
		return nil, withPrecondition(err, request.Preconditions)
	}

	reply := &v1.DeleteRelationshipsResponse{
		DeletedAt:                 &v1.ZedToken{Token: last.Token},
		RelationshipsDeletedCount: last.Deleted,
		DeletionProgress:          v1.DeleteRelationshipsResponse_DELETION_PROGRESS_PARTIAL,
	}
	if last.Complete {
		reply.DeletionProgress = v1.DeleteRelationshipsResponse_DELETION_PROGRESS_COMPLETE
	}
	return reply, nil
}

func (s *permissionServer) ImportBulkRelationships(
	stream grpc.ClientStreamingServer[v1.ImportBulkRelationshipsRequest, v1.ImportBulkRelationshipsResponse],
) error {
	created, err := s.createAll(stream.Context(), func() ([]*v1.Relationship, error) {
		r, err := stream.Recv()
		return r.GetRelationships(), err
	})
	if err != nil {
		return err
	}
	return stream.SendAndClose(&v1.ImportBulkRelationshipsResponse{NumLoaded: created})
}

// importedTuples returns an iterator over the tuples in an import stream. It fetches batches with the given
// function until io.EOF, and stops after yielding an error.
func importedTuples(ctx context.Context, receive func() ([]*v1.Relationship, error)) func(yield func(tuple.Tuple, error) bool) {
	return func(yield func(tuple.Tuple, error) bool) {
		for i := 0; ; {
			batch, err := receive()
			if err != nil {
				if !errors.Is(err, io.EOF) {
					yield(tuple.Tuple{}, err)
				}
				return
			}
			for _, r := range batch {
				if err := yieldBefore(ctx, r); err != nil {
					yield(tuple.Tuple{}, err)
					return
				}
				if t, err := tupleOf("relationships", i, r); !yield(t, err) || err != nil {
					return
				}
				i++
			}
		}
	}
}

// createAll creates all relationships in an import stream, fetching batches with the given function until
// io.EOF. A large import takes several writes and is not atomic. Even after an error, createAll returns the
// number of relationships that were stored.
func (s *permissionServer) createAll(ctx context.Context, receive func() ([]*v1.Relationship, error)) (created uint64, err error) {
	tenant, err := s.open(ctx, s.begin(ctx))
	if err != nil {
		return 0, err
	}
	created, err = tenant.CreateAll(ctx, guard.CallerOf(ctx), importedTuples(ctx, receive))
	cause, ok := errors.AsType[*authz.Error](err)
	if !ok {
		return created, err
	}
	e := *cause
	// The error has an index into the last write. Convert it to an index into the whole import.
	if i, ok := indexIn(e.Field, "updates"); ok {
		e.Field = elementPath("relationships", int(created)+i)
	}
	return created, &e
}

// indexIn parses a field path of the form "list[N]..." and returns N. It reports false if path does not start
// with the given list name and an index.
func indexIn(path, list string) (i int, ok bool) {
	_, err := fmt.Sscanf(path, list+"[%d]", &i)
	return i, err == nil
}
