package guard

import (
	"cmp"
	"encoding/binary"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
)

// A Batch sends its first message immediately. Each later write is batchGrowth times as large as the previous
// write, up to maxBatchBytes.
const (
	batchGrowth   = 4
	maxBatchBytes = 16 << 10
)

// A Batch buffers the responses of a stream that sends one small message per result. Passing a message to
// gRPC costs several times as much as computing and encoding a result, so a Batch combines many messages into
// one write. The client still receives the individual messages.
//
// The handler must call Flush before it returns, and before it sends on the stream directly.
type Batch struct {
	stream grpc.ServerStream
	call   *call
	// pending holds the encoded messages that have not been sent yet, each preceded by its gRPC frame header.
	pending []byte
	// limit is the length of pending, in bytes, that triggers a flush.
	limit int
}

// NewBatch returns a Batch that sends on a handler's stream.
func NewBatch(stream grpc.ServerStream) *Batch {
	return &Batch{stream: stream, call: callOf(stream.Context())}
}

// Send encodes m and sends it, possibly after buffering it. The caller may modify m after Send returns.
func (b *Batch) Send(m proto.Message) error {
	if b.call.protocol != protocolGRPC {
		return b.stream.SendMsg(m)
	}
	if b.pending == nil {
		// The last message usually overshoots the limit, so allocate a little extra.
		b.pending = make([]byte, 0, b.limit+b.limit/8)
	}
	// A gRPC frame header is a one-byte compression flag (0 here) followed by a four-byte length.
	const headerLen = 5
	start := len(b.pending) + headerLen
	extended, err := proto.MarshalOptions{}.MarshalAppend(append(b.pending, make([]byte, headerLen)...), m)
	if err != nil {
		return fmt.Errorf("encode response: %w", err)
	}
	b.pending = extended
	binary.BigEndian.PutUint32(b.pending[start-4:], uint32(len(b.pending)-start))
	if len(b.pending) < b.limit {
		return nil
	}
	return b.Flush()
}

// Flush sends the buffered messages.
func (b *Batch) Flush() error {
	c := b.call
	data := b.pending
	if len(data) == 0 {
		return nil
	}
	b.pending = nil
	b.limit = min(batchGrowth*len(data), maxBatchBytes)
	if err := c.checkSendAllowed(); err != nil {
		return err
	}
	response, err := c.newOutgoing(mem.BufferSlice{mem.SliceBuffer(data)}, len(data))
	if err != nil {
		return err
	}
	defer response.Free()
	return c.send(func() error {
		if !writeFramed(c.transport, response.data) {
			return cmp.Or[error](c.transport.Context().Err(), errCanceled)
		}
		return nil
	})
}
