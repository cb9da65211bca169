package codec

import (
	"bytes"
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	iampb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// messages returns an empty message of each type that the codec handles with generated code, and of one
// type that it does not.
func messages() []proto.Message {
	return []proto.Message{
		&pb.CheckRequest{}, &pb.CheckResponse{}, &pb.BatchCheckRequest{}, &pb.BatchCheckResponse{},
		&pb.StreamCheckRequest{}, &pb.StreamCheckResponse{}, &pb.WriteRequest{},
		&pb.ListObjectsResponse{}, &pb.ListSubjectsResponse{},
		&iampb.AuthorizeRequest{}, &iampb.AuthorizeResponse{},
	}
}

// fill sets randomly chosen fields of m to random values, down to the given depth.
func fill(rng *rand.Rand, m protoreflect.Message, depth int) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if rng.IntN(3) == 0 || (f.Message() != nil && depth == 0) {
			continue
		}
		switch {
		case f.IsMap():
			// A map gets one entry, because several would be encoded in a random order.
			m.Mutable(f).Map().Set(element(rng, f.MapKey(), nil, 0).MapKey(), element(rng, f.MapValue(), nil, 0))
		case f.IsList():
			list := m.Mutable(f).List()
			for range rng.IntN(4) {
				list.Append(element(rng, f, list.NewElement, depth))
			}
		default:
			m.Set(f, element(rng, f, func() protoreflect.Value { return m.NewField(f) }, depth))
		}
	}
	// Sometimes add an unknown field, except to the well-known types, which never gain fields.
	if rng.IntN(40) == 0 && m.Descriptor().ParentFile().Package() != "google.protobuf" {
		m.SetUnknown(protoreflect.RawFields{0xf8, 0x3f, 1}) // field 1023 of a later version
	}
}

func element(rng *rand.Rand, f protoreflect.FieldDescriptor, fresh func() protoreflect.Value, depth int) protoreflect.Value {
	number := int64(rng.Uint64()) >> rng.IntN(64)
	switch f.Kind() {
	case protoreflect.MessageKind:
		v := fresh()
		fill(rng, v.Message(), depth-1)
		return v
	case protoreflect.StringKind:
		words := []string{"", "doc", "user", "a/b", strings.Repeat("x", 130), strings.Repeat("x", 20_000), "ä€😀", "\x00"}
		return protoreflect.ValueOfString(words[rng.IntN(len(words))])
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(protoreflect.EnumNumber(int32(number)))
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(int32(number))
	case protoreflect.Int64Kind:
		return protoreflect.ValueOfInt64(number)
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(uint32(number))
	case protoreflect.Uint64Kind:
		return protoreflect.ValueOfUint64(uint64(number))
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(number&1 == 1)
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes([]byte("bytes"))
	}
	panic(f.Kind())
}

func encoded(t testing.TB, m proto.Message) []byte {
	t.Helper()
	data, err := Codec{}.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	defer data.Free()
	return data.Materialize()
}

// split returns b as two buffers that are split at the given offset, as gRPC may deliver it.
func split(b []byte, at int) mem.BufferSlice {
	if at == 0 || at >= len(b) {
		return mem.BufferSlice{mem.SliceBuffer(b)}
	}
	return mem.BufferSlice{mem.SliceBuffer(b[:at]), mem.SliceBuffer(b[at:])}
}

func TestCodec_WritesAndReadsWhatTheLibraryDoes(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 0))
	for range 200 {
		for _, m := range messages() {
			fill(rng, m.ProtoReflect(), 4)
			b := encoded(t, m)
			want, err := proto.Marshal(m)
			if err != nil {
				t.Fatal(err)
			}
			if !bytes.Equal(b, want) {
				t.Fatalf("%T %v:\n%x, the library\n%x", m, m, b, want)
			}
			got := m.ProtoReflect().New().Interface()
			// Decode into a message that already has content, as happens when messages are reused.
			fill(rng, got.ProtoReflect(), 1)
			if err := (Codec{}).Unmarshal(split(b, rng.IntN(len(b)+1)), got); err != nil || !proto.Equal(got, m) {
				t.Fatalf("%T: %v, %v\nwant %v", m, err, got, m)
			}
		}
	}
}

// Typical messages must not fall back to the library, or the generated code gains nothing.
func TestCodec_GeneratedCodeAcceptsTypicalMessages(t *testing.T) {
	for _, m := range typical() {
		b, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		g, layout := messageOf(m.ProtoReflect().New().Interface())
		if g == nil || !layout.isPlain(b) || g.UnmarshalVTUnsafe(b) != nil {
			t.Errorf("%T is decoded by the library", m)
		}
	}
}

func TestCodec_RejectsWhatIsNotUTF8(t *testing.T) {
	m := &pb.CheckRequest{}
	// This encodes the field permission with a string that is not valid UTF-8.
	b := []byte{0x1a, 1, 0xff}
	if err := (Codec{}).Unmarshal(split(b, 0), m); err == nil {
		t.Error("read")
	}
}

func TestCodec_RejectsNonMessages(t *testing.T) {
	if _, err := (Codec{}).Marshal("text"); err == nil {
		t.Error("written")
	}
	if err := (Codec{}).Unmarshal(nil, new(string)); err == nil {
		t.Error("read")
	}
}

// typical returns messages like those that real services exchange.
func typical() []proto.Message {
	reply := &pb.CheckResponse{
		Decision: pb.Decision_DECISION_ALLOWED, Cost: &pb.Cost{Steps: 4, Reads: 20}, ConsistencyToken: strings.Repeat("t", 40),
	}
	checkRequest := &pb.CheckRequest{
		Object: &pb.Object{Type: "instance", Id: "o12-i23456"}, Permission: "update",
		Subject:     &pb.Subject{Type: "user", Id: "o12-u345"},
		Consistency: &pb.Consistency{Mode: &pb.Consistency_AtLeast{AtLeast: strings.Repeat("t", 40)}},
	}
	batch, results := &pb.BatchCheckRequest{Tenant: "t"}, &pb.BatchCheckResponse{ConsistencyToken: reply.ConsistencyToken}
	for range 32 {
		batch.Items = append(batch.Items, &pb.BatchCheckItem{Object: checkRequest.Object, Permission: checkRequest.Permission, Subject: checkRequest.Subject})
		results.Results = append(results.Results, &pb.BatchCheckResult{Decision: reply.Decision, Cost: reply.Cost})
	}
	objects := &pb.ListObjectsResponse{ConsistencyToken: reply.ConsistencyToken, Count: 512}
	subjects := &pb.ListSubjectsResponse{ConsistencyToken: reply.ConsistencyToken, Count: 512}
	for range 512 {
		objects.Objects = append(objects.Objects, &pb.ListedObject{Id: checkRequest.Object.Id, Decision: reply.Decision})
		subjects.Subjects = append(subjects.Subjects, &pb.ListedSubject{Id: checkRequest.Subject.Id, Decision: reply.Decision})
	}
	query, response := typicalAuthorize()
	return []proto.Message{
		query, response, checkRequest, reply, batch, results, objects, subjects,
		&pb.StreamCheckRequest{Id: 1, Request: &pb.StreamCheckRequest_Check{Check: checkRequest}},
		&pb.StreamCheckResponse{Id: 1, Response: &pb.StreamCheckResponse_Check{Check: reply}},
		&pb.StreamCheckRequest{Id: 1, Request: &pb.StreamCheckRequest_Batch{Batch: batch}},
		&pb.StreamCheckResponse{Id: 1, Response: &pb.StreamCheckResponse_Batch{Batch: results}},
	}
}

// typicalAuthorize returns a realistic Authorize request and its response.
func typicalAuthorize() (*iampb.AuthorizeRequest, *iampb.AuthorizeResponse) {
	who := &iampb.Subject{Type: "serviceAccount", Id: "aje0123456789abcdefg"}
	request := &iampb.AuthorizeRequest{
		Identity: &iampb.AuthorizeRequest_IamToken{IamToken: strings.Repeat("t", 300)}, Permission: "compute.instances.start",
		ResourcePath: []*iampb.Resource{{Kind: "compute.instance", Id: "epd0123456789abcdefg"}, {Kind: "resource-manager.folder", Id: "b1g0123456789abcdefg"}},
	}
	return request, &iampb.AuthorizeResponse{
		Decision: pb.Decision_DECISION_ALLOWED, ConsistencyToken: strings.Repeat("t", 40),
		Caller: &iampb.Caller{
			Subject: who, KeyId: "ajk0123456789abcdefg", TokenId: "ajt0123456789abcdefg", ExpireTime: &timestamppb.Timestamp{Seconds: 1_800_000_000},
		},
	}
}

// For every input, the codec must produce the same message and the same error as the protobuf library.
func FuzzCodec_ReadsWhatTheLibraryReads(f *testing.F) {
	for i, m := range typical() {
		b, _ := proto.Marshal(m)
		f.Add(i, b)
		// Also try the message as the type that streams use.
		f.Add(4+i%2, b)
	}
	f.Add(0, []byte{0, 1, 2})
	f.Add(0, []byte{0x0a, 1, 'a', 0x0a, 1, 'b'})
	f.Add(0, []byte{0x12, 0x82, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x7f})
	f.Fuzz(func(t *testing.T, kind int, b []byte) {
		kinds := messages()
		want := kinds[uint(kind)%uint(len(kinds))]
		got := want.ProtoReflect().New().Interface()
		errWant := proto.Unmarshal(b, want)
		err := Codec{}.Unmarshal(split(b, len(b)/2), got)
		if (err != nil) != (errWant != nil) {
			t.Fatalf("%v, the library: %v", err, errWant)
		}
		if err == nil && !proto.Equal(got, want) {
			t.Fatalf("%v, the library: %v", got, want)
		}
	})
}
