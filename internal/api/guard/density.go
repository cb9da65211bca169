package guard

import (
	"bytes"
	"context"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/work"
)

// The budgets assume that a request takes about ten times its size in memory. A caveat context takes up to 100 times
// its size, so each value and each map in a request adds a tenth of its memory to the request's size.
const (
	bytesPerValue = 16
	bytesPerMap   = 40
	// maxFreeValueBytes is the amount up to which the values of a request add nothing.
	maxFreeValueBytes = 4 << 10
	// maxUnexamined is the size in bytes up to which a message is not examined for values.
	maxUnexamined = 512
)

// A mark is a sequence of bytes that precedes a value or a map, and what that adds to the size of a request.
type mark struct {
	text  []byte
	bytes int
}

var (
	// In JSON, a context may itself be a string, in which an escape can replace the opening brace.
	jsonMarks = []mark{{[]byte(","), bytesPerValue}, {[]byte("["), bytesPerValue}, {[]byte("{"), bytesPerMap}, {[]byte(`\u007`), bytesPerMap}}
	// In protobuf, a context is either JSON text or a Struct. The tag of an element of a Struct or a ListValue is 0x0a,
	// and that of a nested Struct is 0x2a. A padded tag also has its highest bit set.
	protoMarks = []mark{
		{[]byte(","), bytesPerValue}, {[]byte("["), bytesPerValue}, {[]byte("{"), bytesPerMap},
		{[]byte{0x0a}, bytesPerValue}, {[]byte{0x8a}, bytesPerValue}, {[]byte{0x2a}, bytesPerMap}, {[]byte{0xaa}, bytesPerMap},
	}
)

// valueBytes returns what the values in data add to the size of their request. It is far faster than parsing data,
// and may count bytes that belong to no value.
func valueBytes(data []byte, marks []mark) (n int) {
	for _, m := range marks {
		n += m.bytes * bytes.Count(data, m.text)
	}
	return n
}

// holdValues counts the values of a request, for which the call already holds held bytes. values is the result of
// valueBytes. It returns what the call then holds for the request, also with an error. t is suspended during a wait.
func (c *call) holdValues(t *work.Task, values int, held int64) (int64, error) {
	if values <= maxFreeValueBytes || c.protocol.isInner() {
		return held, nil
	}
	more := int64(values)
	if c.pool != c.server.pools.clients {
		// The shares of the other pools are small. Their methods allow few objects, and decode no contexts.
		more = max(c.pool.requestBytes(c.method).weight(int(held)+values)-held, 0)
	}
	return c.holdMore(work.With(c, t), more, held)
}

// holdMore adds more bytes to the held bytes of a message that has arrived. It returns what the call then holds
// for the message, also with an error. A stream of requests waits for room, because it must not be refused halfway.
func (c *call) holdMore(ctx context.Context, more, held int64) (int64, error) {
	budget := c.pool.requestBytes(c.method)
	if largest := budget.MaxShare(c.owner); held+more > largest {
		return held, c.neverFits(apierr.TooMany, "the request has too many values", held+more, largest)
	}
	if !c.method.ClientStreams {
		if err := budget.take(c.owner, more); err != nil {
			return held, err
		}
		if err := c.keepRequest(more); err != nil {
			return 0, err
		}
		return held + more, nil
	}
	if !c.forgetRequest(held) {
		return 0, errCanceled
	}
	exchange := func(ctx context.Context) error { return budget.Exchange(ctx, c.owner, held, held+more) }
	if err := budget.awaitFor(ctx, c.method.maxStall, c.owner, held+more, exchange); err != nil {
		return 0, err
	}
	if err := c.keepRequest(held + more); err != nil {
		return 0, err
	}
	return held + more, nil
}
