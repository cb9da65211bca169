package iam

import (
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// Error is the type of all errors that a Service returns. Package apierr lists their reasons.
type Error = authz.Error

// invalid returns the error for an invalid value in a request field. fix tells the user what to do.
func invalid(field, value, message, fix string) *Error {
	return &Error{Reason: apierr.InvalidField, Field: field, Value: value, Message: message, Fix: fix}
}

func notFound(r Resource) *Error {
	return &Error{
		Reason:   apierr.ResourceNotFound,
		Detail:   apierr.ResourceType(r.Kind),
		Value:    r.String(),
		Message:  fmt.Sprintf("there is no %s", r),
		Fix:      "check the ID",
		Metadata: map[string]string{"resource": r.String()},
	}
}

// newError returns an error that is not about a particular field of the request.
func newError(reason apierr.Reason, message, fix string) *Error {
	return &Error{Reason: reason, Message: message, Fix: fix}
}

// detailedError is like newError, but adds a detail that distinguishes errors with the same reason.
func detailedError(reason apierr.Reason, detail apierr.Detail, message, fix string) *Error {
	return &Error{Reason: reason, Detail: detail, Message: message, Fix: fix}
}

// limitExceeded returns the error for a request that would exceed a fixed limit on stored data.
func limitExceeded(name apierr.Detail, limit int64, message, fix string) *Error {
	return &Error{Reason: apierr.LimitExceeded, Detail: name, Limit: limit, Message: message, Fix: fix}
}

// alreadyExists returns the error for a name or ID that is already taken.
func alreadyExists(field, value, message string) *Error {
	return &Error{Reason: apierr.ResourceAlreadyExists, Field: field, Value: value, Message: message, Fix: "use the existing one or another name"}
}

// denied returns the error for a subject that lacks a permission on a resource.
func denied(who Subject, permission string, resource Resource) *Error {
	name := who.String()
	if who == (Subject{}) {
		name = "an anonymous caller"
	}
	return &Error{
		Reason:   apierr.PermissionDenied,
		Value:    permission,
		Message:  fmt.Sprintf("%s lacks the permission %s on %s", name, permission, resource),
		Fix:      "grant a role with this permission on the resource or one of its parents",
		Metadata: map[string]string{"permission": permission, "resource": resource.String(), "subject": name},
	}
}

// internalError wraps an unexpected error. Clients see only the message "internal error".
func internalError(what string, err error) *Error {
	return &Error{Reason: apierr.Internal, Message: "internal error", Err: fmt.Errorf("%s: %w", what, err)}
}

// hasReason reports whether err is an *Error with the given reason.
func hasReason(err error, reason apierr.Reason) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Reason == reason
}

// hasDetail reports whether err is an *Error with the given reason and detail.
func hasDetail(err error, reason apierr.Reason, detail apierr.Detail) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Reason == reason && e.Detail == detail
}

// isConflict reports whether a commit failed because data that the change had read was modified
// in the meantime. The change can then be retried with a newer view.
func isConflict(err error) bool {
	return hasDetail(err, apierr.VersionConflict, apierr.CaseConcurrentUpdate)
}

// orNotFound returns err if it is not nil, and otherwise a "not found" error for r.
func orNotFound(err error, r Resource) error {
	if err != nil {
		return err
	}
	return notFound(r)
}
