package codec

import (
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// HasMore reports whether data, the encoding of a message like m, contains more than limit messages.
// Each has at least 2 bytes there, and some 100 in memory.
func HasMore(m proto.Message, data mem.BufferSlice, limit int) bool {
	if data.Len() <= 2*limit {
		return false
	}
	b := joined(data)
	defer b.Free()
	return uncounted(m.ProtoReflect().Descriptor(), b.ReadOnlyData(), limit, 0) < 0
}

// maxDepth is how deep messages are counted. Below that, all bytes count as messages.
const maxDepth = 32

// uncounted returns left minus the number of messages in b, or any negative number. It ignores what
// follows a mistake, as the decoder does.
func uncounted(d protoreflect.MessageDescriptor, b []byte, left, depth int) int {
	if depth > maxDepth {
		return left - len(b)/2
	}
	for len(b) > 0 && left >= 0 {
		number, kind, n := protowire.ConsumeTag(b)
		if n < 0 {
			break
		}
		b = b[n:]
		if n = protowire.ConsumeFieldValue(number, kind, b); n < 0 {
			break
		}
		if f := d.Fields().ByNumber(number); kind == protowire.BytesType && f != nil && f.Message() != nil {
			value, _ := protowire.ConsumeBytes(b)
			left = uncounted(f.Message(), value, left-1, depth+1)
		}
		b = b[n:]
	}
	return left
}
