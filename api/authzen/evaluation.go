package authzen

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	pb "github.com/openfga/api/proto/authzen/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/api/openfga"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// Evaluation reports whether a subject may perform an action on a resource.
func (s *server) Evaluation(ctx context.Context, r *pb.EvaluationRequest) (*pb.EvaluationResponse, error) {
	q, e := queryOf(r.GetSubject(), r.GetAction(), r.GetResource(), r.GetContext(), nothing)
	if e != nil {
		return nil, e
	}
	tenant, err := tenantOf(ctx, r.GetStoreId())
	if err != nil {
		return nil, err
	}
	result, err := s.Service.Check(ctx, tenant, authz.CheckRequest{
		Model:       authz.ModelSelector{ID: modelOf(ctx)},
		Query:       q,
		Consistency: s.consistency(),
	})
	if err != nil && !isDenial(err) {
		return nil, err
	}
	return newResponse(result.Result, err), nil
}

// Evaluations runs several evaluations at the same revision. The request's top-level subject, action,
// resource and context are the defaults for each item.
//
// Every item is evaluated, even if the request asks to stop at the first deny or permit. That option only
// shortens the response.
func (s *server) Evaluations(ctx context.Context, r *pb.EvaluationsRequest) (*pb.EvaluationsResponse, error) {
	semantic := r.GetOptions().GetEvaluationsSemantic()
	if pb.EvaluationsSemantic_name[int32(semantic)] == "" {
		return nil, errSemantic
	}

	if len(r.GetEvaluations()) == 0 {
		single, err := s.Evaluation(ctx, &pb.EvaluationRequest{
			StoreId:  r.GetStoreId(),
			Subject:  r.GetSubject(),
			Action:   r.GetAction(),
			Resource: r.GetResource(),
			Context:  r.GetContext(),
		})
		return &pb.EvaluationsResponse{Evaluations: []*pb.EvaluationResponse{single}}, err
	}

	items, err := s.withDefaults(r)
	if err != nil {
		return nil, err
	}
	out, err := s.evaluate(ctx, r.GetStoreId(), items)
	if err != nil {
		return nil, err
	}

	if semantic != pb.EvaluationsSemantic_execute_all {
		stopDecision := semantic == pb.EvaluationsSemantic_permit_on_first_permit
		if i := slices.IndexFunc(out, func(e *pb.EvaluationResponse) bool { return e.GetDecision() == stopDecision }); i >= 0 {
			out = out[:i+1]
		}
	}
	return &pb.EvaluationsResponse{Evaluations: out}, nil
}

// withDefaults fills the missing parts of each item of r from the request's defaults.
func (s *server) withDefaults(r *pb.EvaluationsRequest) ([]*pb.EvaluationsItemRequest, error) {
	items := r.GetEvaluations()
	if len(items) > s.BatchLimit {
		return nil, openfga.TooMany("evaluations", len(items), s.BatchLimit)
	}
	for _, item := range items {
		item.Subject = cmp.Or(item.GetSubject(), r.GetSubject())
		item.Action = cmp.Or(item.GetAction(), r.GetAction())
		item.Resource = cmp.Or(item.GetResource(), r.GetResource())
		item.Context = cmp.Or(item.GetContext(), r.GetContext())
	}
	return items, nil
}

// contextSources holds the four parts of an evaluation that are merged into its caveat context.
type contextSources struct{ subject, action, resource, context *structpb.Struct }

func (c contextSources) size() int {
	return proto.Size(c.subject) + proto.Size(c.action) + proto.Size(c.resource) + proto.Size(c.context)
}

// A decodedContext is the result of decoding an item's caveat context: either its values or a validation
// error.
type decodedContext struct {
	values map[string]any
	err    *authz.Error
}

// batchContexts decodes and caches the caveat contexts of a batch. Items that inherit the same defaults share
// one decoded context.
type batchContexts struct {
	decoded map[contextSources]decodedContext
	// size is the total size of the sources in decoded, in bytes.
	size int
}

// of returns the caveat context of an item. A non-nil error fails the whole batch.
//
// An item that adds properties to the default context needs its own copy of that context. To bound the memory
// for these copies, the distinct contexts may total at most maxRequestBytes.
func (b *batchContexts) of(ctx context.Context, item *pb.EvaluationsItemRequest) (decodedContext, error) {
	sources := contextSources{item.GetSubject().GetProperties(), item.GetAction().GetProperties(), item.GetResource().GetProperties(), item.GetContext()}
	if found, ok := b.decoded[sources]; ok || sources == (contextSources{}) {
		return found, nil
	}
	if err := authz.Yield(ctx); err != nil {
		return decodedContext{}, err
	}
	b.size += sources.size()
	if b.size > maxRequestBytes {
		return decodedContext{}, &authz.Error{
			Reason:  apierr.RequestTooLarge,
			Detail:  apierr.LimitByteCount,
			Limit:   maxRequestBytes,
			Field:   "evaluations",
			Message: fmt.Sprintf("with their defaults, the evaluations have more than %d bytes of different contexts", maxRequestBytes),
			Fix:     "send fewer at a time",
		}
	}
	var q authz.Query
	err := addContexts(&q, sources)
	b.decoded[sources] = decodedContext{q.Context, err}
	return b.decoded[sources], nil
}

// evaluate checks the valid items as one batch and returns a response for every item, in order. An
// invalid item gets a denial that describes the error.
func (s *server) evaluate(ctx context.Context, store string, items []*pb.EvaluationsItemRequest) ([]*pb.EvaluationResponse, error) {
	out := make([]*pb.EvaluationResponse, len(items))
	var queries []authz.Query
	contexts := batchContexts{decoded: map[contextSources]decodedContext{}}
	for i, item := range items {
		decoded, err := contexts.of(ctx, item)
		if err != nil {
			return nil, err
		}
		q, invalid := namesOf(item.GetSubject(), item.GetAction(), item.GetResource(), nothing)
		invalid = cmp.Or(invalid, decoded.err)
		if invalid != nil {
			out[i] = newResponse(authz.Result{}, invalid)
		} else {
			q.Context = decoded.values
			queries = append(queries, q)
		}
	}

	tenant, err := tenantOf(ctx, store)
	if err != nil {
		return nil, err
	}
	batch, err := s.Service.BatchCheck(ctx, tenant, authz.BatchRequest{
		Model:       authz.ModelSelector{ID: modelOf(ctx)},
		Queries:     queries,
		Consistency: s.consistency(),
	})
	if err != nil {
		return nil, err
	}

	// The valid items have no response yet. Fill them in from the results, which are in the same order.
	results := batch.Results
	for i := range out {
		if out[i] == nil {
			out[i] = newResponse(results[0].Result, results[0].Err)
			results = results[1:]
		}
	}
	return out, nil
}

// newResponse converts the result of a check to a response. AuthZEN has only true and false, so an
// error or a conditional decision becomes false, with the reason in the response's context.
func newResponse(result authz.Result, err error) *pb.EvaluationResponse {
	switch {
	case isDenial(err):
		return &pb.EvaluationResponse{}
	case err != nil:
		e := guard.Shorten(guard.DomainError(err), openfga.MaxErrorText)
		return deniedWith("error", structpb.NewStructValue(&structpb.Struct{Fields: map[string]*structpb.Value{
			"status":  structpb.NewNumberValue(float64(openfga.HTTPStatus(e))),
			"message": structpb.NewStringValue(e.Error()),
		}}))
	case result.Decision == authz.Conditional:
		names := &structpb.ListValue{}
		for _, name := range result.Missing {
			names.Values = append(names.Values, structpb.NewStringValue(name))
		}
		return deniedWith("missing_context", structpb.NewListValue(names))
	}
	return &pb.EvaluationResponse{Decision: result.Decision == authz.Allowed}
}

// deniedWith returns a denial whose context has one field.
func deniedWith(name string, value *structpb.Value) *pb.EvaluationResponse {
	return &pb.EvaluationResponse{Context: &structpb.Struct{Fields: map[string]*structpb.Value{name: value}}}
}
