package iam

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// Operation describes one change, so that clients can look it up. It is done when it
// is returned, except for deletions that wait or need several commands.
type Operation struct {
	ID          string `json:"id"`
	Kind        string `json:"kind"` // such as "CreateServiceAccount"
	Description string `json:"description"`
	CreatedAt   int64  `json:"createdAt"` // Unix nanoseconds
	ModifiedAt  int64  `json:"modifiedAt"`
	CreatedBy   string `json:"createdBy"` // ID of the subject

	// Impersonator is the account that got the token for CreatedBy, zero = CreatedBy itself.
	Impersonator Subject `json:"impersonator,omitzero"`

	Done     bool `json:"done"`
	Canceled bool `json:"canceled,omitempty"` // done without effect

	// Resource is the changed resource. Parent is the one that contains it, where
	// clients need that.
	Resource Resource `json:"resource"`
	Parent   Resource `json:"parent,omitzero"`

	// Organizations replace Resource if the change concerns several that must not learn about
	// each other.
	Organizations []string `json:"organizations,omitempty"`

	// Above are the ancestors of a resource that the operation deletes, the nearest first.
	Above []Resource `json:"above,omitempty"`

	// At most one of these is the result.
	Account      *Account       `json:"account,omitempty"`
	Folder       *Folder        `json:"folder,omitempty"`
	Cloud        *Cloud         `json:"cloud,omitempty"`
	Organization *Organization  `json:"organization,omitempty"`
	Initialized  *Initialized   `json:"initialized,omitempty"`
	Group        *Group         `json:"group,omitempty"`
	User         *User          `json:"user,omitempty"`
	Key          *Key           `json:"key,omitempty"`
	APIKey       *APIKey        `json:"apiKey,omitempty"`
	AccessKey    *AccessKey     `json:"accessKey,omitempty"`
	Role         *Role          `json:"role,omitempty"`
	Federation   *Federation    `json:"federation,omitempty"`
	Users        []*User        `json:"users,omitempty"`
	SubjectIDs   []string       `json:"subjectIds,omitempty"` // of users
	MissingIDs   []string       `json:"missingIds,omitempty"` // of users who did not exist
	Reason       string         `json:"reason,omitempty"`     // for suspending users
	LoginIDs     []string       `json:"loginIds,omitempty"`
	Deltas       []BindingDelta `json:"deltas,omitempty"`  // only those that had an effect
	Members      []MemberDelta  `json:"members,omitempty"` // only those that had an effect

	WorkloadFederation  *WorkloadFederation  `json:"workloadFederation,omitempty"`
	FederatedCredential *FederatedCredential `json:"federatedCredential,omitempty"`

	GroupMapping  *GroupMapping       `json:"groupMapping,omitempty"`  // without items
	MappingDeltas []GroupMappingDelta `json:"mappingDeltas,omitempty"` // only those that had an effect

	DeleteAfter int64 `json:"deleteAfter,omitempty"` // of a pending deletion, Unix nanoseconds

	// Token is a consistency token of a view that includes the change. It is not
	// stored.
	Token string `json:"-"`
}

const (
	operationTTL   = 14 * 24 * time.Hour // how long a finished operation can be looked up, at most
	idempotencyTTL = 24 * time.Hour      // how long an idempotency key is remembered
)

// idempotent is the stored outcome of a call with an idempotency key.
type idempotent struct {
	Request   [32]byte `json:"request"`
	Operation string   `json:"operation"`
}

func (c *change) idempotencyKey() string {
	sum := sha256.Sum256([]byte(c.caller.Subject.String() + "\x00" + c.call.Idempotency))
	return "idempotency/" + hex.EncodeToString(sum[:])
}

// record adds the operation to the writes of the change.
func (c *change) record() {
	op := c.op
	record := encode(op)
	c.operationBytes = int64(len(record)) + operationOverhead
	c.putBytes(operationKey(op.ID), record)
	c.expire(operationKey(op.ID), operationTTL)
	if op.Resource != (Resource{}) {
		c.add(tuple.Tuple{Object: tuple.Object{Type: operationType, ID: op.ID}, Relation: onRelation, Subject: op.Resource.subject()})
	}
	for _, id := range op.Organizations {
		c.add(tuple.Tuple{Object: tuple.Object{Type: operationType, ID: op.ID}, Relation: onRelation, Subject: Resource{OrganizationKind, id}.subject()})
	}
	if len(op.Above) > 0 { // the deletion is listed for the parent, too
		c.add(tuple.Tuple{Object: tuple.Object{Type: operationType, ID: op.ID}, Relation: onRelation, Subject: op.Above[0].subject()})
	}
	if c.call.Idempotency != "" {
		key := c.idempotencyKey()
		c.put(key, idempotent{c.call.Request, op.ID})
		c.expire(key, idempotencyTTL)
	}
}

// expire schedules the deletion of a record. See maintenance.go.
func (c *change) expire(key string, life time.Duration) {
	c.add(tuple.Tuple{Object: expiryBucket(c.view.Time + int64(life)), Relation: holdsRelation, Subject: tuple.Subject{Type: recordType, ID: key}})
}

// expiryBucket returns the object that lists the records that expire in the hour of
// ns, in Unix nanoseconds.
func expiryBucket(ns int64) tuple.Object {
	return tuple.Object{Type: expiryType, ID: fmt.Sprint(ns/int64(time.Hour) + 1)}
}

// deletes names the ancestors of a resource that the change deletes.
func (c *change) deletes(r Resource) error {
	path, err := pathOf(c.view, r)
	c.op.Above = path[min(1, len(path)):]
	return err
}

// scope returns the resource whose operations a caller must be able to list to see the
// operation: the changed one or, after its deletion, the nearest ancestor that still exists.
// The ID of a deleted resource may belong to a resource elsewhere now.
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

// Operation returns an operation. The caller must have made it or be allowed to list the
// operations of the changed resource. For a deleted resource, its nearest ancestor that still
// exists counts.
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
	if err := s.maySeeOperation(ctx, v, caller, &op); err != nil {
		return nil, err
	}
	return &op, nil
}

func (s *Service) maySeeOperation(ctx context.Context, v *authz.ReservedView, caller *Caller, op *Operation) error {
	switch {
	case op.CreatedBy == caller.Subject.ID:
		return caller.mustNotBeRevokedOn(v, op.scope(v))
	case len(op.Organizations) == 0:
		return s.mustListOperation(ctx, v, caller, op)
	}
	for _, id := range op.Organizations {
		if ok, err := caller.allows(ctx, v, "organization-manager.organizations.listOperations", Resource{OrganizationKind, id}); err != nil || ok {
			return err
		}
	}
	return noOperation(op.ID)
}

func noOperation(id string) *Error {
	return &Error{Reason: apierr.OperationNotFound, Field: "operation_id", Value: id,
		Message: fmt.Sprintf("there is no operation %q", id), Fix: "finished operations are deleted after 14 days, or earlier if there are many"}
}

// mustListOperation refuses callers who may list the operations neither of an operation's scope,
// nor of resources of its kind there.
func (s *Service) mustListOperation(ctx context.Context, v *authz.ReservedView, caller *Caller, op *Operation) error {
	c, err := s.catalogueAt(v)
	if err != nil {
		return err
	}
	scope := op.scope(v)
	if kind, ok := c.Kind(op.Resource.Kind); ok && scope != op.Resource {
		if ok, err := caller.allows(ctx, v, kind.Permissions+".listOperations", scope); err != nil || ok {
			return err
		}
	}
	return s.mustGet(ctx, v, caller, scope, "listOperations")
}

// Operations lists the changes of a resource and the deletions of its direct children, newest
// first.
func (s *Service) Operations(ctx context.Context, call *Call, on Resource, p Page) ([]*Operation, string, error) {
	l, err := s.list(ctx, call, p, "operations "+on.String())
	if err != nil {
		return nil, "", err
	}
	if err := l.must(ctx, on, "listOperations"); err != nil {
		return nil, "", err
	}
	to := on.subject()
	var ids []string
	for t := range l.view.Tuples(tuple.Filter{Type: operationType, Relation: onRelation, SubjectType: to.Type, SubjectID: to.ID}) {
		ids = append(ids, t.Object.ID)
	}
	from, upTo, next := l.cut(len(ids))
	var out []*Operation
	for _, id := range ids[from:upTo] {
		var op Operation
		if found, err := load(l.view, operationKey(id), &op); err != nil {
			return nil, "", err
		} else if found {
			out = append(out, &op)
		}
	}
	return out, next, nil
}
