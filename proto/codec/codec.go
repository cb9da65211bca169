// Package codec is a gRPC codec that encodes and decodes checks, lists and Authorize with
// generated code, and all other messages with the protobuf library. The bytes are the same.
//
//	grpc.NewServer(grpc.ForceServerCodecV2(codec.Codec{}))
//	grpc.NewClient(addr, grpc.WithDefaultCallOptions(grpc.ForceCodecV2(codec.Codec{})))
//
// The strings of a decoded message share one copy of its bytes: a string that is kept
// keeps all of them. So do the results in one message of a list.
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

// Codec is gRPC's codec "proto". It is safe for concurrent use.
type Codec struct {
	// RefuseUnknown makes unknown fields in messages of pemba's public APIs an *UnknownFieldError. It is
	// for servers: a field of a later version may narrow a request, and must not be ignored.
	RefuseUnknown bool
}

var _ encoding.CodecV2 = Codec{}

// Name returns the content subtype, "proto".
func (Codec) Name() string { return "proto" }

// generated is a message with code by protoc-gen-go-vtproto.
type generated interface {
	proto.Message
	Reset()
	SizeVT() int
	MarshalToSizedBufferVT(b []byte) (int, error)
	UnmarshalVTUnsafe(b []byte) error
}

// messageOf returns v with its generated code, and its strings. The list must not contain
// recursive messages, because the generated decoder has no recursion limit: a deeply nested
// message would overflow the stack and end the process.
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

// Encoded is a message in protobuf's binary format, to be sent to several receivers. It must not
// be changed.
type Encoded []byte

// Marshal returns the message v in protobuf's binary format. Strings that are not valid
// UTF-8 may be an error here or where they are decoded.
func (Codec) Marshal(v any) (mem.BufferSlice, error) {
	if b, ok := v.(Encoded); ok {
		return mem.BufferSlice{mem.SliceBuffer(b)}, nil
	}
	if m, _ := messageOf(v); m != nil {
		b, pooled := buffer(m.SizeVT())
		if _, err := m.MarshalToSizedBufferVT(b); err != nil {
			return nil, err
		}
		return finished(b, pooled), nil
	}
	m, ok := v.(proto.Message)
	if !ok {
		return nil, fmt.Errorf("encode: %T is not a protobuf message", v)
	}
	b, pooled := buffer(proto.Size(m))
	b, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(b[:0], m)
	if err != nil {
		return nil, err
	}
	return finished(b, pooled), nil
}

// buffer returns size bytes, and their owner if they are from gRPC's pool. For more than 32 KiB, the pool
// clears 1 MiB, which takes longer than to allocate up to 256 KiB.
func buffer(size int) (b []byte, pooled *[]byte) {
	if mem.IsBelowBufferPoolingThreshold(size) || size > 32<<10 && size <= 256<<10 {
		return make([]byte, size), nil
	}
	pooled = mem.DefaultBufferPool().Get(size)
	return *pooled, pooled
}

// finished hands b, which buffer returned, to gRPC.
func finished(b []byte, pooled *[]byte) mem.BufferSlice {
	if pooled == nil {
		return mem.BufferSlice{mem.SliceBuffer(b)}
	}
	*pooled = b
	return mem.BufferSlice{mem.NewBuffer(pooled, mem.DefaultBufferPool())}
}

// Unmarshal decodes data into the message v. A BatchCheckRequest or BatchCheckResponse gets the memory of an
// earlier one that was returned with ReturnToVTPool. What the generated code does not accept, the
// protobuf library decides.
func (c Codec) Unmarshal(data mem.BufferSlice, v any) error {
	if m, layout := messageOf(v); m != nil {
		b := data.Materialize() // a copy, which the message's strings refer to
		m.Reset()
		switch v := v.(type) { // the generated code fills the elements in the capacity of these lists
		case *pb.BatchCheckRequest:
			used := pb.BatchCheckRequestFromVTPool()
			v.Items, v.ContextualTuples = used.Items, used.ContextualTuples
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
	b := joined(data)
	defer b.Free()
	return c.unmarshal(b.ReadOnlyData(), m)
}

// allocateResults returns an empty list whose capacity has an element, all from one allocation, for each
// result at the start of an encoded message. Results are field 1.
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
	list, elements := make([]*R, count), make([]R, count)
	for i := range list {
		list[i] = &elements[i]
	}
	return list[:0]
}

// joined returns data in one piece. The caller frees it.
func joined(data mem.BufferSlice) mem.Buffer {
	if len(data) == 1 {
		data.Ref()
		return data[0]
	}
	b, pooled := buffer(data.Len())
	data.CopyTo(b)
	return finished(b, pooled)[0]
}
