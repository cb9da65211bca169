package spicedb

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"strconv"
	"strings"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// errorDomain is the domain of google.rpc.ErrorInfo, whose reasons are those of v1.ErrorReason.
const errorDomain = "authzed.com"

// A row is an error as SpiceDB's clients know it.
type row struct {
	code   authz.Code // for guard.GRPCCode
	reason v1.ErrorReason
}

// errorTable translates pemba's reasons. Those in lower case are cases that refine distinguishes.
//
// Clients repeat UNKNOWN, UNAVAILABLE, ABORTED, INTERNAL and RESOURCE_EXHAUSTED, also for writes. So
// these codes must mean that nothing was written.
var errorTable = tableOf(map[row]string{
	{authz.Invalid, 0}: `MISSING_FIELD INVALID_FIELD TOO_MANY TOO_LONG TOO_LARGE INVALID_WRITE BROAD_FILTER MALFORMED_REQUEST UNKNOWN_FIELD
		MALFORMED_TOKEN FOREIGN_TOKEN OLD_INCARNATION OTHER_TENANT`,
	{authz.Invalid, v1.ErrorReason_ERROR_REASON_INVALID_FILTER}:                                  "filter",
	{authz.Invalid, v1.ErrorReason_ERROR_REASON_EMPTY_PRECONDITION}:                              "empty_precondition",
	{authz.Invalid, v1.ErrorReason_ERROR_REASON_WILDCARD_NOT_ALLOWED}:                            "wildcard",
	{authz.Invalid, v1.ErrorReason_ERROR_REASON_INVALID_SUBJECT_TYPE}:                            "NOT_IN_SCHEMA",
	{authz.Invalid, v1.ErrorReason_ERROR_REASON_CANNOT_UPDATE_PERMISSION}:                        "permission",
	{authz.Invalid, v1.ErrorReason_ERROR_REASON_CAVEAT_PARAMETER_TYPE_ERROR}:                     "INVALID_CONTEXT",
	{authz.Invalid, v1.ErrorReason_ERROR_REASON_CAVEAT_EVALUATION_ERROR}:                         "CAVEAT_FAILED",
	{authz.Invalid, v1.ErrorReason_ERROR_REASON_SCHEMA_PARSE_ERROR}:                              "syntax",
	{authz.Invalid, v1.ErrorReason_ERROR_REASON_SCHEMA_TYPE_ERROR}:                               "SCHEMA_ORPHANS_TUPLES",
	{authz.Invalid, v1.ErrorReason_ERROR_REASON_UPDATES_ON_SAME_RELATIONSHIP}:                    "DUPLICATE_UPDATE",
	{authz.Invalid, v1.ErrorReason_ERROR_REASON_TOO_MANY_UPDATES_IN_REQUEST}:                     "too_many_updates",
	{authz.Invalid, v1.ErrorReason_ERROR_REASON_TOO_MANY_PRECONDITIONS_IN_REQUEST}:               "too_many_preconditions",
	{authz.Invalid, v1.ErrorReason_ERROR_REASON_TOO_MANY_CHECKS_IN_REQUEST}:                      "too_many_checks",
	{authz.Invalid, v1.ErrorReason_ERROR_REASON_TOO_MANY_RELATIONSHIPS_FOR_TRANSACTIONAL_DELETE}: "TOO_MANY_MATCHES NOT_ATOMIC",
	{authz.Invalid, v1.ErrorReason_ERROR_REASON_MAX_RELATIONSHIP_CONTEXT_SIZE}:                   "long_context",
	{authz.Invalid, v1.ErrorReason_ERROR_REASON_TRANSACTION_METADATA_TOO_LARGE}:                  "long_metadata",

	{authz.FailedPrecondition, 0}: `UNKNOWN_TENANT TENANT_RESTORING LEVEL EXPENSIVE NEGATIVE_CYCLE READS_LIMIT NODES_LIMIT TIME_LIMIT RESPONSE_TOO_LARGE
		TENANT_HAS_MODELS SCHEMA_CHANGED REQUEST_ID_REUSED TOO_MANY_REPLACED`,
	{authz.FailedPrecondition, v1.ErrorReason_ERROR_REASON_UNKNOWN_DEFINITION}:                   "UNKNOWN_TYPE NO_SCHEMA",
	{authz.FailedPrecondition, v1.ErrorReason_ERROR_REASON_UNKNOWN_RELATION_OR_PERMISSION}:       "UNKNOWN_RELATION",
	{authz.FailedPrecondition, v1.ErrorReason_ERROR_REASON_UNKNOWN_CAVEAT}:                       "unknown_caveat",
	{authz.FailedPrecondition, v1.ErrorReason_ERROR_REASON_SCHEMA_TYPE_ERROR}:                    "INVALID_SCHEMA",
	{authz.FailedPrecondition, v1.ErrorReason_ERROR_REASON_WRITE_OR_DELETE_PRECONDITION_FAILURE}: "PRECONDITION_FAILED",
	{authz.FailedPrecondition, v1.ErrorReason_ERROR_REASON_INVALID_CURSOR}:                       "MALFORMED_CURSOR OTHER_REQUEST",

	{authz.NotFound, 0}: "no_schema_to_read",
	{authz.AlreadyExists, v1.ErrorReason_ERROR_REASON_ATTEMPT_TO_RECREATE_RELATIONSHIP}: "TUPLE_EXISTS",
	{authz.OutOfRange, 0}: "TOKEN_AHEAD TOKEN_TOO_OLD",
	{authz.OutOfRange, v1.ErrorReason_ERROR_REASON_INVALID_CURSOR}:                "CURSOR_TOO_OLD",
	{authz.ResourceExhausted, v1.ErrorReason_ERROR_REASON_MAXIMUM_DEPTH_EXCEEDED}: "DEPTH_LIMIT NESTING_LIMIT",
	{authz.Aborted, v1.ErrorReason_ERROR_REASON_SERIALIZATION_FAILURE}:            "CONFLICT",

	{authz.Unauthenticated, 0}: "NO_KEY",
	{authz.PermissionDenied, 0}: `WRONG_KEY EXPIRED_KEY INVALID_ID_TOKEN MISSING_SCOPE UNLISTED_CALLER TENANT_OUT_OF_SCOPE RESERVED_TENANT
		FOREIGN_ORIGIN FOREIGN_HOST`,
	{authz.ResourceExhausted, 0}: `OVERLOADED TOO_MANY_READS TOO_MANY_STREAMS TOO_MANY_REQUESTS TOO_MANY_CONNECTIONS TOO_MANY_BYTES
		RATE_LIMIT READS_RATE_LIMIT TENANT_FULL STORE_FULL SLOW_READER`,
	{authz.Unavailable, 0}:      "NOT_READY STALE NO_LEADER DISK_FULL SCHEMA_BUSY SHUTTING_DOWN RIGHTS_CHANGED ISSUER_UNAVAILABLE",
	{authz.DeadlineExceeded, 0}: "UNKNOWN_OUTCOME REQUEST_ID_TOO_OLD DEADLINE_EXCEEDED",
	{authz.Canceled, 0}:         "CANCELED",
	{authz.Internal, 0}:         "INTERNAL",
})

func tableOf(rows map[row]string) map[string]row {
	table := map[string]row{}
	for r, reasons := range rows {
		for reason := range strings.FieldsSeq(reasons) {
			table[reason] = r
		}
	}
	return table
}

// statusOf converts an error of a handler or of the guard to a gRPC status.
func statusOf(e *authz.Error) error {
	out := authz.Error{Message: e.Message, Fix: e.Fix, Retry: e.Retry, Metadata: map[string]string{"pemba_reason": e.Reason}}
	maps.Copy(out.Metadata, e.Metadata)
	r, ok := errorTable[refine(e, out.Metadata)]
	if out.Code, out.Reason = r.code, r.reason.String(); !ok {
		out.Code = e.Code
	}
	if item, _, isItem := strings.Cut(e.Field, "]"); isItem && e.Reason != "PRECONDITION_FAILED" {
		out.Message = item + "]: " + e.Message
	}
	switch {
	case e.Code == authz.UnknownOutcome:
		out.Code, out.Fix = authz.DeadlineExceeded, "read the relationships to find out, or repeat it with TOUCH"
	case out.Code != e.Code:
		out.Retry = -1
	}
	return guard.NewStatus(guard.Shorten(&out, maxErrorText), errorDomain).Err()
}

// maxErrorText limits a text of an error, in bytes.
const maxErrorText = 1200

// refine returns the key of an error in errorTable, and adds the metadata that clients expect.
func refine(e *authz.Error, metadata map[string]string) string {
	switch {
	case e.Field == "cursor" && e.Code == authz.Invalid:
		return "MALFORMED_CURSOR"
	case e.Field == "metadata" && e.Reason == "TOO_LONG":
		metadata["maximum_allowed_metadata_byte_size"] = strconv.Itoa(authz.MaxMetadataBytes)
		return "long_metadata"
	}
	if known, ok := errors.AsType[errorCase](e.Err); ok {
		return string(known)
	}
	if unknown, ok := errors.AsType[*schema.UnknownError](e.Err); ok {
		return refineUnknown(e.Reason, unknown.Value, unknown.Type, metadata)
	}
	if refused, ok := errors.AsType[*schema.NotAllowedError](e.Err); ok && e.Reason == "NOT_IN_SCHEMA" {
		return refineNotAllowed(refused, metadata)
	}
	switch e.Reason {
	case "INVALID_FIELD":
		if e.Value == tuple.Wildcard {
			return "wildcard"
		} else if strings.Contains(e.Field, "filter") {
			return "filter"
		}
	case "INVALID_SCHEMA":
		first, ok := errors.AsType[*schema.Error](e.Err)
		if ok && first.Line > 0 { // counted from 0
			line, column := strconv.Itoa(first.Line-1), strconv.Itoa(first.Col-1)
			maps.Copy(metadata, map[string]string{
				"start_line_number": line, "end_line_number": line, "start_column_position": column, "end_column_position": column, "source_code": first.Word,
			})
		}
		if ok && first.Syntax {
			return "syntax"
		}
	case "INVALID_CONTEXT", "CAVEAT_FAILED":
		metadata["caveat_name"] = e.Metadata["caveat"]
	case "DEPTH_LIMIT", "NESTING_LIMIT":
		metadata["maximum_depth_allowed"] = e.Metadata["limit"]
	case "TUPLE_EXISTS", "DUPLICATE_UPDATE":
		metadata["relationship"] = e.Value
		if t, err := tuple.ParseTuple(e.Value); err == nil {
			maps.Copy(metadata, map[string]string{
				"resource_type": t.Object.Type, "resource_object_id": t.Object.ID, "resource_relation": t.Relation,
				"subject_type": t.Subject.Type, "subject_object_id": t.Subject.ID, "subject_relation": t.Subject.Relation,
			})
		}
	}
	return e.Reason
}

// The names that SpiceDB's language can have. Others are malformed rather than unknown.
var (
	typeName     = regexp.MustCompile(`^([a-z][a-z0-9_]{0,63}/)*[a-z][a-z0-9_]{0,63}$`)
	relationName = regexp.MustCompile(`^[a-z][a-z0-9_]{0,63}$`)
)

// refineUnknown is refine for an unknown type, or an unknown relation of a type.
func refineUnknown(reason, name, ofType string, metadata map[string]string) string {
	switch {
	case reason == "UNKNOWN_TYPE" && typeName.MatchString(name):
		metadata["definition_name"] = name
	case reason == "UNKNOWN_RELATION" && relationName.MatchString(name):
		metadata["definition_name"], metadata["relation_or_permission_name"] = ofType, name
	default:
		return "INVALID_FIELD"
	}
	return reason
}

// refineNotAllowed is refine for a tuple that the schema does not allow.
func refineNotAllowed(e *schema.NotAllowedError, metadata map[string]string) string {
	ofType, isUnknown := strings.CutPrefix(e.Message, "is not a relation of ")
	switch {
	case strings.HasSuffix(e.Field, ".type"):
		return refineUnknown("UNKNOWN_TYPE", e.Value, "", metadata)
	case isUnknown:
		return refineUnknown("UNKNOWN_RELATION", e.Value, ofType, metadata)
	case e.Field == "relation":
		metadata["permission_name"] = e.Value
		return "permission"
	case e.Field == "caveat.context":
		metadata["parameter_name"] = e.Value
		return "INVALID_CONTEXT"
	case strings.HasPrefix(e.Message, "is not a caveat"):
		metadata["caveat_name"] = e.Value
		return "unknown_caveat"
	}
	return "NOT_IN_SCHEMA"
}

// An errorCase is the cause of an error for which a handler has chosen the key of errorTable.
type errorCase string

func (c errorCase) Error() string { return string(c) }

// withCase returns a copy of e that has the row key.
func withCase(e *authz.Error, key errorCase) *authz.Error {
	out := *e
	out.Err = key
	return &out
}

// domainError returns err if it is an *authz.Error with the reason, else nil.
func domainError(err error, reason string) *authz.Error {
	if e, ok := errors.AsType[*authz.Error](err); ok && e.Reason == reason {
		return e
	}
	return nil
}

// invalid says that the value of a field cannot be used.
func invalid(field, message, fix string) *authz.Error {
	return &authz.Error{Code: authz.Invalid, Reason: "INVALID_FIELD", Field: field, Message: message, Fix: fix}
}

// invalidValue converts an error of package tuple about a value below field.
func invalidValue(field string, err error) error {
	e, ok := errors.AsType[*tuple.FieldError](err)
	if !ok {
		return err
	}
	out := invalid(field+"."+e.Field, fmt.Sprintf("%s %q is not valid", e.Field, guard.Truncate(e.Value, guard.MaxQuoted)), e.Hint)
	out.Value = e.Value
	return out
}

// tooMany says that a request has more than limit updates, preconditions, checks or filters.
func tooMany(what string, n, limit int) error {
	e := &authz.Error{Code: authz.Invalid, Reason: "TOO_MANY", Message: fmt.Sprintf("the request has %d %ss", n, what), Fix: fmt.Sprintf("send at most %d at a time", limit),
		Metadata: map[string]string{what + "_count": strconv.Itoa(n), "maximum_" + what + "s_allowed": strconv.Itoa(limit)}}
	return withCase(e, errorCase("too_many_"+what+"s"))
}

// responseTooLarge says that one message would have more than maxMessageBytes.
func responseTooLarge(what, fix string) error {
	return &authz.Error{Code: authz.FailedPrecondition, Reason: "RESPONSE_TOO_LARGE", Message: what + " would be larger than the 4 MiB that clients accept", Fix: fix}
}
