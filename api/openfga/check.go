package openfga

import (
	"context"
	"errors"
	"fmt"
	"strings"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// Check reports whether a user has a relation with an object.
func (s *server) Check(ctx context.Context, r *fga.CheckRequest) (*fga.CheckResponse, error) {
	q, contextual, e := checkOf(ctx, r)
	if e != nil {
		return nil, e
	}
	model, consistency, err := s.modelAndConsistencyOf(r)
	if err != nil {
		return nil, err
	}
	result, err := s.service.Check(ctx, r.GetStoreId(), authz.CheckRequest{
		Model:       model,
		Query:       q,
		Contextual:  contextual,
		Consistency: consistency,
	})
	allowed, err := isAllowed(result.Decision, result.Missing, err)
	if err != nil {
		return nil, checkError(err)
	}
	return &fga.CheckResponse{Allowed: allowed}, nil
}

// A checkMessage is a message that describes one check: a CheckRequest or a BatchCheckItem.
type checkMessage interface {
	GetTupleKey() *fga.CheckRequestTupleKey
	GetContextualTuples() *fga.ContextualTupleKeys
	GetContext() *structpb.Struct
}

func checkOf(ctx context.Context, m checkMessage) (q authz.Query, contextual []tuple.Tuple, err *authz.Error) {
	if m.GetTupleKey() == nil {
		return q, nil, Missing("tuple_key")
	}
	q, err = queryOf(m.GetTupleKey(), m.GetContext())
	if err != nil {
		return q, nil, err
	}
	contextual, err = contextualOf(ctx, m.GetContextualTuples().GetTupleKeys())
	return q, contextual, err
}

// isAllowed converts the result of a check to OpenFGA's boolean. The API cannot express a conditional
// decision, so that becomes an error that names the missing context parameters.
func isAllowed(d authz.Decision, missing []string, err error) (bool, error) {
	switch {
	case IsNegativeCycle(err):
		return false, nil
	case err != nil:
		return false, err
	case d == authz.Conditional:
		return false, &authz.Error{
			Reason:  apierr.MissingContext,
			Field:   "context",
			Message: fmt.Sprintf("a condition is missing context parameters '%v'", missing),
			Fix:     "add them to the context of the request",
		}
	}
	return d == authz.Allowed, nil
}

// checkError assigns OpenFGA's invalid_tuple code to an error about a contextual tuple. It returns other
// errors unchanged.
func checkError(err error) error {
	if e, ok := errors.AsType[*authz.Error](err); ok && strings.HasPrefix(e.Field, "contextual_tuples[") {
		return withCode(e, invalidTuple)
	}
	return err
}

// BatchCheck evaluates several checks at the same revision. An invalid check gets its own error and does not
// affect the others.
func (s *server) BatchCheck(ctx context.Context, r *fga.BatchCheckRequest) (*fga.BatchCheckResponse, error) {
	items := r.GetChecks()
	if len(items) == 0 {
		return nil, Missing("checks")
	}
	if len(items) > s.batchLimit {
		return nil, TooMany("checks", len(items), s.batchLimit)
	}

	// Convert the checks. An invalid one gets its error at once and is left out of the batch.
	var (
		byID       = make(map[string]*fga.BatchCheckSingleResult, len(items))
		results    = make([]fga.BatchCheckSingleResult, len(items))
		queries    = make([]authz.Query, 0, len(items))
		contextual = make([][]tuple.Tuple, 0, len(items))
	)
	for i, item := range items {
		id := item.GetCorrelationId()
		if !isCorrelationID(id) || byID[id] != nil {
			return nil, inItem(invalid("correlation_id", id, "use 1 to 36 letters, digits, '_' and '-', and another ID for each check"), "checks", i)
		}
		byID[id] = &results[i]

		if item.GetContext() != nil || item.GetContextualTuples() != nil {
			if err := authz.Yield(ctx); err != nil {
				return nil, err
			}
		}
		if q, tuples, err := checkOf(ctx, item); err != nil {
			results[i].CheckResult = newItemError(err)
		} else {
			queries = append(queries, q)
			contextual = append(contextual, tuples)
		}
	}

	model, consistency, err := s.modelAndConsistencyOf(r)
	if err != nil {
		return nil, err
	}
	batch, err := s.service.BatchCheck(ctx, r.GetStoreId(), authz.BatchRequest{
		Model:          model,
		Queries:        queries,
		ContextualEach: contextual,
		Consistency:    consistency,
	})
	if err != nil {
		return nil, err
	}

	// The valid checks have no result yet. Fill them in from the batch results, which are in the same order.
	remaining := batch.Results
	for i := range results {
		if results[i].CheckResult != nil {
			continue
		}
		if allowed, err := isAllowed(remaining[0].Decision, remaining[0].Missing, remaining[0].Err); err != nil {
			results[i].CheckResult = newItemError(checkError(err))
		} else {
			results[i].CheckResult = &fga.BatchCheckSingleResult_Allowed{Allowed: allowed}
		}
		remaining = remaining[1:]
	}
	return &fga.BatchCheckResponse{Result: byID}, nil
}

// isCorrelationID reports whether id has 1 to 36 ASCII letters, digits, underscores and hyphens.
func isCorrelationID(id string) bool {
	return id != "" && len(id) <= 36 && !strings.ContainsFunc(id, func(c rune) bool {
		return (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && c != '_' && c != '-'
	})
}

// newItemError converts the error of one check of a batch.
func newItemError(err error) *fga.BatchCheckSingleResult_Error {
	e := guard.DomainError(err)
	out := &fga.CheckError{Message: messageOf(e)}
	switch n := codeOf(e); {
	case n >= malformed && n < internalError:
		// OpenFGA's codes for invalid input lie in this range.
		out.Code = &fga.CheckError_InputError{InputError: fga.ErrorCode(n)}
	case n == timeout:
		out.Code = &fga.CheckError_InternalError{InternalError: fga.InternalErrorCode_deadline_exceeded}
	case n == exhausted:
		out.Code = &fga.CheckError_InternalError{InternalError: fga.InternalErrorCode_resource_exhausted}
	default:
		out.Code = &fga.CheckError_InternalError{InternalError: fga.InternalErrorCode_internal_error}
	}
	return &fga.BatchCheckSingleResult_Error{Error: out}
}
