package openfga

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// An errorCode is one of OpenFGA's numeric error codes. OpenFGA sends it in place of the standard gRPC
// status code.
type errorCode int32

const (
	invalidArgument  = errorCode(codes.InvalidArgument)
	exhausted        = errorCode(codes.ResourceExhausted)
	conflict         = errorCode(codes.Aborted)
	noKey            = errorCode(fga.AuthErrorCode_bearer_token_missing)
	wrongKey         = errorCode(fga.AuthErrorCode_unauthenticated)
	forbidden        = errorCode(fga.AuthErrorCode_forbidden)
	malformed        = errorCode(fga.ErrorCode_validation_error)
	unknownModel     = errorCode(fga.ErrorCode_authorization_model_not_found)
	tooComplex       = errorCode(fga.ErrorCode_authorization_model_resolution_too_complex)
	emptyWrite       = errorCode(fga.ErrorCode_invalid_write_input)
	duplicateTuple   = errorCode(fga.ErrorCode_cannot_allow_duplicate_tuples_in_one_request)
	invalidToken     = errorCode(fga.ErrorCode_invalid_continuation_token)
	writeFailed      = errorCode(fga.ErrorCode_write_failed_due_to_invalid_input)
	noModel          = errorCode(fga.ErrorCode_latest_authorization_model_not_found)
	unknownType      = errorCode(fga.ErrorCode_type_not_found)
	unknownRelation  = errorCode(fga.ErrorCode_relation_not_found)
	invalidTuple     = errorCode(fga.ErrorCode_invalid_tuple)
	invalidPageSize  = errorCode(fga.ErrorCode_page_size_invalid)
	tokenOfOtherType = errorCode(fga.ErrorCode_query_string_type_continuation_token_mismatch)
	overLimit        = errorCode(fga.ErrorCode_exceeded_entity_limit)
	invalidModel     = errorCode(fga.ErrorCode_invalid_authorization_model)
	canceled         = errorCode(fga.ErrorCode_cancelled)
	invalidStartTime = errorCode(fga.ErrorCode_invalid_start_time)
	internalError    = errorCode(fga.InternalErrorCode_internal_error)
	timeout          = errorCode(fga.InternalErrorCode_deadline_exceeded)
	unknownPath      = errorCode(fga.NotFoundErrorCode_undefined_endpoint)
	unknownStore     = errorCode(fga.NotFoundErrorCode_store_id_not_found)
	unimplemented    = errorCode(fga.NotFoundErrorCode_unimplemented)
)

// byReason and byCode map pemba's errors to OpenFGA's codes. byReason takes precedence, and the default is
// internalError.
//
// Clients act on these codes, so the mapping has two rules:
//   - A write with an unknown outcome must not be retried. It maps to HTTP status 409, because OpenFGA's
//     SDKs retry after 429 and 5xx.
//   - A pemba-specific error must never map to writeFailed, because applications take that code to mean
//     "already done" and ignore it.
var (
	byReason = map[apierr.Reason]errorCode{
		apierr.MissingKey:             noKey,
		apierr.CaveatError:            malformed,
		apierr.SchemaNotFound:         noModel,
		apierr.QueryLimitExceeded:     tooComplex,
		apierr.DuplicateUpdate:        duplicateTuple,
		apierr.TupleAlreadyExists:     writeFailed,
		apierr.TupleNotFound:          writeFailed,
		apierr.ManagedRelation:        malformed,
		apierr.ConstraintViolation:    malformed,
		apierr.SchemaBreaksConstraint: invalidModel,
		apierr.SchemaBreaksSync:       invalidModel,
		apierr.SyncStale:              malformed,
		apierr.NotServedByEdge:        malformed,
		apierr.TupleConditionMismatch: conflict,
		apierr.RequestTooLarge:        overLimit,
		apierr.MessageTooLarge:        overLimit,
		apierr.InvalidSchema:          invalidModel,
	}
	byCode = map[apierr.Code]errorCode{
		apierr.CodeUnauthenticated:   wrongKey,
		apierr.CodePermissionDenied:  forbidden,
		apierr.CodeInvalidArgument:   malformed,
		apierr.CodeNotFound:          unknownStore,
		apierr.CodeAborted:           conflict,
		apierr.CodeUnknownOutcome:    conflict,
		apierr.CodeResourceExhausted: exhausted,
		apierr.CodeCanceled:          canceled,
		apierr.CodeDeadlineExceeded:  timeout,
	}
)

// codeOf returns the OpenFGA code of e. A code that was set with withCode overrides the tables.
func codeOf(e *authz.Error) errorCode {
	if coded, ok := e.Err.(codedError); ok { //nolint:errorlint // only the code of e itself counts
		return coded.errorCode
	}
	if n, ok := byReason[e.Reason]; ok {
		return n
	}
	switch {
	case e.Detail == apierr.ResourceModel:
		return unknownModel
	case e.Detail == apierr.CaseTypeMismatch:
		return tokenOfOtherType
	case e.Detail == apierr.CaseStartTime:
		return invalidStartTime
	case e.Field == "cursor":
		return invalidToken
	}
	return cmp.Or(byCode[e.Code()], internalError)
}

// withCode returns a copy of e that is reported with the given OpenFGA code. It is needed because OpenFGA uses
// different codes for the same error in different methods. The audit trail and the metrics still see pemba's
// own reason.
func withCode(e *authz.Error, code errorCode) *authz.Error {
	coded := *e
	coded.Err = codedError{code, e.Err}
	return &coded
}

// A codedError wraps the cause of an *authz.Error to override the error's OpenFGA code. See withCode.
type codedError struct {
	errorCode
	// cause is the previous cause of the error. It may be nil.
	cause error
}

func (e codedError) Unwrap() error { return e.cause }

// Error returns the name of the code, as it appears in HTTP responses.
func (c errorCode) Error() string {
	switch c {
	case exhausted:
		return fga.InternalErrorCode_resource_exhausted.String()
	case conflict, invalidArgument:
		return codes.Code(c).String()
	}
	i := int32(c)
	return cmp.Or(fga.AuthErrorCode_name[i], fga.ErrorCode_name[i], fga.InternalErrorCode_name[i], fga.NotFoundErrorCode_name[i])
}

// standardCode returns the standard gRPC code that has the same HTTP status as c. OpenFGA groups its
// codes in ranges, and each range has one status.
func (c errorCode) standardCode() codes.Code {
	switch {
	case c < noKey:
		return codes.Code(c)
	case c < forbidden:
		return codes.Unauthenticated
	case c < malformed:
		return codes.PermissionDenied
	case c < internalError:
		return codes.InvalidArgument
	case c < unknownPath:
		return codes.Internal
	}
	return codes.NotFound
}

// MaxErrorText limits the length of an error message, in bytes. A message may quote a large context.
const MaxErrorText = 800

// messageOf returns the client-facing message for e, including the phrases from OpenFGA's own message that
// applications match on.
func messageOf(e *authz.Error) string {
	e = guard.Shorten(e, MaxErrorText)
	message := e.Error()
	switch e.Reason {
	case apierr.TenantNotFound:
		message = fmt.Sprintf("there is no store %q, or the caller may not use it", excerpt.Truncate(e.Value, excerpt.MaxQuoted))
	case apierr.UnknownOutcome:
		message = e.Message + ": read to find out whether it has taken effect"
	case apierr.SchemaViolation, apierr.InvalidField:
		// If the error is about an element of a list, such as "writes[3]", name it in the message.
		if item, _, ok := strings.Cut(e.Field, "]"); ok && !strings.HasPrefix(e.Message, item) {
			message = item + "]: " + message
		}
	}
	return withMarkers(e, message)
}

// Status converts e to a gRPC status error with OpenFGA's code and message. The status details are the
// same as in pemba's native API.
func Status(e *authz.Error) error {
	st := guard.NewStatus(guard.Shorten(e, MaxErrorText), guard.Domain).Proto()
	st.Code = int32(codeOf(e))
	st.Message = messageOf(e)
	return status.ErrorProto(st)
}

// HTTPStatus returns the HTTP status that OpenFGA would send for e.
func HTTPStatus(e *authz.Error) int { return codeOf(e).httpStatus() }

func (c errorCode) httpStatus() int { return guard.HTTPStatus(c.standardCode()) }

// IsNegativeCycle reports whether err means that a decision depends on its own negation. For such a check,
// OpenFGA returns false instead of an error.
func IsNegativeCycle(err error) bool {
	e, ok := errors.AsType[*authz.Error](err)
	return ok && e.Reason == apierr.NegativeCycle
}

func invalid(field, value, fix string) *authz.Error {
	return &authz.Error{
		Reason:  apierr.InvalidField,
		Field:   field,
		Value:   value,
		Message: fmt.Sprintf("%s %q is not valid", field, excerpt.Truncate(value, excerpt.MaxQuoted)),
		Fix:     fix,
	}
}

// Missing returns the error for a required field that a request does not have.
func Missing(field string) *authz.Error {
	return &authz.Error{Reason: apierr.MissingField, Field: field, Message: field + " is required"}
}

// TooMany returns the error for a list with more items than its limit.
func TooMany(field string, n, limit int) *authz.Error {
	return &authz.Error{
		Reason:  apierr.RequestTooLarge,
		Detail:  apierr.LimitItemCount,
		Limit:   int64(limit),
		Field:   field,
		Message: fmt.Sprintf("%s has %d items", field, n),
		Fix:     fmt.Sprintf("send at most %d", limit),
	}
}

// inItem marks e as an error about element i of a list, by prefixing its field name and message with
// "field[i]". It modifies and returns e.
func inItem(e *authz.Error, field string, i int) *authz.Error {
	item := fmt.Sprintf("%s[%d]", field, i)
	e.Field = item + "." + e.Field
	e.Message = item + ": " + e.Message
	return e
}

// UnknownPath returns the error for an endpoint that the server does not offer.
func UnknownPath(message, fix string) *authz.Error {
	return withCode(&authz.Error{Reason: apierr.PathNotFound, Message: message, Fix: fix}, unknownPath)
}
