package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// A Precondition makes a write fail if some data has changed since a consistency token. Create one with
// [UpdatesUnchangedSince], [RelationUnchanged] or [SchemaUnchangedSince]. An empty token or the zero
// Precondition makes the write fail.
type Precondition struct{ message *pb.Precondition }

// RelationUnchanged returns a precondition that holds if no tuple with this object and relation has changed
// after the given consistency token.
func RelationUnchanged(o tuple.Object, relation, since string) Precondition {
	unchanged := &pb.Precondition_RelationUnchanged{Object: tuplepb.Object(o), Relation: relation, Since: since}
	return Precondition{&pb.Precondition{Condition: &pb.Precondition_RelationUnchanged_{RelationUnchanged: unchanged}}}
}

// SchemaUnchangedSince returns a precondition that holds if the schema has not changed after the given
// consistency token.
func SchemaUnchangedSince(since string) Precondition {
	return Precondition{&pb.Precondition{Condition: &pb.Precondition_SchemaUnchangedSince{SchemaUnchangedSince: since}}}
}

// UpdatesUnchangedSince returns a precondition that holds if none of the tuples in the write has been written
// or deleted after the given consistency token.
func UpdatesUnchangedSince(since string) Precondition {
	return Precondition{&pb.Precondition{Condition: &pb.Precondition_UpdatesUnchangedSince{UpdatesUnchangedSince: since}}}
}

// A WriteRequest changes up to 10,000 tuples atomically. No two tuples may have the same object, relation and
// subject.
//
// IfExists, IfAbsent, Preconditions and IfAllowed hold up to 100 conditions in total. The write takes effect
// only if all of them hold. An empty non-nil list of conditions is an error, because it would guard nothing.
// Initialize a computed list with a literal such as []Check{} or with make, so that it cannot be nil by
// accident.
type WriteRequest struct {
	// Tenant is the tenant to change. The default is Config.Tenant.
	Tenant string

	// Create holds tuples to add. The write fails if one of them exists.
	Create []tuple.Tuple
	// Touch holds tuples to upsert. If a tuple already exists, its caveat and expiry are replaced.
	Touch []tuple.Tuple
	// Delete holds tuples to delete. They need not exist.
	Delete []tuple.Tuple
	// Replace holds tuples to upsert, like Touch. It also deletes all other tuples with the same object and
	// relation, unless they are part of this write.
	Replace []tuple.Tuple

	// IfExists requires that each filter matches a tuple.
	IfExists []tuple.Filter
	// IfAbsent requires that no filter matches a tuple.
	IfAbsent []tuple.Filter
	// Preconditions require that tuples or the schema have not changed since a consistency token.
	Preconditions []Precondition
	// IfAllowed makes this an authorized write, which commits only if each check is allowed on the data
	// immediately before the write. If a check is denied or conditional, the write fails with
	// ReasonNotAllowed. The key also needs the scope "check".
	//
	// The checks use the write's tenant and the latest data. It is an error if a check names another tenant,
	// has the consistency Exactly, or sets ContextualRelations.
	IfAllowed []Check

	// MetadataJSON is an optional JSON object of up to 65,000 bytes. Watches return it with the changes.
	MetadataJSON string

	// RequestID is a UUIDv7 that makes the write idempotent: it takes effect only once, no matter how often
	// it is retried.
	//
	// By default, Write generates an ID, and corrects its timestamp if the local clock differs from the
	// cluster's. Set and store the ID yourself if another process may have to retry the write. Write never
	// replaces an ID that you set.
	RequestID string

	// SyncFence is the fencing token for a write by a sync, and zero for other writes. It must be the next
	// token in the sync's current registration, or the write fails with ReasonSyncFenced. Syncs are beta; see
	// package syncclient.
	SyncFence SyncFence

	// AllowOlderModels applies only to tenants that are OpenFGA stores. It accepts tuples that the newest
	// authorization model does not allow, provided that an older model allows them or that tuples of their
	// kind were migrated into the store. Set it to restore tuples that were deleted or exported. Deletions do
	// not need it.
	//
	// Such a tuple has no effect under the newest model, even if it is meant to revoke access.
	AllowOlderModels bool

	// AllowEpochExpiry accepts tuples that expire in 1970. By default the server rejects them, except in
	// Delete: such a time usually comes from a wrong time unit, and the expired tuple would replace a permanent
	// ban. Set it only to copy or restore tuples exactly as they were stored. It is beta.
	AllowEpochExpiry bool
}

// A SyncFence is a fencing token that keeps an outdated instance of a sync from writing. It identifies one
// registration of the sync, and one write within that registration. Syncs are beta; see package syncclient.
type SyncFence struct {
	Name, RegistrationID string
	// Sequence is 0 for the registration itself, and increases by one with each successful write.
	Sequence uint64
}

// Next returns the fence for the write that follows f.
func (f SyncFence) Next() SyncFence {
	f.Sequence++
	return f
}

// A WriteResult describes what a write did. Use the counts to notice, for example, that a revocation found
// nothing to delete.
type WriteResult struct {
	// ConsistencyToken is the consistency token of the first view that includes the change.
	ConsistencyToken string
	// Created counts the written tuples that did not exist or had expired.
	Created int
	// Changed counts the tuples whose caveat, context or expiry was replaced.
	Changed int
	// Deleted counts the deleted tuples, including those that Replace deleted.
	Deleted int
	// Unchanged counts the updates that had no effect, such as deleting a tuple that does not exist.
	Unchanged int
}

// Write changes tuples atomically. When it returns without an error, the change is durable. A write without
// tuples and conditions changes nothing, and its result has no token.
//
// If a server fails or the outcome is unknown, Write retries with the same request ID until ctx ends, or for
// Config.Timeout if ctx has no deadline. After an *Error with ReasonUnknownOutcome, the change may or may not
// take effect. After any other error, this call has had no effect, although an earlier call with the same
// RequestID may have succeeded.
//
// Error.Field identifies the offending element, such as "updates[2]" or "preconditions[0]". Updates are
// numbered consecutively across Create, Touch, Delete and Replace. Preconditions are numbered consecutively
// across IfExists, IfAbsent, Preconditions and IfAllowed.
func (c *Client) Write(ctx context.Context, r WriteRequest) (WriteResult, error) {
	updates := make([]*pb.Update, 0, len(r.Create)+len(r.Touch)+len(r.Delete)+len(r.Replace))
	add := func(operation pb.Update_Operation, tuples []tuple.Tuple) {
		for _, t := range tuples {
			updates = append(updates, &pb.Update{Operation: operation, Tuple: tuplepb.Tuple(t)})
		}
	}
	add(pb.Update_OPERATION_CREATE, r.Create)
	add(pb.Update_OPERATION_TOUCH, r.Touch)
	add(pb.Update_OPERATION_DELETE, r.Delete)
	add(pb.Update_OPERATION_REPLACE, r.Replace)
	return InternalOf(c).Write(ctx, r, updates)
}

// Write is like [Client.Write], but takes an ordered list of updates. The tuple lists in r are ignored.
func (in Internal) Write(ctx context.Context, r WriteRequest, updates []*pb.Update) (WriteResult, error) {
	c := in.client
	message, err := c.writeMessage(&r, updates)
	if err != nil {
		return WriteResult{}, err
	}
	if len(updates) == 0 && len(message.GetPreconditions()) == 0 && r.SyncFence == (SyncFence{}) {
		return WriteResult{}, nil
	}

	reply := new(pb.WriteResponse)
	call := &unaryCall{method: pb.TupleService_Write_FullMethodName, request: message, reply: reply}
	err = c.send(ctx, call, staticMethod...)
	// If the server rejected the request ID's timestamp, retry with a new ID. That is safe only if no attempt
	// with the old ID can have taken effect, in this process or in another one.
	if err != nil && c.clock.Adjust(errorOf("", err).Cause) && r.RequestID == "" && !call.mayHaveApplied {
		message.RequestId = newRequestID(c.clock.Now())
		err = c.send(ctx, call, staticMethod...)
	}

	if err != nil {
		// An earlier attempt may have succeeded. So report an unknown outcome, unless the error proves that
		// the server looked up the request ID and found no earlier write.
		if call.mayHaveApplied && !failover.IsConclusive(errorOf("", err).Cause) {
			return WriteResult{}, unknownOutcome(err, "write", "retry it with the request ID "+message.GetRequestId())
		}
		return WriteResult{}, err
	}

	c.recordWrite(message.GetTenant(), reply.GetConsistencyToken())
	n := reply.GetCounts()
	return WriteResult{
		ConsistencyToken: reply.GetConsistencyToken(),
		Created:          int(n.GetCreated()),
		Changed:          int(n.GetChanged()),
		Deleted:          int(n.GetDeleted()),
		Unchanged:        int(n.GetUnchanged()),
	}, nil
}

func (c *Client) writeMessage(r *WriteRequest, updates []*pb.Update) (*pb.WriteRequest, error) {
	if err := cmp.Or(
		rejectEmpty("IfExists", r.IfExists), rejectEmpty("IfAbsent", r.IfAbsent),
		rejectEmpty("Preconditions", r.Preconditions), rejectEmpty("IfAllowed", r.IfAllowed),
	); err != nil {
		return nil, err
	}

	m := &pb.WriteRequest{Tenant: c.tenant(r.Tenant), RequestId: r.RequestID, MetadataJson: r.MetadataJSON, Updates: updates}
	m.AllowOlderModels = r.AllowOlderModels
	m.AllowEpochExpiry = r.AllowEpochExpiry

	for _, f := range r.IfExists {
		m.Preconditions = append(m.Preconditions, &pb.Precondition{Condition: &pb.Precondition_TuplesExist{TuplesExist: filterMessage(f)}})
	}
	for _, f := range r.IfAbsent {
		m.Preconditions = append(m.Preconditions, &pb.Precondition{Condition: &pb.Precondition_TuplesAbsent{TuplesAbsent: filterMessage(f)}})
	}
	for _, p := range r.Preconditions {
		m.Preconditions = append(m.Preconditions, p.message)
	}
	for i := range r.IfAllowed {
		field := fmt.Sprintf("preconditions[%d].allowed", len(m.Preconditions))
		allowed, err := c.allowedMessage(field, m.Tenant, &r.IfAllowed[i])
		if err != nil {
			return nil, err
		}
		m.Preconditions = append(m.Preconditions, &pb.Precondition{Condition: &pb.Precondition_Allowed_{Allowed: allowed}})
	}

	if r.SyncFence != (SyncFence{}) {
		m.SyncFence = &pb.SyncFence{Name: r.SyncFence.Name, RegistrationId: r.SyncFence.RegistrationID, Sequence: r.SyncFence.Sequence}
	}
	if m.RequestId == "" {
		m.RequestId = newRequestID(c.clock.Now())
	}
	return m, nil
}

// allowedMessage converts a check from WriteRequest.IfAllowed to a write precondition. If the check has a
// setting that preconditions do not support, it returns an error instead of silently ignoring the setting.
func (c *Client) allowedMessage(field, tenant string, check *Check) (*pb.Precondition_Allowed, error) {
	switch {
	case check.Tenant != "" && c.tenant(check.Tenant) != tenant:
		return nil, invalidField(field, fmt.Errorf("the check is for tenant %q, but the write is not; use the same tenant for both", check.Tenant))
	case check.Consistency.mode == exactly:
		return nil, invalidField(field, errors.New("a check in IfAllowed cannot read an earlier revision; omit its Consistency"))
	case len(check.ContextualRelations) > 0:
		return nil, invalidField(field, errors.New("a check in IfAllowed does not support ContextualRelations; send it with Check instead"))
	}
	contextJSON, err := contextText(field+".context_json", check.Context)
	if err != nil {
		return nil, err
	}
	return &pb.Precondition_Allowed{
		Object:           tuplepb.Object(check.Object),
		Permission:       check.Permission,
		Subject:          tuplepb.Subject(check.Subject),
		ContextJson:      contextJSON,
		ContextualTuples: tuplepb.Tuples(check.ContextualTuples),
	}, nil
}

// newRequestID returns a UUIDv7 with the given time.
func newRequestID(now time.Time) string {
	var id [16]byte
	_, _ = rand.Read(id[:]) // It never fails.
	// The first 6 bytes are Unix milliseconds, and the next 4 bits are the version.
	random := binary.BigEndian.Uint16(id[6:]) & 0x0fff
	binary.BigEndian.PutUint64(id[:], uint64(now.UnixMilli())<<16|0x7000|uint64(random))
	// The next 2 bits are the variant of RFC 9562.
	id[8] = 0x80 | id[8]&0x3f
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}
