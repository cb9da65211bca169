package guard

import "bytes"

// A caveat context takes up to 200 times its size in memory, because each of its values becomes several objects.
// So a request with many values counts as more than its size.
const (
	// bytesPerValue is what a value adds to the size of its request.
	bytesPerValue = 16
	// maxFreeValues is the number of values up to which a request counts only as its size.
	maxFreeValues = 512
)

// One of these bytes precedes almost every value of a context. In JSON, these are the comma and
// the opening brackets. In protobuf, the tag of the elements of a Struct or a ListValue begins with 0x0a, or with
// 0x8a if it is padded.
const (
	jsonMarks  = ",{["
	protoMarks = jsonMarks + "\x0a\x8a"
)

// countMarks returns how many of the bytes in data are among marks. It is far faster than parsing data, and may
// count bytes that belong to no value.
func countMarks(data []byte, marks string) (n int) {
	for i := range len(marks) {
		n += bytes.Count(data, []byte{marks[i]})
	}
	return n
}

// holdValues counts the values of a request of size bytes, for which the call already holds held bytes. It
// returns what the call then holds for the request, also with an error.
func (c *call) holdValues(size, values int, held int64) (int64, error) {
	if values <= maxFreeValues || c.protocol.isInner() {
		return held, nil
	}
	budget := c.pool.requestBytes(c.method)
	more := budget.weight(size+values*bytesPerValue) - held
	if more <= 0 {
		return held, nil
	}
	if c.method.ClientStreams {
		// A stream cannot wait while it holds bytes, and must not be refused halfway. Its next message waits.
		budget.force(c.id, more)
	} else if err := budget.acquire(c.id, more); err != nil {
		return held, err
	}
	if err := c.keepRequest(more); err != nil {
		return 0, err
	}
	return held + more, nil
}
