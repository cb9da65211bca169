package native

import (
	"context"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A tupleServer implements pemba.v1.TupleService.
type tupleServer struct {
	pembav1.UnimplementedTupleServiceServer
	base
}

// Write applies a list of tuple updates atomically, provided that all preconditions hold.
func (s *tupleServer) Write(ctx context.Context, r *pembav1.WriteRequest) (*pembav1.WriteResponse, error) {
	request, err := writeRequestOf(ctx, r)
	if err != nil {
		return nil, err
	}
	for i := range request.Updates {
		if u := &request.Updates[i]; isEpochExpiry(u.Tuple.ExpireTime) && u.Op != authz.Delete && !r.GetAllowEpochExpiry() {
			return nil, epochExpiryError(elementPath("updates", i)+".tuple", u.Tuple)
		}
	}
	request.SyncFence, err = fenceOf(r.GetSyncFence())
	if err != nil {
		return nil, err
	}
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	result, err := tenant.Write(ctx, guard.CallerOf(ctx), request)
	if err != nil {
		return nil, withPreconditionField(err, r.GetPreconditions())
	}
	return &pembav1.WriteResponse{ConsistencyToken: result.Token, Counts: protoCounts(result.Counts)}, nil
}

func protoCounts(counts authz.WriteCounts) *pembav1.WriteCounts {
	return &pembav1.WriteCounts{
		Created:   uint64(counts.Created),
		Changed:   uint64(counts.Changed),
		Deleted:   uint64(counts.Deleted),
		Unchanged: uint64(counts.Unchanged),
	}
}

// OrderUpdates assigns each update to a step, so that a client can split a large change into several
// writes and apply them in a safe order. It writes nothing.
func (s *tupleServer) OrderUpdates(ctx context.Context, r *pembav1.OrderUpdatesRequest) (*pembav1.OrderUpdatesResponse, error) {
	write, err := writeRequestOf(ctx, &pembav1.WriteRequest{Updates: r.GetUpdates()})
	if err != nil {
		return nil, err
	}
	request := authz.OrderRequest{Updates: write.Updates, Schema: r.GetSchema(), AllowOlderModels: r.GetAllowOlderModels()}
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	order, err := tenant.OrderUpdates(ctx, request)
	if err != nil {
		return nil, err
	}
	reply := &pembav1.OrderUpdatesResponse{UnsafeRelations: order.Unsafe, SchemaChanges: order.SchemaChanges, TenantEmpty: order.IsTenantEmpty}
	for _, u := range order.Updates {
		ordered := &pembav1.OrderedUpdate{Step: uint32(u.Step), Replaces: u.Replaces, RelationMayReplace: u.RelationMayReplace, Single: u.IsSingle}
		reply.Updates = append(reply.Updates, ordered)
	}
	return reply, nil
}

func writeRequestOf(ctx context.Context, r *pembav1.WriteRequest) (authz.WriteRequest, error) {
	request := authz.WriteRequest{RequestID: r.GetRequestId(), Metadata: r.GetMetadataJson(), AllowOlderModels: r.GetAllowOlderModels()}
	switch updates, preconditions := len(r.GetUpdates()), len(r.GetPreconditions()); {
	case updates == 0:
		return request, missing("updates", "send at least one update")
	case updates > authz.MaxUpdates:
		return request, tooMany("updates", updates, authz.MaxUpdates)
	case preconditions > maxPreconditions:
		return request, tooMany("preconditions", preconditions, maxPreconditions)
	}
	request.Updates = make([]authz.Update, len(r.GetUpdates()))
	for i, p := range r.GetUpdates() {
		update, err := updateOf(ctx, elementPath("updates", i), p)
		if err != nil {
			return request, err
		}
		request.Updates[i] = update
	}
	for i, p := range r.GetPreconditions() {
		precondition, err := preconditionOf(ctx, elementPath("preconditions", i), p)
		if err != nil {
			return request, err
		}
		request.Preconditions = append(request.Preconditions, precondition)
	}
	return request, nil
}

func updateOf(ctx context.Context, field string, p *pembav1.Update) (authz.Update, error) {
	var update authz.Update
	switch p.GetOperation() {
	case pembav1.Update_OPERATION_CREATE:
		update.Op = authz.Create
	case pembav1.Update_OPERATION_TOUCH:
		update.Op = authz.Touch
	case pembav1.Update_OPERATION_DELETE:
		update.Op = authz.Delete
	case pembav1.Update_OPERATION_REPLACE:
		update.Op = authz.Replace
	default:
		return update, invalid(field+".operation", p.GetOperation().String(), "OPERATION_CREATE, OPERATION_TOUCH, OPERATION_DELETE or OPERATION_REPLACE")
	}
	if p.GetTuple() == nil {
		return update, missing(field+".tuple", "an update needs a tuple")
	}
	var err error
	update.Tuple, err = tupleOf(ctx, field+".tuple", p.GetTuple())
	return update, err
}

func preconditionOf(ctx context.Context, field string, p *pembav1.Precondition) (authz.Precondition, error) {
	var err error
	precondition := authz.Precondition{}
	switch c := p.GetCondition().(type) {
	case *pembav1.Precondition_TuplesExist:
		precondition.Kind = authz.TuplesExist
		precondition.Filter, err = filterOf(field+".tuples_exist", c.TuplesExist)
	case *pembav1.Precondition_TuplesAbsent:
		precondition.Kind = authz.TuplesAbsent
		precondition.Filter, err = filterOf(field+".tuples_absent", c.TuplesAbsent)
	case *pembav1.Precondition_RelationUnchanged_:
		return relationUnchangedOf(field+".relation_unchanged", c.RelationUnchanged)
	case *pembav1.Precondition_SchemaUnchangedSince:
		precondition.Kind = authz.SchemaUnchanged
		precondition.Since, err = tokenOf(field+".schema_unchanged_since", c.SchemaUnchangedSince)
	case *pembav1.Precondition_UpdatesUnchangedSince:
		precondition.Kind = authz.UpdatesUnchanged
		precondition.Since, err = tokenOf(field+".updates_unchanged_since", c.UpdatesUnchangedSince)
	case *pembav1.Precondition_Allowed_:
		return allowedOf(ctx, field+".allowed", c.Allowed)
	default:
		err = missing(field, "set one of its conditions")
	}
	return precondition, err
}

// allowedOf converts a precondition that requires a check to pass. It validates the check like an ordinary
// Check request.
func allowedOf(ctx context.Context, field string, p *pembav1.Precondition_Allowed) (authz.Precondition, error) {
	check, err := checkRequestOf(ctx, &pembav1.CheckRequest{
		Object:           p.GetObject(),
		Permission:       p.GetPermission(),
		Subject:          p.GetSubject(),
		ContextJson:      p.GetContextJson(),
		ContextualTuples: p.GetContextualTuples(),
	})
	if err != nil {
		return authz.Precondition{}, withFieldPrefix(field, err)
	}
	return authz.Precondition{Kind: authz.CheckAllowed, Check: &authz.WriteCheck{Query: check.Query, Contextual: check.Contextual}}, nil
}

func relationUnchangedOf(field string, p *pembav1.Precondition_RelationUnchanged) (authz.Precondition, error) {
	precondition := authz.Precondition{
		Kind:     authz.RelationUnchanged,
		Object:   objectOf(p.GetObject()),
		Relation: p.GetRelation(),
	}
	if err := validateObjectRelation(field, precondition.Object, precondition.Relation); err != nil {
		return precondition, err
	}
	var err error
	precondition.Since, err = tokenOf(field+".since", p.GetSince())
	return precondition, err
}
