package guard

import (
	"bytes"
	"context"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// The memory budgets assume that decoding makes a request about ten times larger, but a caveat context can
// grow 100 times. To cover that case, a request is charged at least a fixed number of bytes for each value
// and map that it contains. These constants are about a tenth of the decoded size of a value and a map.
const (
	bytesPerValue = 16
	bytesPerMap   = 40
	// maxUnexamined is the size in bytes of the largest message that is not scanned for values and maps.
	maxUnexamined = 512
)

// A mark is a byte sequence that signals the start of a value or a map in an encoded request. Each occurrence
// is charged the given number of bytes.
type mark struct {
	text  []byte
	bytes int
}

var (
	// In JSON, a caveat context may be nested in a string, where the opening brace can be written as a
	// Unicode escape.
	jsonMarks = []mark{{[]byte(","), bytesPerValue}, {[]byte("["), bytesPerValue}, {[]byte("{"), bytesPerMap}, {[]byte(`\u007`), bytesPerMap}}
	// In protobuf, a caveat context is either JSON text or a Struct. An element of a Struct or ListValue has
	// the tag 0x0a, and a nested Struct has the tag 0x2a. If a tag's varint is padded, the tag also has its
	// high bit set.
	protoMarks = []mark{
		{[]byte(","), bytesPerValue}, {[]byte("["), bytesPerValue}, {[]byte("{"), bytesPerMap},
		{[]byte{0x0a}, bytesPerValue}, {[]byte{0x8a}, bytesPerValue}, {[]byte{0x2a}, bytesPerMap}, {[]byte{0xaa}, bytesPerMap},
	}
)

// valueBytes estimates how many bytes to charge for the values and maps in data. It only counts the given
// byte patterns, which is far faster than parsing but may overestimate.
func valueBytes(data []byte, marks []mark) (n int) {
	for _, m := range marks {
		n += m.bytes * bytes.Count(data, m.text)
	}
	return n
}

// HoldObjects reserves memory for a handler that is about to decode stored data with n nested messages. The
// charge is that of a request with as many values. It fails if the caller's share is exhausted.
func HoldObjects(ctx context.Context, n int) (release func(), err error) {
	c := callOf(ctx)
	budget := c.pool.requestBytes(c.method)
	owner := c.owner
	held := budget.weight(owner, n*bytesPerValue)
	if err := budget.take(owner, held); err != nil {
		return nil, err
	}
	return func() { budget.Release(owner, held) }, nil
}

// holdValues reserves memory for a request's decoded values, and returns the new size of the reservation. The
// held argument is the current size, and values is the estimate from valueBytes.
//
// If the budget is exhausted, most calls fail. A client stream suspends t and waits instead, so that it is
// not rejected halfway through.
func (c *call) holdValues(t *work.Task, values int, held int64) (int64, error) {
	if values <= smallMessage {
		return held, nil
	}
	return c.raiseRequest(work.With(c, t), held, values, c.method.ClientStreams, apierr.LimitItemCount)
}
