package guard

import (
	"errors"
	"fmt"
	"sync/atomic"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/proto/codec"
)

// maxUncountedResponses is the number of unread responses that a finished call may leave behind. With
// more, it counts as all that gRPC queues for a stream, because small messages are not counted singly.
const maxUncountedResponses = 4

// An outgoing is an encoded response. gRPC keeps it until the client's flow control lets it pass,
// which may be never, and then frees it. Until then, it counts against its call.
type outgoing struct {
	mem.Buffer
	call       *call
	data       mem.BufferSlice // contains only this
	held       int64
	refs       atomic.Int32
	wasFreed   atomic.Bool // at least once
	isReleased atomic.Bool
}

// outgoingCodec passes an outgoing to gRPC.
type outgoingCodec struct{ codec.Codec }

func (outgoingCodec) Marshal(v any) (mem.BufferSlice, error) {
	o, ok := v.(*outgoing)
	if !ok {
		return nil, fmt.Errorf("a response of type %T has bypassed the guard", v)
	}
	return o.data, nil
}

// encode encodes and counts a response. The caller must pass it to gRPC.
func (c *call) encode(response any) (*outgoing, error) {
	data, err := codec.Codec{}.Marshal(response) // one buffer
	if err != nil {
		return nil, err
	}
	size := data.Len()
	if _, isShared := response.(codec.Encoded); isShared {
		size = 0
	}
	held, err := c.acquireResponse(size)
	if err != nil {
		data.Free()
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasEnded { // another goroutine of the handler was still sending
		c.pool.responseBytes.release(c.id, held)
		data.Free()
		return nil, errCanceled
	}
	c.responseBytes += held
	c.unsent++
	o := &c.response
	if c.method.IsStream {
		o = new(outgoing)
	}
	o.Buffer, o.call, o.data, o.held = data[0], c, data, held
	o.refs.Store(1)
	data[0] = o
	return o, nil
}

func (c *call) acquireResponse(size int) (held int64, err error) {
	bytes := c.pool.responseBytes
	switch held = bytes.weight(size); {
	case held == 0:
	case c.method.IsStream: // a response that waits is in memory, too
		err = bytes.await(c, c.id, held, bytes.max/2, c.method.maxStall)
		if e := (*authz.Error)(nil); errors.As(err, &e) && e.Reason == bytes.reason {
			e.Reason, e.Fix = apierr.SlowReader, "read faster or request less"
		}
	case c.method.Kind == KindWrite: // the change has happened
		bytes.force(c.id, held)
	default:
		err = bytes.acquire(c.id, held)
	}
	return held, err
}

// holdInnerResponse counts a response for an HTTP client until the request ends, or until releaseTranscoded.
func (c *call) holdInnerResponse(response any) (held int64, err error) {
	const copies = 3 // the message, and its longer JSON
	m, _ := response.(proto.Message)
	held, err = c.acquireResponse(copies * proto.Size(m))
	if err == nil && held > 0 {
		c.outer.mu.Lock()
		defer c.outer.mu.Unlock()
		if c.outer.responseBytes += held; c.outer.hasEnded { // the client is gone
			c.outer.releaseResponsesLocked()
		}
	}
	return held, err
}

// releaseInnerResponse returns the bytes of a response while the HTTP request is open.
func (c *call) releaseInnerResponse(held int64) {
	c.outer.mu.Lock()
	defer c.outer.mu.Unlock()
	c.outer.responseBytes -= held
	c.pool.responseBytes.release(c.id, held)
}

func (o *outgoing) Ref() {
	o.refs.Add(1)
	o.Buffer.Ref()
}

// Free is first called when gRPC has queued the message. If the stream has ended by then, gRPC may
// drop the message without another call.
func (o *outgoing) Free() {
	isDropped := !o.wasFreed.Swap(true) && o.call.transport.Context().Err() != nil
	o.Buffer.Free()
	if (o.refs.Add(-1) == 0 || isDropped) && !o.isReleased.Swap(true) {
		o.call.releaseResponse(o.held)
	}
}

func (c *call) releaseResponse(held int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasEnded && !c.isLingering { // its connection is closed
		return
	}
	c.responseBytes -= held
	c.pool.responseBytes.release(c.id, held)
	if c.unsent--; c.unsent == 0 && c.hasEnded {
		c.releaseResponsesLocked()
	}
}
