package guard

import (
	"errors"
	"fmt"
	"sync/atomic"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/proto/codec"
)

// maxUncountedResponses is the number of unread responses that a finished call may leave behind for
// free. Small responses are not counted one by one. So a call that leaves more is charged streamWindow
// bytes, which is about the most that gRPC queues for a stream.
const maxUncountedResponses = 4

// An outgoing is an encoded response that counts against its call until gRPC frees it. gRPC keeps it
// until the client's flow control lets it pass, which may be never. To learn when that happens, an
// outgoing wraps the response's buffer and follows its reference count.
type outgoing struct {
	mem.Buffer
	call *call
	// data is what gRPC gets from the codec. Its only element is this outgoing.
	data mem.BufferSlice
	// held is what the call holds of the byte budget for this response.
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

// encode encodes a response and counts it against the caller's share. The result must be passed to gRPC
// or freed.
func (c *call) encode(response any) (*outgoing, error) {
	data, err := c.marshal(response)
	if err != nil {
		return nil, err
	}
	// The bytes of an already encoded response are shared by many calls, so no call is charged for them.
	if _, isShared := response.(codec.Encoded); isShared {
		return c.newOutgoing(data, 0)
	}
	return c.newOutgoing(data, data.Len())
}

// newOutgoing takes over data, which has exactly one buffer, and counts size bytes against the caller's share.
func (c *call) newOutgoing(data mem.BufferSlice, size int) (*outgoing, error) {
	held, err := c.acquireResponse(size)
	if err != nil {
		data.Free()
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasEnded { // another goroutine of the handler was still sending
		c.pool.responseBytes.Release(c.owner, held)
		data.Free()
		return nil, errCanceled
	}
	c.responseBytes += held
	c.unsent++
	// A unary call has only one response, whose outgoing is part of the call.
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

// marshal encodes a response into exactly one buffer. A stream of changes or audit records has no active task, and
// its responses can be much larger than its request, so marshal charges their encoding itself.
func (c *call) marshal(response any) (mem.BufferSlice, error) {
	if c.method.Kind == KindLongStream && c.method.Scopes&(authz.ScopeWatch|authz.ScopeAudit) != 0 {
		defer c.beginWork(0).End()
	}
	return codec.Codec{}.Marshal(response)
}

// acquireResponse counts a response of size bytes against the caller's share, and returns the amount that
// it has counted. If the share is used up, a write proceeds, other streams wait, and other calls fail.
func (c *call) acquireResponse(size int) (held int64, err error) {
	budget := c.pool.responseBytes
	if size <= smallMessage {
		return 0, nil
	}
	held = budget.weight(c.owner, size)
	switch {
	case c.method.Kind == KindWrite:
		// The change has happened, so the client must learn about it.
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

// holdInnerResponse counts the response of an inner call against the outer call. It counts until the HTTP
// request ends, or until releaseInnerResponse is called.
func (c *call) holdInnerResponse(response any) (held int64, err error) {
	const copies = 3 // one for the message, and two for its JSON, which is longer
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

// releaseInnerResponse returns what holdInnerResponse has counted, while the HTTP request is still open.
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

// Free drops a reference, and releases the response with the last one. gRPC calls Free for the first time
// when it has queued the message. If the stream has already ended by then, gRPC may drop the message
// without calling Free again, so in that case the first call releases it.
func (o *outgoing) Free() {
	isDropped := !o.wasFreed.Swap(true) && o.call.transport.Context().Err() != nil
	o.Buffer.Free()
	if (o.refs.Add(-1) == 0 || isDropped) && !o.isReleased.Swap(true) {
		o.call.releaseResponse(o.held)
	}
}

// releaseResponse returns the bytes of a response that gRPC has freed. After the last response of a
// lingering call, it releases the call.
func (c *call) releaseResponse(held int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasEnded && !c.isLingering { // everything was released when the connection closed
		return
	}
	c.responseBytes -= held
	c.pool.responseBytes.Release(c.owner, held)
	c.unsent--
	if c.unsent == 0 && c.hasEnded {
		c.releaseResponsesLocked()
	}
}
