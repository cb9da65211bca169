package iam

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/proto/apierr"
)

// CancelOperation cancels the pending deletion of a folder, cloud or organization, and returns the canceled
// operation. The resource becomes active again, and all operations that wait for its deletion are marked as
// canceled. The caller needs permission to delete the resource. Other kinds of operations cannot be canceled.
func (s *Service) CancelOperation(ctx context.Context, call *Call, id string) (*Operation, error) {
	for range maxAttempts {
		c, err := s.begin(ctx, call)
		if err != nil {
			return nil, err
		}
		op, err := c.cancel(id)
		if err != nil {
			return nil, err
		}
		if err := c.awaitPrecedence(); err != nil {
			return nil, err
		}
		op.Token, err = c.commit(c.auditCaller())
		if !isConflict(err) {
			call.Seen = op.Token
			return op, err
		}
	}
	return nil, &Error{Reason: apierr.WriteConflict, Message: "the operation keeps changing", Fix: "try again later"}
}

// cancel collects the writes that cancel an operation, and returns the canceled operation.
func (c *change) cancel(id string) (*Operation, error) {
	var operation Operation
	found, err := load(c.view, operationKey(id), &operation)
	if err != nil || !found || (operation.Personal && operation.CreatedBy != c.caller.Subject.ID) {
		return nil, orElse(err, noOperation(id))
	}

	if err := c.caller.requireNotRevokedOn(c.view, operation.scope(c.view)); err != nil {
		return nil, err
	}
	// Check the permission first, so that errors do not reveal the operation's state to unauthorized callers.
	if operation.CreatedBy != c.caller.Subject.ID {
		if err := c.authorizeDelete(operation.Resource); err != nil {
			return nil, err
		}
	}

	if operation.Done {
		return nil, detailedError(apierr.InvalidState, apierr.Case("operation_done"), "the operation has finished", "it can no longer be canceled")
	}

	// Only an operation that waits for a deletion job can be canceled.
	d := deletion{Resource: operation.Resource}
	if found, err := c.load(d.key(), &d); err != nil || !found || !slices.Contains(d.Operations, id) {
		return nil, orElse(err, newError(apierr.OperationInProgress, "the operation cannot be canceled", "wait until it has finished"))
	}
	if err := c.cancelDeletion(operation.Resource); err != nil {
		return nil, err
	}
	if err := c.endJob(&d, true); err != nil {
		return nil, err
	}

	// Describe the cancellation in the result and in an audit event.
	path, err := operation.path(c.view)
	if err != nil {
		return nil, err
	}
	operation.Done = true
	operation.Canceled = true
	operation.ModifiedAt = c.view.Time

	e := c.call.event(operation.Kind)
	e.Status = EventCanceled
	e.Operation = operation.ID
	e.setCaller(c.caller)
	if err := c.locate(e, path); err != nil {
		return nil, err
	}
	c.setEvent(e)
	return &operation, nil
}

// orElse returns err if it is not nil, else e.
func orElse(err error, e *Error) error {
	if err != nil {
		return err
	}
	return e
}

// cancelDeletion reactivates a folder, cloud or organization that is pending deletion.
func (c *change) cancelDeletion(r Resource) error {
	started := newError(apierr.OperationInProgress, "the deletion has started", "wait until it has finished")
	record, err := c.container(r)
	if err != nil || record == nil {
		return orElse(err, started)
	}
	if err := c.authorizeDelete(r); err != nil {
		return err
	}
	if record.lifecycle().Status != PendingDeletion {
		return started
	}
	*record.lifecycle() = Lifecycle{Status: Active}
	c.put(namedRecord(r), record)
	return nil
}
