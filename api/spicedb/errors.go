package spicedb

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"strconv"
	"strings"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// errorDomain is the domain in the ErrorInfo details of SpiceDB's errors. Their reasons are the names
// of the v1.ErrorReason values.
const errorDomain = "authzed.com"

// An errorMapping is the gRPC code and the error reason that SpiceDB's clients expect for an error. The
// reason 0 is ERROR_REASON_UNSPECIFIED.
type errorMapping struct {
	code   codes.Code
	reason v1.ErrorReason
}

// errorTable maps pemba's error reasons to SpiceDB's. A reason that is not listed keeps pemba's code.
//
// SpiceDB's clients retry after UNKNOWN, UNAVAILABLE, ABORTED, INTERNAL and RESOURCE_EXHAUSTED, even for
// writes. An error may therefore have one of these codes only if nothing was written.
var errorTable = tableOf(map[errorMapping][]apierr.Reason{
	{codes.InvalidArgument, 0}: {
		apierr.MissingField, apierr.InvalidField, apierr.RequestTooLarge, apierr.MessageTooLarge, apierr.InvalidRequest, apierr.FilterTooBroad,
		apierr.RowFilterTooLarge, apierr.InvalidConsistencyToken, apierr.ClusterMismatch, apierr.ClusterRestored, apierr.TenantMismatch,
	},
	{codes.InvalidArgument, v1.ErrorReason_ERROR_REASON_INVALID_SUBJECT_TYPE}:        {apierr.SchemaViolation},
	{codes.InvalidArgument, v1.ErrorReason_ERROR_REASON_CAVEAT_PARAMETER_TYPE_ERROR}: {apierr.InvalidContext},
	{codes.InvalidArgument, v1.ErrorReason_ERROR_REASON_CAVEAT_EVALUATION_ERROR}:     {apierr.CaveatError},
	{codes.InvalidArgument, v1.ErrorReason_ERROR_REASON_SCHEMA_TYPE_ERROR}: {
		apierr.SchemaOrphansTuples, apierr.SchemaBreaksConstraint,
	},
	{codes.InvalidArgument, v1.ErrorReason_ERROR_REASON_UPDATES_ON_SAME_RELATIONSHIP}:                    {apierr.DuplicateUpdate},
	{codes.InvalidArgument, v1.ErrorReason_ERROR_REASON_TOO_MANY_RELATIONSHIPS_FOR_TRANSACTIONAL_DELETE}: {apierr.DeletionTooLarge},
	{codes.FailedPrecondition, 0}: {
		apierr.TenantNotFound, apierr.TenantRestoring, apierr.FeatureLevelTooLow, apierr.ExpensiveQuerySkipped, apierr.NegativeCycle,
		apierr.QueryLimitExceeded, apierr.ResponseTooLarge, apierr.InvalidState, apierr.VersionConflict, apierr.RequestIDReused, apierr.LimitExceeded,
		apierr.ManagedRelation, apierr.PartiallyDeleted, apierr.ConstraintViolation, apierr.SyncStale, apierr.SchemaBreaksSync, apierr.NotServedByEdge,
	},
	{codes.FailedPrecondition, v1.ErrorReason_ERROR_REASON_UNKNOWN_DEFINITION}:                   {apierr.TypeNotFound, apierr.SchemaNotFound},
	{codes.FailedPrecondition, v1.ErrorReason_ERROR_REASON_UNKNOWN_RELATION_OR_PERMISSION}:       {apierr.RelationNotFound},
	{codes.FailedPrecondition, v1.ErrorReason_ERROR_REASON_SCHEMA_TYPE_ERROR}:                    {apierr.InvalidSchema},
	{codes.FailedPrecondition, v1.ErrorReason_ERROR_REASON_WRITE_OR_DELETE_PRECONDITION_FAILURE}: {apierr.PreconditionFailed},
	{codes.FailedPrecondition, v1.ErrorReason_ERROR_REASON_INVALID_CURSOR}:                       {apierr.InvalidCursor, apierr.CursorMismatch},
	{codes.AlreadyExists, v1.ErrorReason_ERROR_REASON_ATTEMPT_TO_RECREATE_RELATIONSHIP}:          {apierr.TupleAlreadyExists},
	{codes.OutOfRange, 0}: {apierr.ConsistencyTokenInFuture, apierr.ConsistencyTokenExpired},
	{codes.OutOfRange, v1.ErrorReason_ERROR_REASON_INVALID_CURSOR}:     {apierr.CursorExpired},
	{codes.Aborted, v1.ErrorReason_ERROR_REASON_SERIALIZATION_FAILURE}: {apierr.WriteConflict},
	{codes.Unauthenticated, 0}:                                         {apierr.MissingKey},
	{codes.PermissionDenied, 0}: {
		apierr.InvalidKey, apierr.KeyExpired, apierr.InvalidIDToken, apierr.MissingScope, apierr.CallerNotAllowed, apierr.TenantOutOfScope,
		apierr.TenantReserved, apierr.OriginNotAllowed,
	},
	{codes.ResourceExhausted, 0}: {
		apierr.Overloaded, apierr.ConnectionLimitExceeded, apierr.RateLimitExceeded, apierr.TenantQuotaExceeded, apierr.CapacityExceeded, apierr.SlowReader,
	},
	{codes.Unavailable, 0}: {
		apierr.NodeNotReady, apierr.NodeStale, apierr.NoLeader, apierr.DatabaseUnavailable, apierr.DiskFull, apierr.ConcurrentChange,
		apierr.NodeShuttingDown, apierr.PrivilegesChanged, apierr.IssuerUnavailable,
	},
	{codes.DeadlineExceeded, 0}: {
		apierr.UnknownOutcome, apierr.RequestIDExpired, apierr.RequestIDInFuture, apierr.DeadlineExceeded,
	},
	{codes.Canceled, 0}: {apierr.Canceled},
	{codes.Internal, 0}: {apierr.Internal},
	{codes.DataLoss, 0}: {apierr.TenantCorrupt},
})

// These mappings are for errors that SpiceDB distinguishes more finely than pemba does. The refine function
// selects some of them, and request handlers attach the others to their errors.
var (
	invalidFilter        = errorMapping{codes.InvalidArgument, v1.ErrorReason_ERROR_REASON_INVALID_FILTER}
	emptyPrecondition    = errorMapping{codes.InvalidArgument, v1.ErrorReason_ERROR_REASON_EMPTY_PRECONDITION}
	wildcardNotAllowed   = errorMapping{codes.InvalidArgument, v1.ErrorReason_ERROR_REASON_WILDCARD_NOT_ALLOWED}
	permissionUpdated    = errorMapping{codes.InvalidArgument, v1.ErrorReason_ERROR_REASON_CANNOT_UPDATE_PERMISSION}
	schemaSyntax         = errorMapping{codes.InvalidArgument, v1.ErrorReason_ERROR_REASON_SCHEMA_PARSE_ERROR}
	tooManyUpdates       = errorMapping{codes.InvalidArgument, v1.ErrorReason_ERROR_REASON_TOO_MANY_UPDATES_IN_REQUEST}
	tooManyPreconditions = errorMapping{codes.InvalidArgument, v1.ErrorReason_ERROR_REASON_TOO_MANY_PRECONDITIONS_IN_REQUEST}
	tooManyChecks        = errorMapping{codes.InvalidArgument, v1.ErrorReason_ERROR_REASON_TOO_MANY_CHECKS_IN_REQUEST}
	contextTooLong       = errorMapping{codes.InvalidArgument, v1.ErrorReason_ERROR_REASON_MAX_RELATIONSHIP_CONTEXT_SIZE}
	metadataTooLong      = errorMapping{codes.InvalidArgument, v1.ErrorReason_ERROR_REASON_TRANSACTION_METADATA_TOO_LARGE}
	unknownCaveat        = errorMapping{codes.FailedPrecondition, v1.ErrorReason_ERROR_REASON_UNKNOWN_CAVEAT}
	tooDeep              = errorMapping{codes.FailedPrecondition, v1.ErrorReason_ERROR_REASON_MAXIMUM_DEPTH_EXCEEDED}
	noSchemaToRead       = errorMapping{codes.NotFound, 0}
	tooManyFilters       = errorMapping{codes.InvalidArgument, 0}
)

// tableOf builds a lookup table keyed by pemba's error reason, by inverting the given map.
func tableOf(mappings map[errorMapping][]apierr.Reason) map[apierr.Reason]errorMapping {
	table := map[apierr.Reason]errorMapping{}
	for r, reasons := range mappings {
		for _, reason := range reasons {
			table[reason] = r
		}
	}
	return table
}

// mappingOf returns the SpiceDB code and reason for one of pemba's error reasons.
func mappingOf(reason apierr.Reason) errorMapping {
	if r, ok := errorTable[reason]; ok {
		return r
	}
	return errorMapping{code: guard.GRPCCode(reason.Code())}
}

// statusOf converts e to the gRPC status error that SpiceDB would return. pemba's own reason is kept in
// the metadata as pemba_reason.
func statusOf(e *authz.Error) error {
	out := authz.Error{Reason: e.Reason, Message: e.Message, Fix: e.Fix, RetryDelay: e.RetryDelay, Metadata: map[string]string{"pemba_reason": string(e.Reason)}}
	maps.Copy(out.Metadata, e.Metadata)
	r := refine(e, out.Metadata)
	// If the error is about an element of a list, such as "updates[3]", name it in the message.
	if item, _, isItem := strings.Cut(e.Field, "]"); isItem && e.Reason != apierr.PreconditionFailed {
		out.Message = item + "]: " + e.Message
	}
	if marker := markerOf(e, r, out.Metadata); marker != "" {
		out.Message = marker + ": " + out.Message
	}
	switch {
	case e.Reason == apierr.UnknownOutcome:
		out.Fix = "read the relationships to find out, or retry it with TOUCH"
	case r.code != guard.GRPCCode(e.Code()):
		// The code was changed, so pemba's retry delay no longer applies. A negative value omits the delay.
		out.RetryDelay = -1
	}
	return guard.NewForeignStatus(guard.Shorten(&out, maxErrorText), r.code, r.reason.String(), errorDomain).Err()
}

// maxErrorText limits the length of an error message, in bytes.
const maxErrorText = 1200

// refine returns the most specific SpiceDB code and reason for a failure. It also fills in the metadata entries that
// SpiceDB's clients expect for that reason.
func refine(failure *authz.Error, metadata map[string]string) errorMapping {
	switch {
	case failure.Field == "cursor" && failure.Code() == apierr.CodeInvalidArgument:
		return mappingOf(apierr.InvalidCursor)
	case failure.Field == "metadata" && failure.Reason == apierr.RequestTooLarge:
		metadata["maximum_allowed_metadata_byte_size"] = strconv.Itoa(authz.MaxMetadataBytes)
		return metadataTooLong
	}

	if chosen, ok := errors.AsType[errorMapping](failure.Err); ok {
		return chosen
	}
	if unknown, ok := errors.AsType[*schema.UnknownNameError](failure.Err); ok {
		return refineUnknown(failure.Reason, unknown.Value, unknown.Type, metadata)
	}
	if rejected, ok := errors.AsType[*schema.NotAllowedError](failure.Err); ok && failure.Reason == apierr.SchemaViolation {
		return refineNotAllowed(rejected, metadata)
	}

	switch failure.Reason {
	case apierr.InvalidField:
		if failure.Value == tuple.Wildcard {
			return wildcardNotAllowed
		} else if strings.Contains(failure.Field, "filter") {
			return invalidFilter
		}
	case apierr.InvalidSchema:
		first, ok := errors.AsType[*schema.Error](failure.Err)
		if ok && first.Line > 0 {
			// SpiceDB counts lines and columns from 0.
			line, column := strconv.Itoa(first.Line-1), strconv.Itoa(first.Column-1)
			maps.Copy(metadata, map[string]string{
				"start_line_number":     line,
				"end_line_number":       line,
				"start_column_position": column,
				"end_column_position":   column,
				"source_code":           first.Word,
			})
		}
		if ok && first.Syntax {
			return schemaSyntax
		}
	case apierr.InvalidContext, apierr.CaveatError:
		metadata["caveat_name"] = failure.Metadata["caveat"]
	case apierr.QueryLimitExceeded:
		if failure.Detail == apierr.LimitDepth || failure.Detail == apierr.LimitNestedOperators {
			metadata["maximum_depth_allowed"] = failure.Metadata["limit"]
			return tooDeep
		}
	case apierr.TupleAlreadyExists, apierr.DuplicateUpdate:
		metadata["relationship"] = failure.Value
		if t, err := tuple.ParseTuple(failure.Value); err == nil {
			maps.Copy(metadata, map[string]string{
				"resource_type":      t.Object.Type,
				"resource_object_id": t.Object.ID,
				"resource_relation":  t.Relation,
				"subject_type":       t.Subject.Type,
				"subject_object_id":  t.Subject.ID,
				"subject_relation":   t.Subject.Relation,
			})
		}
	}
	return mappingOf(failure.Reason)
}

// These patterns match the names that SpiceDB's schema language allows. Any other name is reported as
// malformed instead of unknown.
var (
	typeName     = regexp.MustCompile(`^([a-z][a-z0-9_]{0,63}/)*[a-z][a-z0-9_]{0,63}$`)
	relationName = regexp.MustCompile(`^[a-z][a-z0-9_]{0,63}$`)
)

// refineUnknown returns the SpiceDB code and reason for an unknown type or relation, and adds the name to the
// metadata. If the name is a relation, ofType is its type.
func refineUnknown(reason apierr.Reason, name, ofType string, metadata map[string]string) errorMapping {
	switch {
	case reason == apierr.TypeNotFound && typeName.MatchString(name):
		metadata["definition_name"] = name
	case reason == apierr.RelationNotFound && relationName.MatchString(name):
		metadata["definition_name"] = ofType
		metadata["relation_or_permission_name"] = name
	default:
		return mappingOf(apierr.InvalidField)
	}
	return mappingOf(reason)
}

// refineNotAllowed returns the SpiceDB code and reason for a tuple that the schema does not allow, and adds
// the offending name to metadata.
func refineNotAllowed(e *schema.NotAllowedError, metadata map[string]string) errorMapping {
	switch e.Kind {
	case schema.UnknownType:
		return refineUnknown(apierr.TypeNotFound, e.Value, "", metadata)
	case schema.UnknownRelation:
		return refineUnknown(apierr.RelationNotFound, e.Value, e.Type, metadata)
	case schema.TupleOnPermission:
		metadata["permission_name"] = e.Value
		return permissionUpdated
	case schema.InvalidContext:
		metadata["parameter_name"] = e.Value
		return mappingOf(apierr.InvalidContext)
	case schema.UnknownCaveat:
		metadata["caveat_name"] = e.Value
		return unknownCaveat
	}
	return mappingOf(apierr.SchemaViolation)
}

// Error implements error, so that withMapping can store a mapping as the cause of an *authz.Error.
func (m errorMapping) Error() string { return m.reason.String() }

// withMapping returns a copy of e that is reported with the code and reason in m, overriding errorTable.
func withMapping(e *authz.Error, m errorMapping) *authz.Error {
	out := *e
	out.Err = m
	return &out
}

// domainError returns the *authz.Error in err's chain if it has the given reason, and otherwise nil.
func domainError(err error, reason apierr.Reason) *authz.Error {
	if e, ok := errors.AsType[*authz.Error](err); ok && e.Reason == reason {
		return e
	}
	return nil
}

// invalid returns the error for a field whose value cannot be used. The fix argument tells the client what to
// do.
func invalid(field, message, fix string) *authz.Error {
	return &authz.Error{Reason: apierr.InvalidField, Field: field, Message: message, Fix: fix}
}

// invalidValue converts a *tuple.FieldError to an API error. Any other error, including nil, is returned
// unchanged. The field argument is the path of the tuple or filter within the request.
func invalidValue(field string, err error) error {
	e, ok := errors.AsType[*tuple.FieldError](err)
	if !ok {
		return err
	}
	out := invalid(field+"."+e.Field, fmt.Sprintf("%s %q is not valid", e.Field, excerpt.Truncate(e.Value, excerpt.MaxQuoted)), e.Hint)
	out.Value = e.Value
	return out
}

// tooMany returns the error for a request that has too many elements. The noun is "update", "precondition",
// "check" or "filter".
func tooMany(m errorMapping, noun string, n, limit int) error {
	e := &authz.Error{
		Reason:   apierr.RequestTooLarge,
		Detail:   apierr.LimitItemCount,
		Message:  fmt.Sprintf("the request has %d %ss", n, noun),
		Fix:      fmt.Sprintf("send at most %d at a time", limit),
		Metadata: map[string]string{noun + "_count": strconv.Itoa(n), "maximum_" + noun + "s_allowed": strconv.Itoa(limit)},
	}
	return withMapping(e, m)
}

// responseTooLarge returns the error for a response message that would exceed maxMessageBytes.
func responseTooLarge(what, fix string) error {
	return &authz.Error{Reason: apierr.ResponseTooLarge, Message: what + " would be larger than the 4 MiB that clients accept", Fix: fix}
}
