package iam

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// Operation is the stored description of one change, which clients can look up later. Most
// operations are already done when they are returned. The exceptions are deletions that are
// delayed or need several commands.
type Operation struct {
	ID          string `json:"id"`
	Kind        string `json:"kind"` // such as "CreateServiceAccount"
	Description string `json:"description"`
	CreatedAt   int64  `json:"createdAt"` // Unix nanoseconds
	ModifiedAt  int64  `json:"modifiedAt"`
	CreatedBy   string `json:"createdBy"` // ID of the subject

	// Impersonator is the subject that acted as CreatedBy. It is zero without impersonation.
	Impersonator Subject `json:"impersonator,omitzero"`

	Done bool `json:"done"`
	// Canceled is true if the operation ended without having an effect.
	Canceled bool `json:"canceled,omitempty"`

	// Resource is the changed resource. Parent is the resource that contains it. Parent is set
	// only for operations whose clients need it.
	Resource Resource `json:"resource"`
	Parent   Resource `json:"parent,omitzero"`

	// Organizations is set instead of Resource if the change affects several organizations, which must not
	// learn about each other.
	Organizations []string `json:"organizations,omitempty"`
	// Personal is set instead of Resource if no organization may learn about the change. See Event.Personal.
	Personal bool `json:"personal,omitempty"`

	// Above lists the ancestors of a deleted resource, nearest first. They are stored here because they
	// cannot be looked up after the deletion.
	Above []Resource `json:"above,omitempty"`

	// The following fields hold the result. Which of them are set depends on Kind.
	Account      *Account      `json:"account,omitempty"`
	Folder       *Folder       `json:"folder,omitempty"`
	Cloud        *Cloud        `json:"cloud,omitempty"`
	Organization *Organization `json:"organization,omitempty"`
	Initialized  *Initialized  `json:"initialized,omitempty"`
	Group        *Group        `json:"group,omitempty"`
	User         *User         `json:"user,omitempty"`
	Key          *Key          `json:"key,omitempty"`
	APIKey       *APIKey       `json:"apiKey,omitempty"`
	AccessKey    *AccessKey    `json:"accessKey,omitempty"`
	Role         *Role         `json:"role,omitempty"`
	Federation   *Federation   `json:"federation,omitempty"`
	Users        []*User       `json:"users,omitempty"`
	// SubjectIDs lists the users that the operation has affected.
	SubjectIDs []string `json:"subjectIds,omitempty"`
	// MissingIDs lists the requested users that did not exist.
	MissingIDs []string `json:"missingIds,omitempty"`
	// Reason is the reason that the caller gave for suspending users.
	Reason   string   `json:"reason,omitempty"`
	LoginIDs []string `json:"loginIds,omitempty"`
	// Deltas and Members list only the changes that had an effect.
	Deltas  []BindingDelta `json:"deltas,omitempty"`
	Members []MemberDelta  `json:"members,omitempty"`
	// Warnings describes consequences of the change that the caller may not expect, in one sentence each.
	Warnings []string `json:"warnings,omitempty"`

	WorkloadFederation  *WorkloadFederation  `json:"workloadFederation,omitempty"`
	FederatedCredential *FederatedCredential `json:"federatedCredential,omitempty"`

	// GroupMapping is the changed mapping, without its items.
	GroupMapping *GroupMapping `json:"groupMapping,omitempty"`
	// MappingDeltas lists only the changes that had an effect.
	MappingDeltas []GroupMappingDelta `json:"mappingDeltas,omitempty"`

	// DeleteAfter is the time at which a scheduled deletion starts, in Unix nanoseconds.
	DeleteAfter int64 `json:"deleteAfter,omitempty"`

	// Token is a consistency token of a view that includes the change. It is not
	// stored.
	Token string `json:"-"`
}

const (
	// operationTTL is the longest time for which a finished operation is kept.
	operationTTL = 14 * 24 * time.Hour
	// idempotencyTTL is how long an idempotency key is remembered.
	idempotencyTTL = 24 * time.Hour
)

const idempotencyRecords = "idempotency/"

// idempotencyRecord is the stored outcome of a call with an idempotency key.
type idempotencyRecord struct {
	Request   [32]byte `json:"request"`
	Operation string   `json:"operation"`
}

// idempotencyKey returns the record key under which the call's outcome is stored. The record key includes the
// caller, so that different callers' idempotency keys cannot collide.
func (c *change) idempotencyKey() string {
	sum := sha256.Sum256([]byte(c.caller.Subject.String() + "\x00" + c.call.Idempotency))
	return idempotencyRecords + hex.EncodeToString(sum[:])
}

// saveOperation adds the operation to the writes of the change.
func (c *change) saveOperation() {
	op := c.op
	record := encode(op)
	c.putBytes(operationKey(op.ID), record)
	c.expire(operationKey(op.ID), operationTTL)
	// Add the operation to each resource's list of operations.
	listUnder := func(r Resource) {
		c.add(tuple.Tuple{Object: tuple.Object{Type: operationType, ID: op.ID}, Relation: onRelation, Subject: r.subject()})
	}
	if op.Resource != (Resource{}) {
		listUnder(op.Resource)
	}
	for _, id := range op.Organizations {
		listUnder(Resource{OrganizationKind, id})
	}
	// A deletion is listed among the operations of the parent, too.
	if len(op.Above) > 0 {
		listUnder(op.Above[0])
	}
	if c.call.Idempotency != "" {
		key := c.idempotencyKey()
		c.put(key, idempotencyRecord{c.call.Request, op.ID})
		c.expire(key, idempotencyTTL)
	}
}

// expire schedules a record for deletion after the given duration. Background maintenance performs the
// deletion.
func (c *change) expire(key string, life time.Duration) {
	c.add(tuple.Tuple{Object: expiryBucket(c.view.Time + int64(life)), Relation: holdsRelation, Subject: tuple.Subject{Type: recordType, ID: key}})
}

// expiryBucket returns the bucket for an expiry time in Unix nanoseconds. A bucket is an object whose tuples
// list all records that expire in the same hour.
func expiryBucket(ns int64) tuple.Object {
	return tuple.Object{Type: expiryType, ID: fmt.Sprint(ns/int64(time.Hour) + 1)}
}

// recordAncestors saves r's ancestors in the operation. Call it before deleting r.
func (c *change) recordAncestors(r Resource) error {
	path, err := pathOf(c.view, r)
	c.op.Above = path[min(1, len(path)):]
	return err
}

// scope returns the resource whose permissions decide who may see the operation. Usually that is the changed
// resource. After a deletion it is the nearest ancestor that still exists, because the deleted resource's ID
// may have been reused by somebody else.
func (op *Operation) scope(v *authz.ReservedView) Resource {
	if !op.Done || op.Canceled {
		return op.Resource
	}
	for _, r := range op.Above {
		if resourceExists(v, r) {
			return r
		}
	}
	return op.Resource
}

// Operation returns an operation. The caller must have started it, or must be allowed to list the
// operations of the changed resource. If that resource has been deleted, the permission is checked
// on its nearest ancestor that still exists.
func (s *Service) Operation(ctx context.Context, call *Call, id string) (*Operation, error) {
	v, caller, err := s.read(ctx, call)
	if err != nil {
		return nil, err
	}
	var op Operation
	found, err := load(v, operationKey(id), &op)
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, noOperation(id)
	}
	op.Token = v.Token
	if err := s.authorizeGetOperation(ctx, v, caller, &op); err != nil {
		return nil, err
	}
	return &op, nil
}

// authorizeGetOperation returns an error unless the caller may see op. For an operation that concerns
// several organizations, the permission on any one of them is enough.
func (s *Service) authorizeGetOperation(ctx context.Context, v *authz.ReservedView, caller *Principal, op *Operation) error {
	switch {
	case op.CreatedBy == caller.Subject.ID:
		return caller.requireNotRevokedOn(v, op.scope(v))
	case op.Personal:
		return noOperation(op.ID)
	case len(op.Organizations) == 0:
		return s.authorizeListOperations(ctx, v, caller, op)
	}
	for _, id := range op.Organizations {
		if ok, err := caller.allows(ctx, v, "organization-manager.organizations.listOperations", Resource{OrganizationKind, id}); err != nil || ok {
			return err
		}
	}
	return noOperation(op.ID)
}

func noOperation(id string) *Error {
	return &Error{
		Reason:  apierr.ResourceNotFound,
		Detail:  apierr.ResourceType("operation"),
		Field:   "operation_id",
		Value:   id,
		Message: fmt.Sprintf("there is no operation %q", id),
		Fix:     "finished operations are deleted after 14 days, or earlier if there are many",
	}
}

// authorizeListOperations checks that the caller may list the operations of op.scope. For a deleted resource,
// the scope is an ancestor. In that case the listOperations permission of either kind is accepted: the
// ancestor's or the deleted resource's.
func (s *Service) authorizeListOperations(ctx context.Context, v *authz.ReservedView, caller *Principal, op *Operation) error {
	c, err := s.catalogAt(v)
	if err != nil {
		return err
	}
	scope := op.scope(v)
	if kind, ok := c.Kind(op.Resource.Kind); ok && scope != op.Resource {
		if ok, err := caller.allows(ctx, v, kind.Permissions+".listOperations", scope); err != nil || ok {
			return err
		}
	}
	return s.authorizeAction(ctx, v, caller, scope, "listOperations")
}

// Operations lists the changes of a resource and the deletions of its direct children, newest
// first.
func (s *Service) Operations(ctx context.Context, call *Call, resource Resource, p Page) ([]*Operation, string, error) {
	l, err := s.list(ctx, call, p, "operations "+resource.String())
	if err != nil {
		return nil, "", err
	}
	if err := l.authorizeAction(ctx, resource, "listOperations"); err != nil {
		return nil, "", err
	}
	target := resource.subject()
	var ids []string
	err = scan(ctx, l.view, tuple.Filter{Type: operationType, Relation: onRelation, SubjectType: target.Type, SubjectID: target.ID}, func(t tuple.Tuple) {
		ids = append(ids, t.Object.ID)
	})
	if err != nil {
		return nil, "", err
	}
	return loadPage[Operation](ctx, l, ids, operationKey)
}
