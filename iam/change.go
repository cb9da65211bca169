package iam

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// maxAttempts is how many times a change is attempted if it conflicts with other changes.
const maxAttempts = 10

// change is one attempt at an optimistic transaction on the IAM's data. It reads one view and collects
// writes, which are committed as a single command. It also collects requirements, which are conditions that
// must still hold at commit. If a requirement no longer holds, the commit fails with a conflict. A change is
// not safe for concurrent use.
type change struct {
	ctx    context.Context
	s      *Service
	call   *Call
	view   *authz.ReservedView
	caller *Principal
	// user is the end user on whose behalf the caller acts, or nil. See Call.UserToken.
	user  *Principal
	op    *Operation
	write authz.ReservedWrite

	// requiredTuples is the set of tuples that already have a requirement in write.Require. It prevents
	// duplicate requirements.
	requiredTuples map[tuple.Key]bool
	// organizations holds the IDs of the organizations that the change's audit event belongs to. One of them
	// is charged for the change's memory at commit.
	organizations []string
	// userAccount is set if the change stores a sign-in or a token revocation of a user account. It affects
	// which organization is charged; see payers.
	userAccount Subject
	// newPath is the resource's new path if the change moves it to another folder. See Event.NewPath.
	newPath []Resource
	// reportedUsers counts the users in op that earlier audit events have already reported. It is nonzero
	// only when changeUsers splits a call into batches.
	reportedUsers int
}

// change runs a transaction and commits it, retrying after conflicts. The callback runs once per attempt. It
// must check the caller's permissions with c.require, collect the writes, and fill in c.op.
func (s *Service) change(ctx context.Context, call *Call, kind, description string, do func(c *change) error) (*Operation, error) {
	call.kind = kind
	for attempt := 1; ; attempt++ {
		c, err := s.begin(ctx, call)
		if err != nil {
			return nil, err
		}
		if done, err := c.earlierOperation(); err != nil || done != nil {
			if done != nil {
				call.Seen = done.Token
			}
			return done, err
		}

		c.op = &Operation{
			ID:           credential.NewID(iamIDPrefix),
			Kind:         kind,
			Description:  description,
			Done:         true,
			CreatedAt:    c.view.Time,
			ModifiedAt:   c.view.Time,
			CreatedBy:    c.caller.Subject.ID,
			Impersonator: c.caller.Impersonator,
		}
		if err := do(c); err != nil {
			return nil, err
		}

		c.saveOperation()
		e, err := c.event()
		if err != nil {
			return nil, err
		}
		c.setEvent(e)

		if err := c.awaitPrecedence(); err != nil {
			return nil, err
		}
		var commitErr error
		c.op.Token, commitErr = c.commitOperation()
		if commitErr == nil {
			call.Seen = c.op.Token
			return c.op, nil
		}

		if !isConflict(commitErr) {
			return nil, commitErr
		}
		if isRetried, err := c.prepareRetry(commitErr, attempt); err != nil {
			return nil, err
		} else if !isRetried {
			return nil, &Error{Reason: apierr.WriteConflict, Message: "the data that this change depends on keeps changing", Fix: "try again later", Err: commitErr}
		}
	}
}

// begin reads the latest view and authenticates the caller.
func (s *Service) begin(ctx context.Context, call *Call) (*change, error) {
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return nil, err
	}
	caller, err := s.callerOfCall(v, call)
	if err != nil {
		return nil, err
	}
	if caller.IsAnonymous() {
		return nil, newError(apierr.MissingIAMToken, "changes require authentication", "send an IAM token")
	}
	c := &change{
		ctx:            ctx,
		s:              s,
		call:           call,
		view:           v,
		caller:         caller,
		requiredTuples: map[tuple.Key]bool{},
		write:          authz.ReservedWrite{At: v, Require: append([]authz.Requirement(nil), caller.dependsOn...)},
	}
	return c, c.authenticateUser()
}

// withCaller sets the principal whose permissions the change checks, and returns c.
func (c *change) withCaller(caller *Principal) *change {
	c.caller = caller
	return c
}

// auditCaller returns the change's caller for the audit log.
func (c *change) auditCaller() authz.Caller {
	name := c.caller.AuditName()
	if c.user != nil {
		name += " for " + c.user.Subject.String()
	}
	return authz.Caller{Name: name, Address: c.call.Address}
}

// require returns an error if the caller lacks a permission on a resource. Otherwise it makes the commit fail
// if the caller loses the permission in the meantime.
func (c *change) require(permission string, resource Resource) error {
	ok, err := c.callerHas(permission, resource)
	if err != nil {
		return err
	}
	if !ok {
		return orElse(c.caller.requireNotRevokedOn(c.view, resource), denied(c.caller.Subject, permission, resource))
	}
	return nil
}

// callerHas reports whether the caller has a permission or role on a resource. If so, it makes the commit
// fail if the caller loses that permission or role in the meantime.
func (c *change) callerHas(name string, resource Resource) (bool, error) {
	binding, err := c.s.grantingBinding(c.ctx, c.view, c.caller, name, resource)
	if err != nil || binding == nil {
		return false, err
	}
	c.requireTuples(binding.keys)
	_, err = c.roleAt(binding.RoleID)
	return err == nil, err
}

// load decodes a record into out and reports whether the record exists. It makes the commit fail if the
// record is created, changed or deleted in the meantime.
func (c *change) load(key string, out any) (bool, error) {
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: key})
	return load(c.view, key, out)
}

// put writes a record, encoded as JSON.
func (c *change) put(key string, v any) { c.putBytes(key, encode(v)) }

func (c *change) putBytes(key string, value []byte) {
	c.write.Records = append(c.write.Records, authz.RecordUpdate{Key: key, Value: value})
}

// drop deletes a record.
func (c *change) drop(key string) {
	c.write.Records = append(c.write.Records, authz.RecordUpdate{Key: key, Delete: true})
}

// add writes a tuple. The tuple may already exist.
func (c *change) add(t tuple.Tuple) {
	for _, stored := range storedWith(t) {
		c.write.Updates = append(c.write.Updates, authz.Update{Op: authz.Touch, Tuple: stored})
	}
	c.count(t, 1)
}

// remove deletes a tuple, whatever its expiry. The tuple may be missing.
func (c *change) remove(t tuple.Tuple) {
	t.ExpireTime = tuple.Expiry{}
	for _, stored := range storedWith(t) {
		c.write.Updates = append(c.write.Updates, authz.Update{Op: authz.Delete, Tuple: stored})
	}
	c.count(t, -1)
}

// maxWarnings limits the warnings of one operation.
const maxWarnings = 20

// warn adds a warning to the operation, ignoring duplicates. After maxWarnings warnings, it adds a single
// note that more were omitted.
func (c *change) warn(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if len(c.op.Warnings) >= maxWarnings && !slices.Contains(c.op.Warnings, text) {
		text = "more warnings were left out; to see them, make fewer changes in one call"
	}
	if !slices.Contains(c.op.Warnings, text) {
		c.op.Warnings = append(c.op.Warnings, text)
	}
}

// claimName reserves a name in a scope for the resource with the given ID. It returns an error if the name is
// taken.
func (c *change) claimName(scope Resource, kind, name, id string) error {
	if name == "" {
		return nil
	}
	key := nameKey(scope, kind, name)
	if _, taken := c.view.Record(key); taken {
		return alreadyExists("name", name, fmt.Sprintf("another %s in %s already has the name %q", kind, scope, name))
	}
	// RecordIs without a value requires that the record is still absent.
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordIs, Record: key})
	c.putBytes(key, []byte(id))
	return nil
}

// releaseName frees a name that claimName reserved.
func (c *change) releaseName(scope Resource, kind, name string) {
	if name != "" {
		c.drop(nameKey(scope, kind, name))
	}
}

// rename releases a resource's old name in a scope and claims its new name.
func (c *change) rename(scope Resource, kind, from, to, id string) error {
	if from == to {
		return nil
	}
	c.releaseName(scope, kind, from)
	return c.claimName(scope, kind, to, id)
}

// earlierOperation returns the operation of an earlier call with the same idempotency key, or nil
// if there was no such call.
func (c *change) earlierOperation() (*Operation, error) {
	if c.call.Idempotency == "" {
		return nil, nil
	}

	var done idempotencyRecord
	found, err := c.load(c.idempotencyKey(), &done)
	if err != nil || !found {
		return nil, err
	}
	if done.Request != c.call.Request {
		return nil, &Error{
			Reason:  apierr.IdempotencyKeyReused,
			Field:   "idempotency-key",
			Value:   c.call.Idempotency,
			Message: "the idempotency key was already used for another request",
			Fix:     "use a new key for each different request",
		}
	}

	var op Operation
	if found, err = load(c.view, operationKey(done.Operation), &op); err != nil {
		return nil, err
	} else if !found {
		return nil, &Error{
			Reason:  apierr.RequestAlreadyCompleted,
			Field:   "idempotency-key",
			Value:   c.call.Idempotency,
			Message: fmt.Sprintf("this request was already completed, and its operation %s has been deleted", done.Operation),
			Fix:     "read the resource to see the result",
		}
	}
	op.Token = c.view.Token
	return &op, nil
}

// atField returns a copy of err whose Field is prefixed with path, the position of the invalid value in the
// request. Errors that are not an *Error are returned unchanged.
func atField(path string, err error) error {
	var e *Error
	if err == nil || !errors.As(err, &e) {
		return err
	}
	moved := *e
	moved.Field = path
	if e.Field != "" {
		moved.Field += "." + e.Field
	}
	return &moved
}
