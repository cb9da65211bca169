package guard

import (
	"context"
	"strings"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
)

// largeMessage is the size in bytes from which decoding a request needs a slot of the scheduler. Decoding
// cannot pause, and takes up to a few milliseconds for this size.
const largeMessage = 256 << 10

// beginWork is called when a request or a message of a stream has arrived, before it is decompressed and
// decoded. It may wait for a short slot. It returns the task of this work, which the caller passes to endDecoding.
//
// A call has one task from its first message until it ends. A long stream has a task for each message
// instead, because it mostly waits, and several goroutines may work for it. Health probes have none, so that
// nothing delays them.
func (c *call) beginWork() *work.Task {
	switch {
	case c.pool == c.server.pools.probes:
		return nil
	case c.method.Kind == KindLongStream:
		t := new(work.Task)
		t.InitFrom(&c.task)
		t.Begin(c)
		return t
	case c.method.isUpload && c.task.IsActive():
		c.task.Resume(c)
	default:
		c.task.Begin(c)
	}
	return &c.task
}

// prepareDecoding waits until t may decode size bytes. It fails if the client has left by then.
func (c *call) prepareDecoding(t *work.Task, size int) error {
	var err error
	if size >= largeMessage {
		err = t.AcquireToDecode(c)
	} else if c.Context.Err() != nil {
		// Asking the parent does not bring the call closer to starting its timer.
		err = context.Cause(c)
	}
	if err != nil {
		return authz.WorkError(err)
	}
	return nil
}

// minEarlyCharge is the size in bytes from which a message is charged to its tenant before it is decoded.
const minEarlyCharge = 512

// chargeEarly charges t to the tenant of a message that is about to be decoded, if that tenant is easy to find.
// Otherwise the tenants behind one key would wait for each other's decoding. Most encoders write fields in the
// order of their numbers, and the tenant is usually the first.
func (c *call) chargeEarly(t *work.Task, data mem.BufferSlice) {
	if data.Len() < minEarlyCharge {
		return
	}
	t.NoteLarge()
	switch m := c.method; {
	case m.Tenant == CallerTenant:
		c.chargeTenant(t, Tenant(c))
	case len(m.tenantPath) == 1:
		if name := firstField(data[0].ReadOnlyData(), m.tenantPath[0].Number()); name != "" {
			c.chargeTenant(t, name)
		}
	}
}

// firstField returns a string field if it is the first field in head, which is the beginning of an encoded
// message. Otherwise it returns "".
func firstField(head []byte, want protowire.Number) string {
	number, kind, tagBytes := protowire.ConsumeTag(head)
	if tagBytes < 0 || number != want || kind != protowire.BytesType {
		return ""
	}
	value, _ := protowire.ConsumeString(head[tagBytes:]) // empty if the value is cut off
	return value
}

// chargeTenant charges the rest of t to a tenant, if that tenant exists and the caller may use it.
func (c *call) chargeTenant(t *work.Task, name string) {
	hasTenant := c.server.HasTenant
	if hasTenant != nil && !strings.HasPrefix(name, "_") && c.caller.Rights.Reaches(name) && hasTenant(name) {
		t.Serve(c, name)
	}
}

// ChargeTenant charges the rest of the task of ctx to a tenant, if that tenant exists and the caller may use it.
// The handler of a long stream calls it before it translates a large message.
func ChargeTenant(ctx context.Context, name string) { callOf(ctx).chargeTenant(work.Of(ctx), name) }

// endDecoding is called with the result of beginWork when the message has been decoded.
func (c *call) endDecoding(t *work.Task) {
	if t == &c.task {
		t.ReleaseSlot()
	} else {
		t.End()
	}
}
