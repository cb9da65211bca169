package guard

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/proto/codec"
)

// maxUncountedResponses is how many unread responses a finished call may leave queued free of charge. Small
// responses are not charged individually, but many of them add up. A call that leaves more responses is
// charged streamWindow bytes, which is roughly the most that gRPC queues for one stream.
const maxUncountedResponses = 4

// An outgoing is an encoded response whose memory stays charged to its call until gRPC frees it. gRPC keeps a
// response until the client is ready to read it, which may never happen. To learn when the response is freed,
// this type wraps the buffer and tracks its reference count.
type outgoing struct {
	mem.Buffer
	call *call
	// data is the slice that is passed to gRPC. Its only element points back to this struct.
	data mem.BufferSlice
	// held is the number of budget bytes reserved for this response.
	held int64
	refs atomic.Int32
	// wasFreed is true once Free has been called.
	wasFreed   atomic.Bool
	isReleased atomic.Bool
}

// outgoingCodec is the gRPC server's codec. Responses reach it already encoded, as values of *outgoing.
type outgoingCodec struct{ codec.Codec }

func (outgoingCodec) Marshal(v any) (mem.BufferSlice, error) {
	o, ok := v.(*outgoing)
	if !ok {
		return nil, fmt.Errorf("a response of type %T has bypassed the guard", v)
	}
	return o.data, nil
}

// encode encodes a response and charges it to the caller's memory budget. The result must be passed to gRPC
// or freed.
func (c *call) encode(response any) (*outgoing, error) {
	data, err := c.marshal(response)
	if err != nil {
		return nil, err
	}
	// A pre-encoded response is shared by many calls, so none of them is charged for it.
	if _, isShared := response.(codec.Encoded); isShared {
		return c.newOutgoing(data, 0)
	}
	return c.newOutgoing(data, data.Len())
}

// newOutgoing wraps an encoded response for sending, and charges the given size to the caller's memory
// budget. It takes ownership of data, which must consist of exactly one buffer.
func (c *call) newOutgoing(data mem.BufferSlice, size int) (*outgoing, error) {
	held, err := c.acquireResponse(size)
	if err != nil {
		data.Free()
		return nil, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasEnded { // the handler returned while another of its goroutines was sending
		c.pool.responseBytes.Release(c.owner, held)
		data.Free()
		return nil, errCanceled
	}

	c.responseBytes += held
	c.unsent++
	if c.method.IsStream && c.unsent == 1 {
		c.unreadSince = time.Now()
	}

	// A unary call has only one response, so it can use c.response and avoid an allocation.
	o := &c.response
	if c.method.IsStream {
		o = new(outgoing)
	}
	o.Buffer = data[0]
	o.call = c
	o.data = data
	o.held = held
	o.refs.Store(1)
	data[0] = o
	return o, nil
}

// marshal encodes a response into exactly one buffer.
//
// For watch and audit streams, it also charges the encoding time to the caller. These streams are not
// otherwise charged for CPU time, and their responses can be much larger than their requests.
func (c *call) marshal(response any) (mem.BufferSlice, error) {
	if c.method.Kind == KindLongStream && c.method.Scopes&(authz.ScopeWatch|authz.ScopeAudit) != 0 {
		defer c.beginWork(0).End()
	}
	return codec.Codec{}.Marshal(response)
}

// acquireResponse reserves memory for a response of the given size, and returns the number of bytes reserved.
// If the caller's share is exhausted, most calls fail. A stream waits instead, and a write is allowed to
// exceed the share.
func (c *call) acquireResponse(size int) (held int64, err error) {
	budget := c.pool.responseBytes
	if size <= smallMessage {
		return 0, nil
	}
	held = budget.weight(c.owner, size)
	switch {
	case c.method.Kind == KindWrite:
		// The write has already been applied, so its response must be sent even if it exceeds the budget.
		budget.Force(c.owner, held)
	case c.method.IsStream:
		err = budget.exchange(c, c.method.maxStall, c.owner, 0, held)
		if e := (*authz.Error)(nil); errors.As(err, &e) && e.Reason == budget.reason {
			e.Reason = apierr.SlowReader
			e.Fix = "read faster or request less"
		}
	default:
		err = budget.take(c.owner, held)
	}
	return held, err
}

// holdInnerResponse reserves memory for the response of a gRPC method that was called over HTTP. The memory
// is charged to the HTTP request until that request ends or releaseInnerResponse is called.
func (c *call) holdInnerResponse(response any) (held int64, err error) {
	const copies = 3 // one copy for the message, and two for its longer JSON encoding
	m, _ := response.(proto.Message)
	held, err = c.acquireResponse(copies * proto.Size(m))
	if err == nil && held > 0 {
		c.outer.mu.Lock()
		defer c.outer.mu.Unlock()
		c.outer.responseBytes += held
		if c.outer.hasEnded { // the client is gone
			c.outer.releaseResponsesLocked()
		}
	}
	return held, err
}

// releaseInnerResponse releases bytes that holdInnerResponse reserved. The HTTP request must still be open.
func (c *call) releaseInnerResponse(held int64) {
	c.outer.mu.Lock()
	defer c.outer.mu.Unlock()
	c.outer.responseBytes -= held
	c.pool.responseBytes.Release(c.owner, held)
}

func (o *outgoing) Ref() {
	o.refs.Add(1)
	o.Buffer.Ref()
}

// Free drops a reference to the response, and releases its reserved memory when the last reference is gone.
//
// gRPC first calls Free after queuing the message. If the stream has already ended by then, gRPC may drop the
// message without calling Free again. In that case, the first call releases the memory.
func (o *outgoing) Free() {
	isDropped := !o.wasFreed.Swap(true) && o.call.transport.Context().Err() != nil
	o.Buffer.Free()
	if (o.refs.Add(-1) == 0 || isDropped) && !o.isReleased.Swap(true) {
		o.call.releaseResponse(o.held, isDropped)
	}
}

// releaseResponse releases the bytes reserved for a response that gRPC has freed. If this was the last queued
// response and the handler has returned, it also releases the call's remaining resources. A response that gRPC has
// dropped is no sign that the client is reading.
func (c *call) releaseResponse(held int64, isDropped bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasEnded && !c.isLingering { // everything was released when the connection closed
		return
	}
	c.responseBytes -= held
	c.pool.responseBytes.Release(c.owner, held)
	c.unsent--
	if c.unsent > 0 && !isDropped {
		c.unreadSince = time.Now()
	}

	if c.unsent == 0 && c.hasEnded {
		c.releaseResponsesLocked()
	}
}
