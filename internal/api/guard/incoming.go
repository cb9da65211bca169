package guard

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/proto/codec"
)

// An incoming is a message that is being received. The guard gives it to gRPC in place of
// the message, and gRPC passes it to the codec: only the codec knows the size of the message
// before it is decoded.
type incoming struct {
	into    any
	ctx     context.Context // names the caller for bytes
	bytes   *requestBytes
	most    int                 // bytes that the message may have; 0 = as many as gRPC receives
	wait    func(n int64) error // for bytes; nil = it is refused if there are none
	held    int64               // of bytes
	refused error               // why it was not decoded; it has no bytes then
}

// maxUnweighed bounds the messages that are not counted: those of Bare services and of gRPC health.
// Each 2 bytes of a request can become an object of 100 bytes.
const maxUnweighed = 256 << 10

// countingCodec is pemba's codec. It counts the bytes of messages that are an incoming, and
// limits the size of all others.
type countingCodec struct{ codec.Codec }

func (c countingCodec) Unmarshal(data mem.BufferSlice, v any) error {
	in, ok := v.(*incoming)
	if !ok {
		if n := data.Len(); n > maxUnweighed {
			return fmt.Errorf("the message has %d bytes; the limit of this service is %d", n, maxUnweighed)
		}
		return c.Codec.Unmarshal(data, v)
	}
	if !in.weigh(data.Len()) {
		return nil // gRPC would make INTERNAL of an error
	}
	most := objectsIn(in.most)
	if m, ok := in.into.(proto.Message); ok && codec.HasMore(m, data, most) {
		in.refused = tooManyObjects(most)
		return nil
	}
	err := codec.Codec{RefuseUnknown: true}.Unmarshal(data, in.into)
	if unknown, ok := err.(*codec.UnknownFieldError); ok {
		in.refused = &authz.Error{Code: authz.Invalid, Reason: "UNKNOWN_FIELD", Message: unknown.Error(), Fix: "omit the field, or upgrade the server"}
		return nil
	}
	return err
}

// weigh counts the bytes of the message, or sets refused.
func (in *incoming) weigh(size int) bool {
	if in.most > 0 && size > in.most {
		in.refused = tooLarge(size, in.most)
		return false
	}
	if n := in.bytes.weight(size); n > 0 {
		if in.refused = in.admit(n); in.refused != nil {
			return false
		}
		in.held = n
	}
	return true
}

func (in *incoming) admit(n int64) error {
	switch {
	case in.wait != nil:
		return in.wait(n)
	case !in.bytes.take(in.ctx, n):
		return in.bytes.exhausted()
	}
	return nil
}

// A unaryCall receives the message of one unary call. It is reused, so that the
// guard allocates nothing for it.
type unaryCall struct {
	incoming
	decode  func(any) error // gRPC's
	slow    *SlowCall
	receive func(any) error // receiveMessage of this call
}

var unaryCalls = sync.Pool{New: func() any {
	c := &unaryCall{}
	c.receive = c.receiveMessage
	return c
}}

func newUnaryCall(ctx context.Context, bytes *requestBytes, most int, decode func(any) error, slow *SlowCall) *unaryCall {
	c := unaryCalls.Get().(*unaryCall)
	c.ctx, c.bytes, c.most, c.decode, c.slow = ctx, bytes, most, decode, slow
	return c
}

func (c *unaryCall) receiveMessage(into any) error {
	c.into = into
	err := c.decode(&c.incoming)
	c.slow.Received(into)
	if c.refused != nil {
		return c.refused
	}
	return err
}

// end returns the bytes of the message. c must not be used afterwards.
func (c *unaryCall) end() {
	c.bytes.give(c.ctx, c.held)
	c.incoming, c.decode, c.slow = incoming{}, nil, nil
	unaryCalls.Put(c)
}

// A countedStream is a stream whose messages are counted. Each message counts until an
// answer to it is sent. So requests do not pile up, even if a client does not wait for
// answers or does not read them. Without free bytes, the stream receives nothing, and flow
// control stops the client.
type countedStream struct {
	grpc.ServerStream
	ctx      context.Context
	bytes    *requestBytes
	in       incoming // of RecvMsg, which one goroutine at a time calls
	slow     *SlowCall
	received atomic.Int64
	answered atomic.Int64 // never more than received

	holding atomic.Int32 // length of large
	mu      sync.Mutex
	large   []largeMessage // guarded by mu; received and not answered, in their order
	ended   bool           // guarded by mu
}

type largeMessage struct {
	number int64 // from 1
	bytes  int64
}

// newCountedStream returns stream with context ctx. patience bounds the wait for
// bytes.
func newCountedStream(stream grpc.ServerStream, ctx context.Context, bytes *requestBytes, patience time.Duration) *countedStream {
	s := &countedStream{ServerStream: stream, ctx: ctx, bytes: bytes}
	s.in = incoming{bytes: bytes, wait: func(n int64) error { return bytes.await(ctx, n, patience) }}
	return s
}

func (s *countedStream) Context() context.Context { return s.ctx }

func (s *countedStream) RecvMsg(m any) error {
	s.in.into, s.in.held, s.in.refused = m, 0, nil
	err := s.ServerStream.RecvMsg(&s.in)
	s.in.into = nil
	s.slow.Received(m)
	number := s.received.Add(1)
	if s.in.held > 0 {
		s.hold(largeMessage{number, s.in.held})
	}
	if s.in.refused != nil {
		return s.in.refused
	}
	return err
}

func (s *countedStream) hold(m largeMessage) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended { // the stream has ended before this message arrived
		s.bytes.give(s.ctx, m.bytes)
		return
	}
	s.large = append(s.large, m)
	s.holding.Store(int32(len(s.large)))
}

func (s *countedStream) SendMsg(m any) error {
	err := s.ServerStream.SendMsg(m)
	if n := s.answered.Load(); n < s.received.Load() {
		s.answered.CompareAndSwap(n, n+1)
	}
	if s.holding.Load() > 0 {
		s.settle(s.answered.Load())
	}
	return err
}

// settle returns the bytes of messages up to a number.
func (s *countedStream) settle(upto int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := 0
	for n < len(s.large) && s.large[n].number <= upto {
		s.bytes.give(s.ctx, s.large[n].bytes)
		n++
	}
	s.large = s.large[n:]
	s.holding.Store(int32(len(s.large)))
}

// end returns all bytes, because the handler has returned.
func (s *countedStream) end() {
	s.mu.Lock()
	s.ended = true
	s.mu.Unlock()
	s.settle(1<<63 - 1)
}
