package guard

import (
	"context"
	"encoding/binary"
	"io"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

// hugeMessage is the message size, in bytes, from which a call must get a scheduler slot before decoding.
// Decoding such a message can take a few milliseconds and cannot be preempted.
const hugeMessage = 256 << 10

// beginWork starts charging CPU time for a message that is about to be decoded. The size is the message's
// uncompressed size. beginWork may block until the scheduler has a slot. The caller must pass the returned
// task to endDecoding.
//
// Most calls use one task from their first message until they end. A long-lived stream gets a new task for
// each message, because it is mostly idle and may use several goroutines. Health checks get a nil task, so
// that the scheduler never delays them.
func (c *call) beginWork(size int) *work.Task {
	switch {
	case c.pool == c.server.pools.probes, c.pool == c.server.pools.health:
		return nil
	case c.method.Kind == KindLongStream:
		t := new(work.Task)
		t.InitFrom(&c.task)
		t.BeginMessage(c, size)
		return t
	case c.method.isUpload && c.task.IsActive():
		c.task.Resume(c)
	default:
		c.task.BeginMessage(c, size)
	}
	return &c.task
}

// prepareDecoding waits until the scheduler allows t to decode a message of the given size. It returns an
// error if the call has been canceled by then.
func (c *call) prepareDecoding(t *work.Task, size int) error {
	var err error
	if size >= hugeMessage {
		err = t.AcquireToDecode(c)
	} else if c.Context.Err() != nil {
		// The test above uses c.Context.Err, because calling c.Err would eventually start the deadline timer.
		err = context.Cause(c)
	}
	if err != nil {
		return authz.WorkError(err)
	}
	return nil
}

// chargeEarly tries to find the tenant in a large message before it is decoded, and charges t's CPU time to
// that tenant. Otherwise the decoding would be charged to the API key, and tenants that share a key would
// delay each other.
func (c *call) chargeEarly(t *work.Task, data mem.BufferSlice) {
	if data.Len() < work.LargeMessage {
		return
	}
	switch m := c.method; {
	case m.Tenant == CallerTenant:
		c.chargeTenant(t, Tenant(c))
	case len(m.tenantPath) == 1:
		if name := findTenant(data, m.tenantPath[0].Number()); name != "" {
			c.chargeTenant(t, name)
		}
	}
}

// maxSkippedFields limits how many fields findTenant scans.
const maxSkippedFields = 64

// findTenant extracts the tenant name from an encoded protobuf message, given its field number. It does not
// decode the other fields. It returns "" if the field is not among the first maxSkippedFields fields, or is
// too long to be a tenant name.
func findTenant(message mem.BufferSlice, want protowire.Number) string {
	r := message.Reader()
	defer r.Close()
	for range maxSkippedFields {
		tag, tagErr := binary.ReadUvarint(r)
		length, lengthErr := binary.ReadUvarint(r)
		number, kind := protowire.DecodeTag(tag)
		switch {
		case tagErr != nil || lengthErr != nil:
			return ""
		case kind == protowire.VarintType:
			// A varint field has no length prefix. The number just read was its value, so there is nothing to
			// skip.
		case kind != protowire.BytesType || length > uint64(r.Remaining()):
			return ""
		case number != want:
			_, _ = r.Discard(int(length)) // the message is long enough
		case length > store.MaxTenantName:
			return ""
		default:
			name := make([]byte, length)
			_, _ = io.ReadFull(r, name) // the message is long enough
			return string(name)
		}
	}
	return ""
}

// chargeTenant charges the remaining CPU time of t to the named tenant, if that tenant exists and the caller
// may use it.
func (c *call) chargeTenant(t *work.Task, name string) {
	hasTenant := c.server.HasTenant
	if hasTenant != nil && !tenantname.Name(name).IsReserved() && c.caller.Privileges.MayUse(name) && hasTenant(name) {
		t.Serve(c, name)
	}
}

// ChargeTenant charges the remaining CPU time of the task in ctx to the named tenant, if that tenant exists
// and the caller may use it. The handler of a long-lived stream calls it before converting a large message.
func ChargeTenant(ctx context.Context, name string) { callOf(ctx).chargeTenant(work.Of(ctx), name) }

// endDecoding must be called once a message has been decoded, with the task that beginWork returned. If the
// task was created just for this message, endDecoding ends it. Otherwise it only releases the task's
// scheduler slot.
func (c *call) endDecoding(t *work.Task) {
	if t == &c.task {
		t.ReleaseSlot()
	} else {
		t.End()
	}
}
