package iam

import (
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/internal/authz"
)

// Error is the type of all errors that a Service returns. Besides the reasons of pemba.v1.Error,
// they have the following; docs/reference/errors.md is generated from this list.
//
// The request is wrong (INVALID_ARGUMENT):
//   - UNKNOWN_KIND, UNKNOWN_PERMISSION: the catalogue does not have this kind of resource or permission.
//   - PATH_CONTRADICTS: the resource path contradicts the stored resources.
//   - ROLE_NOT_FOUND: there is no such role.
//   - ROLE_NOT_FOR_KIND: the role cannot be granted on this kind of resource.
//   - IDEMPOTENCY_KEY_REUSED: another request had this idempotency key.
//
// Authentication failed (UNAUTHENTICATED):
//   - NO_TOKEN: the request has no IAM token.
//   - INVALID_AUTHORIZATION: the authorization header does not have exactly one bearer token.
//   - INVALID_TOKEN, TOKEN_EXPIRED, TOKEN_REVOKED: the IAM token is not valid, has expired or was revoked.
//   - INVALID_API_KEY, API_KEY_EXPIRED: the API key is unknown or has expired.
//   - INVALID_ASSERTION: the JWT of a service account is not valid.
//   - INVALID_REFRESH_TOKEN, LOGIN_ENDED: the user must sign in again.
//   - SIGNATURE_MISMATCH: the signature is wrong, or there is no such access key.
//   - SIGNATURE_EXPIRED: the signature is too old, or the presigned URL has expired.
//   - KEY_DELETED: the key or federated credential that created the token has been deleted.
//   - FEDERATION_DISABLED: the workload identity federation was disabled after the token was created.
//   - ACCOUNT_DELETED, ACCOUNT_SUSPENDED, ACCOUNT_EXPIRED: the account can no longer be used.
//
// The caller may not do this (PERMISSION_DENIED):
//   - PERMISSION_DENIED: the caller lacks the permission that the metadata names.
//   - IMPERSONATION_CHAIN: a token from impersonation cannot create credentials or act as another account.
//   - NOT_REGISTRAR: the caller may not register resources of this service.
//
// Something does not exist (NOT_FOUND):
//   - RESOURCE_NOT_FOUND, OPERATION_NOT_FOUND, USER_NOT_FOUND, LOGIN_NOT_FOUND, REGISTRAR_NOT_FOUND,
//     ENDPOINT_NOT_FOUND: there is none with this ID or name.
//   - SUBJECT_NOT_FOUND: there is no such subject. If a change names it, the code is INVALID_ARGUMENT.
//   - NO_IDENTITY_PROVIDER: the federation has no identity provider.
//   - UNKNOWN_AUDIENCE: this audience has no users or workloads that can sign in.
//
// Something exists already (ALREADY_EXISTS):
//   - RESOURCE_EXISTS: the name or ID is taken.
//   - REQUEST_REPEATED: the request was completed before, and its operation has been deleted.
//   - KEY_MADE_BEFORE: the call has already created a key, whose secret cannot be returned again.
//
// The data does not allow the request (FAILED_PRECONDITION):
//   - IAM_NOT_INITIALIZED, ALREADY_INITIALIZED: "pemba iam init" must run exactly once.
//   - NO_MASTER_KEY: the node has no master key, so it does not serve the IAM.
//   - OTHER_MASTER_KEY: the secrets are encrypted with another master key.
//   - CLIENT_SECRET_LOST: the client secret was encrypted with an abandoned master key; set it again.
//   - UNFINISHED_MIGRATION: the IAM data is too old for this version.
//   - ACCOUNT_STATE: the service account is already in this state.
//   - ACCOUNT_IN_USE: a resource runs as this service account.
//   - BEING_DELETED: the resource, or an earlier one with its ID, is being deleted.
//   - NOT_EMPTY: the resource still contains others.
//   - FIRST_ORGANIZATION: the first organization cannot be deleted.
//   - LAST_OWNER: the resource would have no owner.
//   - OTHER_FOLDER, OTHER_ORGANIZATION: the service account is in another folder or organization.
//   - ROLE_IN_USE: the role still has access bindings.
//   - ROLE_TAKEN: the new catalogue has a role with the ID of a custom role.
//   - PERMISSION_IN_USE: the new catalogue lacks a permission of a custom role.
//   - FEDERATION_HAS_USERS: the setting cannot change once the federation has users.
//   - NO_GROUP_MAPPING: the federation has no group mapping.
//   - OPERATION_DONE, OPERATION_RUNS: the operation can no longer be canceled.
//   - TOO_MANY_CREDENTIALS, TOO_MANY_ITEMS, TOO_MANY_OPERATIONS, TOO_MANY_SIGNING_KEYS: the message names the
//     limit.
//
// A limit is reached (RESOURCE_EXHAUSTED):
//   - QUOTA_EXCEEDED: the change would exceed a quota.
//   - TOO_MANY_BINDINGS: a resource has too many access bindings. If a group or account has too many to
//     compare with the caller's, the code is FAILED_PRECONDITION.
//   - TOO_MANY_ROLES, TOO_MANY_GRANTS: there are too many custom roles, or they have too many permissions.
//   - TOO_MANY_ORGANIZATIONS, TOO_MANY_REGISTRARS: the message names the limit.
//   - TOO_MANY_REVOCATIONS: the node has revoked too many tokens of the account or its organization in this hour.
//   - AUDIT_BUSY, KEY_MAKER_BUSY: the node is reading events or creating keys for other callers; try again.
//   - TOO_BUSY (ABORTED): the data keeps changing; try again. After too many sign-ins from one address, the
//     code is RESOURCE_EXHAUSTED.
type Error = authz.Error

func invalid(field, value, message, fix string) *Error {
	return &Error{Code: authz.Invalid, Reason: "INVALID_FIELD", Field: field, Value: value, Message: message, Fix: fix}
}

func notFound(r Resource) *Error {
	return &Error{Code: authz.NotFound, Reason: "RESOURCE_NOT_FOUND", Value: r.String(), Message: fmt.Sprintf("there is no %s", r), Fix: "check the ID",
		Metadata: map[string]string{"resource": r.String()}}
}

func precondition(reason, message, fix string) *Error {
	return &Error{Code: authz.FailedPrecondition, Reason: reason, Message: message, Fix: fix}
}

func exists(field, value, message string) *Error {
	return &Error{Code: authz.AlreadyExists, Reason: "RESOURCE_EXISTS", Field: field, Value: value, Message: message, Fix: "use the existing one or another name"}
}

func unauthenticated(reason, message, fix string) *Error {
	return &Error{Code: authz.Unauthenticated, Reason: reason, Message: message, Fix: fix}
}

// denied names the missing permission and the resource.
func denied(who Subject, permission string, on Resource) *Error {
	name := who.String()
	if who == (Subject{}) {
		name = "an anonymous caller"
	}
	return &Error{Code: authz.PermissionDenied, Reason: "PERMISSION_DENIED", Value: permission,
		Message:  fmt.Sprintf("%s lacks the permission %s on %s", name, permission, on),
		Fix:      "grant a role with this permission on the resource or one of its parents",
		Metadata: map[string]string{"permission": permission, "resource": on.String(), "subject": name}}
}

func internalError(what string, err error) *Error {
	return &Error{Code: authz.Internal, Reason: "INTERNAL", Message: "internal error", Err: fmt.Errorf("%s: %w", what, err)}
}

// isConflict reports whether something that the change depends on has changed since
// its view.
func isConflict(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.Reason == authz.Conflict
}

// orNotFound returns err if it is not nil, else the error that r does not exist.
func orNotFound(err error, r Resource) error {
	if err != nil {
		return err
	}
	return notFound(r)
}
