package authz

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Error is the type of all errors that a Service returns.
type Error struct {
	// Reason identifies the error for programs, and determines its status code.
	Reason apierr.Reason
	// Detail distinguishes errors that have the same Reason. It may be zero.
	Detail apierr.Detail
	// Limit is the value of the limit that was exceeded, or 0. Detail says which limit that is. The SpiceDB
	// API does not send either field to clients; it sends only Metadata.
	Limit int64
	// Field is the path of the request field that the error is about, if any.
	Field string
	// Value is the invalid value, as the caller has sent it.
	Value string
	// Message describes the problem in one line.
	Message string
	// Fix tells the caller what to do about the error. It may be empty.
	Fix string
	// Metadata holds additional details for programs.
	Metadata map[string]string
	// RetryDelay is how long the caller should wait before retrying. Zero selects the default for the status
	// code, and a negative value means that retrying will not help.
	RetryDelay time.Duration
	// Tenant is the request's tenant, if it is known and the request was rejected for a missing scope. It is
	// used for the audit trail, and is never shown to clients.
	Tenant string
	// CorrelationID identifies the failed request. Package guard sets it before an API adapter translates the
	// error.
	CorrelationID string
	// Err is the cause of the error. It is never shown to clients.
	Err error
}

// A ContextualError is the cause of an Error about an invalid contextual tuple. It identifies that tuple.
type ContextualError = graph.ContextualError

// Code returns the status code for e.Reason. Each API adapter translates the code to its own protocol.
func (e *Error) Code() apierr.Code { return e.Reason.Code() }

// ClientMetadata returns the metadata to send to the client: a copy of e.Metadata with entries added for
// e.Detail and e.Limit.
func (e *Error) ClientMetadata() map[string]string {
	metadata := map[string]string{}
	maps.Copy(metadata, e.Metadata)
	if e.Detail.Key != "" {
		metadata[e.Detail.Key] = e.Detail.Value
	}
	if e.Limit != 0 {
		metadata["limit"] = fmt.Sprint(e.Limit)
	}
	return metadata
}

// hasDetail reports whether err is an *Error with the given reason and detail.
func hasDetail(err error, reason apierr.Reason, detail apierr.Detail) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Reason == reason && e.Detail == detail
}

// Error returns the message followed by the fix.
func (e *Error) Error() string {
	if e.Fix == "" {
		return e.Message
	}
	return e.Message + ": " + e.Fix
}

// Unwrap returns the cause of e.
func (e *Error) Unwrap() error { return e.Err }

// underField returns a copy of e with path prepended to its field.
func (e *Error) underField(path string) *Error {
	renamed := *e
	if renamed.Field == "" {
		renamed.Field = path
	} else {
		renamed.Field = path + "." + renamed.Field
	}
	return &renamed
}

// internal wraps an unexpected server-side error. Clients see only "internal error", not err.
func internal(err error) *Error {
	return &Error{Reason: apierr.Internal, Message: "internal error", Err: err}
}

// fieldError converts a validation error about one field to an *Error.
func fieldError(e *tuple.FieldError) *Error {
	return &Error{
		Reason:  apierr.InvalidField,
		Field:   e.Field,
		Value:   e.Value,
		Message: fmt.Sprintf("%s %q is not valid", e.Field, truncate(e.Value)),
		Fix:     e.Hint,
		Err:     e,
	}
}

// maxQuotedBytes limits the length of a value that an error message quotes.
const maxQuotedBytes = 80

// truncate shortens s for an error message.
func truncate(s string) string {
	if len(s) > maxQuotedBytes {
		return strings.ToValidUTF8(s[:maxQuotedBytes], "") + "..."
	}
	return s
}

// queryErrorFor is like queryError, but if the caller has ScopeRead, the error also names the stored tuples
// that caused it.
func queryErrorFor(ctx context.Context, err error) *Error {
	e := queryError(err)
	if !PrivilegesOf(ctx).May(ScopeRead) {
		return e
	}
	if cycle, ok := errors.AsType[*graph.NegativeCycleError](err); ok && e.Reason == apierr.NegativeCycle {
		e.Message = cycle.Error()
	}
	if caveat, ok := errors.AsType[*graph.CaveatError](err); ok && e.Metadata != nil {
		e.Metadata["tuple"] = caveat.Tuple
		if e.Reason == apierr.CaveatError {
			e.Message = caveat.Error()
		}
	}
	return e
}

// queryError converts an error from evaluating a query to an *Error. The result never quotes any part of a
// stored tuple.
func queryError(err error) *Error {
	var (
		field      *tuple.FieldError
		unknown    *schema.UnknownNameError
		contextual *graph.ContextualError
		limit      *graph.LimitError
		cycle      *graph.NegativeCycleError
		caveat     *graph.CaveatError
	)

	switch {
	case errors.As(err, &contextual):
		e := tupleError(contextual.Err).underField(fmt.Sprintf("contextual_tuples[%d]", contextual.Index))
		e.Err = contextual
		return e
	case errors.As(err, &unknown):
		return unknownError(unknown)
	case errors.As(err, &caveat):
		return caveatError(caveat)
	case errors.As(err, &field):
		return fieldError(field)
	case errors.As(err, &limit):
		return limitError(limit)
	case errors.As(err, &cycle):
		return &Error{
			Reason:  apierr.NegativeCycle,
			Message: "a cycle passes through an exclusion or .all(); only callers with the read scope may see its objects",
			Fix:     "a permission must not depend on its own negation; remove the cycle from the tuples",
			Err:     err,
		}
	}
	return contextError(err)
}

// unknownError converts an error about a type or relation that the schema lacks.
func unknownError(e *schema.UnknownNameError) *Error {
	reason := apierr.RelationNotFound
	if strings.HasSuffix(e.Field, "type") {
		reason = apierr.TypeNotFound
	}
	fix := e.Hint
	if fix == "" {
		fix = "use a name from the schema, or add it there"
	}
	return &Error{
		Reason:  reason,
		Field:   e.Field,
		Value:   e.Value,
		Message: e.Problem(),
		Fix:     fix,
		Err:     e,
	}
}

// caveatError converts the error of a caveat, which either got an invalid context value or failed.
func caveatError(e *graph.CaveatError) *Error {
	var field *tuple.FieldError
	if errors.As(e.Err, &field) {
		return &Error{
			Reason:   apierr.InvalidContext,
			Field:    "context",
			Value:    field.Value,
			Message:  fmt.Sprintf("caveat %s cannot use %s %q", e.Caveat, field.Field, truncate(field.Value)),
			Fix:      field.Hint,
			Metadata: map[string]string{"caveat": e.Caveat},
			Err:      e,
		}
	}

	out := &Error{
		Reason:   apierr.CaveatError,
		Message:  fmt.Sprintf("caveat %s: %v", e.Caveat, e.Err),
		Fix:      "the caveat expression fails with these values; correct the expression or the context",
		Metadata: map[string]string{"caveat": e.Caveat},
		Err:      e,
	}
	switch {
	case errors.As(e.Err, new(*graph.StoredContextError)):
		out.Fix = "the caveat has changed since the tuple was written; write the tuple again with a context that fits"
	case e.HasContext:
		// Hide the message, because CEL errors quote values, which may come from the tuple's stored context.
		out.Message = fmt.Sprintf("caveat %s fails for a reason that only callers with the read scope may see", e.Caveat)
	}
	return out
}

// graphLimits maps each of package graph's evaluation limits to the error reason and limit name that clients
// see.
var graphLimits = map[graph.LimitKind]struct {
	reason apierr.Reason
	name   apierr.Detail
}{
	graph.LimitDepth:      {apierr.QueryLimitExceeded, apierr.LimitDepth},
	graph.LimitNesting:    {apierr.QueryLimitExceeded, apierr.LimitNestedOperators},
	graph.LimitReads:      {apierr.QueryLimitExceeded, apierr.LimitReads},
	graph.LimitNodes:      {apierr.QueryLimitExceeded, apierr.LimitName("expand_nodes")},
	graph.LimitTime:       {apierr.QueryLimitExceeded, apierr.LimitName("caveat_time")},
	graph.LimitContextual: {apierr.RequestTooLarge, apierr.LimitItemCount},
}

// limitError converts the error of a query that exceeded an evaluation limit to an *Error.
func limitError(e *graph.LimitError) *Error {
	limit := graphLimits[e.Limit]
	out := &Error{
		Reason:   limit.reason,
		Detail:   limit.name,
		Message:  e.Error(),
		Fix:      "the check follows too many tuples; look for a long chain or a relation with very many tuples behind this object",
		Err:      e,
		Metadata: map[string]string{"limit": fmt.Sprint(e.Max)},
	}

	switch e.Limit {
	case graph.LimitDepth:
		out.Fix = "look for a long chain of tuples behind this object, or start all nodes with a higher --max-depth"
	case graph.LimitNodes:
		out.Fix = "use a smaller depth or a higher node limit"
	case graph.LimitContextual:
		out.Field = "contextual_tuples"
		out.Fix = fmt.Sprintf("send at most %d", e.Max)
	}
	return out
}

// tupleError converts an error about a tuple that cannot be stored or used.
func tupleError(err error) *Error {
	var (
		field    *tuple.FieldError
		rejected *schema.NotAllowedError
	)

	switch {
	case errors.As(err, &rejected):
		fix := rejected.Hint
		if fix == "" {
			fix = "change the tuple or the schema"
		}
		e := &Error{
			Reason:  apierr.SchemaViolation,
			Field:   rejected.Field,
			Value:   rejected.Value,
			Message: rejected.Problem(),
			Fix:     fix,
			Err:     err,
		}
		if rejected.Kind == schema.NotSingle {
			e.Reason = apierr.ConstraintViolation
			e.Detail = apierr.Case("single_relation")
		} else if rejected.Kind == schema.NotAcyclic {
			e.Reason = apierr.ConstraintViolation
			e.Detail = apierr.Case("acyclic_relation")
		}
		return e
	case errors.As(err, &field):
		return fieldError(field)
	}
	return internal(err)
}

// contextError converts a context error or a scheduler error to an *Error. If err already is or wraps an
// *Error, as it does during a server shutdown, that *Error is returned. Unrecognized errors become internal
// errors.
func contextError(err error) *Error {
	var (
		known    *Error
		overload *work.BudgetError
	)

	switch {
	case errors.As(err, &known):
		return known
	case errors.As(err, &overload):
		return overloaded(overload)
	case errors.Is(err, work.ErrExpensive):
		return errExpensive
	case errors.Is(err, context.DeadlineExceeded):
		return &Error{
			Reason:  apierr.DeadlineExceeded,
			Message: "the deadline was exceeded before the request finished",
			Fix:     "use a longer deadline",
			Err:     err,
		}
	case errors.Is(err, context.Canceled):
		return &Error{Reason: apierr.Canceled, Message: "the client canceled the request", Err: err}
	}
	return internal(err)
}

// nodeError converts an error from the commit log, the store or the clock to an *Error.
func nodeError(err error) *Error {
	is := func(target error) bool { return errors.Is(err, target) }
	switch {
	case is(commitlog.ErrUnknownOutcome):
		return &Error{
			Reason:  apierr.UnknownOutcome,
			Message: "the outcome of the write is unknown",
			Fix:     "retry it with the same request ID",
			Err:     err,
		}
	case is(clock.ErrWrong):
		return &Error{Reason: apierr.NodeNotReady, Message: clock.ErrWrong.Error(), Fix: "try another node", Err: err}
	case is(store.ErrDropped):
		return notReady()
	case is(commitlog.ErrDiskHangs):
		return &Error{Reason: apierr.NodeNotReady, Message: "this node cannot follow the leader because its disk hangs", Fix: "try another node", Err: err}
	case is(commitlog.ErrNotLeader):
		return &Error{
			Reason:  apierr.NoLeader,
			Message: "the cluster has no leader at the moment",
			Fix:     "try again later",
			Err:     err,
		}
	case is(commitlog.ErrNoDatabase):
		return &Error{Reason: apierr.DatabaseUnavailable, Message: "the database is not available at the moment", Fix: "try again later", Err: err}
	case is(commitlog.ErrNoCluster):
		return &Error{
			Reason:  apierr.NoLeader,
			Message: "this edge cannot reach its cluster, so it cannot catch up to the requested revision",
			Fix:     "try again later, or use the consistency mode any",
			Err:     err,
		}
	case is(commitlog.ErrNotReplicated):
		return NotServedByEdge("an edge answers only queries about the tuples that it copies")
	case is(commitlog.ErrCorrupt):
		return &Error{
			Reason:  apierr.TenantCorrupt,
			Message: "the stored data of this tenant cannot be read",
			Fix:     "ask the operator to check the node's log",
			Err:     err,
		}
	case is(commitlog.ErrInsufficientMemory):
		return &Error{
			Reason:     apierr.Overloaded,
			Message:    "this node does not have enough memory to load the tenant right now, because other requests are using it",
			Fix:        "try again later",
			RetryDelay: time.Second,
			Err:        err,
		}
	case is(commitlog.ErrEvicted):
		return &Error{Reason: apierr.NodeNotReady, Message: "this node has evicted the tenant to free memory for others", Fix: "try again", Err: err}
	case is(commitlog.ErrLevel):
		return &Error{
			Reason:  apierr.FeatureLevelTooLow,
			Message: "not every member of the cluster supports this yet",
			Fix:     "upgrade all members",
			Err:     err,
		}
	case is(commitlog.ErrOverloaded):
		return writesOverloaded(err)
	case is(commitlog.ErrTooLarge):
		return &Error{
			Reason:  apierr.RequestTooLarge,
			Detail:  apierr.LimitName("write_size"),
			Limit:   store.MaxCommandBytes,
			Field:   "updates",
			Message: fmt.Sprintf("the write is larger than %d bytes", store.MaxCommandBytes),
			Fix:     "send fewer or smaller tuples at a time",
			Err:     err,
		}
	case is(commitlog.ErrDiskFull):
		return &Error{
			Reason:  apierr.DiskFull,
			Message: "the write was rejected because a node's disk is almost full",
			Fix:     "free up space on the data directory's disk",
			Err:     err,
		}
	case is(commitlog.ErrStoreFull):
		return storeFullError(err)
	case is(commitlog.ErrFuture):
		return &Error{
			Reason:  apierr.ConsistencyTokenInFuture,
			Message: "the token is ahead of the cluster",
			Fix:     "use a token from this cluster",
			Err:     err,
		}
	case is(commitlog.ErrClosed), is(commitlog.ErrFailed):
		return &Error{Reason: apierr.NodeShuttingDown, Message: "this node is shutting down", Fix: "try another node", Err: err}
	}
	return contextError(err)
}

// storeFullError translates an error that matches commitlog.ErrStoreFull.
func storeFullError(err error) *Error {
	e := &Error{Reason: apierr.CapacityExceeded, Message: "the cluster's memory is almost full", Fix: "delete data, or raise --memory-limit", Err: err}
	if full, ok := errors.AsType[*commitlog.StoreFullError](err); ok {
		e.Reason = full.Reason()
		e.Message = full.Message
		e.Fix = full.Fix
	}
	if e.Reason == apierr.TenantQuotaExceeded {
		e.Field = "tenant"
		e.Fix += `, or ask the operator to raise the quota with "pemba tenant quota"`
	}
	return e
}

// viewError converts an error from store.Store.View to an *Error.
func (tn *Tenant) viewError(err error) *Error {
	switch {
	case errors.As(err, new(*store.TenantError)):
		return tn.log.unknownTenant(tn.name)
	case errors.Is(err, store.ErrDropped):
		return notReady()
	case errors.Is(err, store.ErrHorizon) && tn.log.isReplicaOrEdge():
		e := NotServedByEdge("the token's revision is older than the history of this edge")
		e.Err = err
		return e
	case errors.Is(err, store.ErrHorizon):
		return &Error{
			Reason:  apierr.ConsistencyTokenExpired,
			Message: "the token's revision is no longer readable",
			Fix:     "read with a newer token or another consistency mode",
			Err:     err,
		}
	}
	return internal(err)
}

// unknownTenant returns the error for a tenant that does not exist. For a tenant that is being restored, the
// error shows the final name instead of the temporary one.
func unknownTenant(name string) *Error {
	name = tenantname.Name(name).Final()
	return &Error{
		Reason:  apierr.TenantNotFound,
		Field:   "tenant",
		Value:   name,
		Message: fmt.Sprintf("there is no tenant %q", truncate(name)),
		Fix:     "use an existing tenant; \"pemba whoami\" shows which ones the caller may use",
	}
}

// writesOverloaded converts commitlog.ErrOverloaded to an *Error. If this node rejected the write, the result
// includes the budget's usage figures. If a remote leader rejected it, they are not available.
func writesOverloaded(err error) *Error {
	if rejection, ok := errors.AsType[*work.BudgetError](err); ok {
		e := BudgetError(apierr.Overloaded, rejection)
		e.Err = err
		return e
	}
	return &Error{
		Reason:   apierr.Overloaded,
		Message:  "this tenant or organization has used its share of the leader's budget " + commitlog.QueueBudgetName,
		Fix:      "send fewer writes at a time and try again",
		Metadata: map[string]string{"budget": commitlog.QueueBudgetName},
		Err:      err,
	}
}
