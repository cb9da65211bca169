// Package codec provides a faster gRPC codec for protobuf. It handles the messages of checks, lists
// and Authorize with generated code, and all other messages with the protobuf library. The wire format
// is unchanged, so either side of a connection can use it alone.
// This package is not part of the supported API and may change in any version.
//
//	grpc.NewServer(grpc.ForceServerCodecV2(codec.Codec{}))
//	grpc.NewClient(addr, grpc.WithDefaultCallOptions(grpc.ForceCodecV2(codec.Codec{})))
//
// The strings of a decoded message all point into one copy of the encoded message. Keeping one string
// therefore keeps that whole copy in memory. The results in a list message also share one allocation.
package codec

import (
	"fmt"

	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	iampb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// Codec implements gRPC's "proto" codec. It is safe for concurrent use.
type Codec struct {
	// RejectUnknown makes Unmarshal return an *UnknownFieldError if a message of pemba's public APIs has
	// an unknown field. Servers set it, because a field from a newer client may restrict the request
	// and must not be ignored.
	RejectUnknown bool
}

var _ encoding.CodecV2 = Codec{}

// Name returns the content subtype, "proto".
func (Codec) Name() string { return "proto" }

// The generated interface is implemented by messages that have marshaling code from protoc-gen-go-vtproto.
type generated interface {
	proto.Message
	Reset()
	SizeVT() int
	MarshalToSizedBufferVT(b []byte) (int, error)
	UnmarshalVTUnsafe(b []byte) error
}

// messageOf returns v and its layout if v is a message that the codec handles with generated code.
// Otherwise it returns nil. Do not add recursive messages here: the generated decoder has no recursion
// limit, so a deeply nested message would overflow the stack and crash the process.
func messageOf(v any) (generated, *layout) {
	switch m := v.(type) {
	case *pb.CheckRequest:
		return m, checkRequest
	case *pb.CheckResponse:
		return m, checkResponse
	case *pb.BatchCheckRequest:
		return m, batchCheckRequest
	case *pb.BatchCheckResponse:
		return m, batchCheckResponse
	case *pb.StreamCheckRequest:
		return m, streamCheckRequest
	case *pb.StreamCheckResponse:
		return m, streamCheckResponse
	case *pb.ListObjectsResponse:
		return m, listObjectsResponse
	case *pb.ListSubjectsResponse:
		return m, listSubjectsResponse
	case *iampb.AuthorizeRequest:
		return m, authorizeRequest
	case *iampb.AuthorizeResponse:
		return m, authorizeResponse
	}
	return nil, nil
}

var (
	checkRequest         = layoutOf(&pb.CheckRequest{})
	checkResponse        = layoutOf(&pb.CheckResponse{})
	batchCheckRequest    = layoutOf(&pb.BatchCheckRequest{})
	batchCheckResponse   = layoutOf(&pb.BatchCheckResponse{})
	streamCheckRequest   = layoutOf(&pb.StreamCheckRequest{})
	streamCheckResponse  = layoutOf(&pb.StreamCheckResponse{})
	listObjectsResponse  = layoutOf(&pb.ListObjectsResponse{})
	listSubjectsResponse = layoutOf(&pb.ListSubjectsResponse{})
	authorizeRequest     = layoutOf(&iampb.AuthorizeRequest{})
	authorizeResponse    = layoutOf(&iampb.AuthorizeResponse{})
)

// Encoded is a message that is already in protobuf's binary format. Marshal passes it through, so a
// message for many receivers has to be encoded only once. Its bytes must not be modified.
type Encoded []byte

// Marshal encodes the message v in protobuf's binary format. It does not always detect strings that are
// not valid UTF-8. The receiver then reports the error.
func (Codec) Marshal(v any) (mem.BufferSlice, error) {
	if b, ok := v.(Encoded); ok {
		return mem.BufferSlice{mem.SliceBuffer(b)}, nil
	}
	if m, _ := messageOf(v); m != nil {
		b, pooled := newBuffer(m.SizeVT())
		if _, err := m.MarshalToSizedBufferVT(b); err != nil {
			return nil, err
		}
		return wrapBuffer(b, pooled), nil
	}
	m, ok := v.(proto.Message)
	if !ok {
		return nil, fmt.Errorf("encode: %T is not a protobuf message", v)
	}
	b, pooled := newBuffer(proto.Size(m))
	b, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(b[:0], m)
	if err != nil {
		return nil, err
	}
	return wrapBuffer(b, pooled), nil
}

// newBuffer returns a byte slice of the given size. If the slice comes from gRPC's buffer pool, it also
// returns the pointer needed to release it.
//
// Sizes from 32 KiB to 256 KiB bypass the pool. The pool would clear a whole 1 MiB buffer for them, which is
// slower than allocating.
func newBuffer(size int) (b []byte, pooled *[]byte) {
	if mem.IsBelowBufferPoolingThreshold(size) || (size > 32<<10 && size <= 256<<10) {
		return make([]byte, size), nil
	}
	pooled = mem.DefaultBufferPool().Get(size)
	return *pooled, pooled
}

// wrapBuffer wraps the results of newBuffer in a BufferSlice. Freeing it returns a pooled buffer to the pool.
func wrapBuffer(b []byte, pooled *[]byte) mem.BufferSlice {
	if pooled == nil {
		return mem.BufferSlice{mem.SliceBuffer(b)}
	}
	*pooled = b
	return mem.BufferSlice{mem.NewBuffer(pooled, mem.DefaultBufferPool())}
}

// Unmarshal decodes data into the message v. A BatchCheckRequest or BatchCheckResponse reuses the
// memory of an earlier message that was released with ReturnToVTPool. Input that the generated decoder
// cannot handle safely is passed to the protobuf library, which decodes it or reports the error.
func (c Codec) Unmarshal(data mem.BufferSlice, v any) error {
	if m, layout := messageOf(v); m != nil {
		b := data.Materialize() // a copy, which the message's strings refer to
		m.Reset()
		// The generated decoder reuses the elements in the spare capacity of these slices.
		switch v := v.(type) {
		case *pb.BatchCheckRequest:
			used := pb.BatchCheckRequestFromVTPool()
			v.Items = used.Items
			v.ContextualTuples = used.ContextualTuples
		case *pb.BatchCheckResponse:
			v.Results = pb.BatchCheckResponseFromVTPool().Results
		case *pb.ListObjectsResponse:
			v.Objects = allocateResults[pb.ListedObject](b)
		case *pb.ListSubjectsResponse:
			v.Subjects = allocateResults[pb.ListedSubject](b)
		}
		if layout.isPlain(b) && m.UnmarshalVTUnsafe(b) == nil {
			return nil
		}
		return c.unmarshal(b, m)
	}
	m, ok := v.(proto.Message)
	if !ok {
		return fmt.Errorf("decode: %T is not a protobuf message", v)
	}
	b := joinBuffers(data)
	defer b.Free()
	return c.unmarshal(b.ReadOnlyData(), m)
}

// allocateResults preallocates the results of an encoded list response, using a single allocation for all
// values. It counts the leading occurrences of field 1 in b. The returned slice has length zero, but its
// spare capacity holds one pointer per result, which the generated decoder reuses.
func allocateResults[R any](b []byte) []*R {
	const tag = 1<<3 | byte(protowire.BytesType)
	count := 0
	for ; len(b) > 0 && b[0] == tag; count++ {
		_, n := protowire.ConsumeBytes(b[1:])
		if n < 0 {
			return nil
		}
		b = b[1+n:]
	}
	list := make([]*R, count)
	elements := make([]R, count)
	for i := range list {
		list[i] = &elements[i]
	}
	return list[:0]
}

// joinBuffers returns the bytes of data as one contiguous buffer. The caller must free the buffer.
func joinBuffers(data mem.BufferSlice) mem.Buffer {
	if len(data) == 1 {
		data.Ref()
		return data[0]
	}
	b, pooled := newBuffer(data.Len())
	data.CopyTo(b)
	return wrapBuffer(b, pooled)[0]
}
