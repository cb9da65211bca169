package guard

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"net/http"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/api/guard/strictjson"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// A BodyFormat is the encoding of an HTTP request body. It determines which limits apply to the body.
type BodyFormat uint8

const (
	// BodyNone means that the handler takes no body. If a client sends a body anyway, the handler does not
	// see it.
	BodyNone BodyFormat = iota
	// BodyJSON is JSON. The guard limits its size and the number of its objects.
	BodyJSON
	// BodyOther is any other format, such as a form or binary protobuf. The guard limits its size.
	BodyOther

	// bodyFrames is a sequence of length-prefixed binary messages, as used by gRPC-Web and Connect streams.
	bodyFrames
	// bodyJSONFrames is like bodyFrames, but the messages are JSON.
	bodyJSONFrames
)

// Body returns the body of the HTTP request that ctx belongs to. The body has already been read and checked
// against the size limits. The result is not a copy, so the caller must not modify it.
func Body(ctx context.Context) []byte { return callOf(ctx).http.body }

// readBody reads the whole body of an HTTP request and enforces every limit on it. It is the only function
// that reads a body from the network. The body is charged to the caller's memory budget until the request
// ends. If the request has a Content-Length, the bytes are charged before they arrive.
func (c *call) readBody(r *http.Request, format BodyFormat) ([]byte, error) {
	if c.isBodilessProbe() {
		return nil, nil
	}

	counter := &bodyCounter{call: c}
	var err error
	counter.held, err = c.holdRequest(0, int(min(r.ContentLength, math.MaxInt)), false)
	if err != nil {
		return nil, err
	}

	// For a streaming response, read the body even if it is not needed: net/http detects a client disconnect
	// only after the body has been consumed.
	if format == BodyNone && !c.method.IsStream {
		return nil, nil
	}

	source := io.Reader(r.Body)
	if r.ContentLength < 0 {
		source = io.TeeReader(source, counter)
	}
	limit := maxObjectsIn(c.method.MaxRequestBytes)
	// Each JSON object takes at least one byte, so a short body cannot exceed the object limit.
	if format == BodyJSON && (r.ContentLength < 0 || r.ContentLength > int64(limit)) {
		source = io.TeeReader(source, &jsonCounter{limit: limit})
	}

	c.pool.unfinished.add(c)
	body, err := io.ReadAll(source)
	if evicted := c.pool.unfinished.remove(c); evicted != nil {
		// Eviction interrupts the read by expiring the read deadline. Later requests on this connection would
		// hit the same deadline, so close the connection.
		c.http.Header().Set("Connection", "close")
		return nil, evicted
	}
	if err != nil {
		return nil, cmp.Or(findDomainError(err), strictjson.Malformed("the body is incomplete"))
	}

	if encoding := r.Header.Get("Content-Encoding"); encoding != "" && !strings.EqualFold(encoding, "identity") {
		return nil, strictjson.Malformed("compressed requests are not supported")
	}
	if format == bodyFrames || format == bodyJSONFrames {
		if err := checkFrames(body, format, limit); err != nil {
			return nil, err
		}
	}

	marks := protoMarks
	if format == BodyJSON || format == bodyJSONFrames {
		marks = jsonMarks
	}
	if _, err := c.holdValues(&c.task, valueBytes(body, marks), counter.held); err != nil {
		return nil, err
	}

	// Clear the read deadline, which would otherwise cancel the context of a long-running call.
	_ = http.NewResponseController(c.http).SetReadDeadline(time.Time{}) // fails only if the client is gone
	return body, nil
}

// A bodyCounter is an io.Writer that charges a request body without a Content-Length to the caller's memory
// budget as the body arrives.
type bodyCounter struct {
	call *call
	// size counts the bytes received so far. held counts the bytes reserved in the memory budget.
	size int
	held int64
}

func (b *bodyCounter) Write(part []byte) (n int, err error) {
	b.size += len(part)
	if limit := b.call.method.MaxRequestBytes; b.size > limit {
		return 0, &authz.Error{
			Reason:  apierr.RequestTooLarge,
			Detail:  apierr.LimitByteCount,
			Limit:   int64(limit),
			Message: "the request is too long",
			Fix:     fmt.Sprintf("the limit is %d bytes", limit),
		}
	}
	b.held, err = b.call.holdRequest(b.held, b.size, false)
	return len(part), err
}

// frameHeaderBytes is the size of a frame's header: one byte of flags, and four for the length of
// the message that follows.
const frameHeaderBytes = 5

// checkFrames validates a body that consists of length-prefixed frames. It rejects incomplete frames, because
// the transcoder (vanguard) trusts the length prefix and would allocate up to 4 GiB.
//
// For bodyJSONFrames, checkFrames also limits the total number of JSON objects. It skips the frame headers
// when counting, because a length byte could be mistaken for a quotation mark.
func checkFrames(body []byte, format BodyFormat, limit int) error {
	counter := jsonCounter{limit: limit}
	for len(body) > 0 {
		if len(body) < frameHeaderBytes {
			return strictjson.Malformed("the body is incomplete")
		}
		end := frameHeaderBytes + int64(binary.BigEndian.Uint32(body[1:]))
		if end > int64(len(body)) {
			return strictjson.Malformed("the body is incomplete")
		}
		if format == bodyJSONFrames {
			counter.beginMessage()
			if _, err := counter.Write(body[frameHeaderBytes:end]); err != nil {
				return err
			}
		}
		body = body[end:]
	}
	return nil
}

// A bodyReader is the Request.Body that a handler receives. It reads from the bytes that readBody has
// buffered.
type bodyReader struct{ bytes.Reader }

func (*bodyReader) Close() error { return nil }

// tooLarge returns the error for an n-byte request that exceeds its method's size limit.
func tooLarge(n, limit int) *authz.Error {
	return &authz.Error{
		Reason:  apierr.RequestTooLarge,
		Detail:  apierr.LimitByteCount,
		Limit:   int64(limit),
		Message: fmt.Sprintf("the request has %d bytes", n),
		Fix:     fmt.Sprintf("the limit is %d", limit),
	}
}

// maxObjects limits the number of protobuf messages or JSON objects in one request. It is enough for 10,000
// tuples with 20 objects each. Without this limit, a 16 MiB request could take 1 GiB of memory once decoded.
const maxObjects = 200_000

// bytesPerObject is used to derive a method's object limit from its size limit. A request may contain one
// object per bytesPerObject bytes of the size limit.
const bytesPerObject = 80

// maxObjectsIn returns how many objects a request may contain if its size limit is maxBytes. Unauthenticated
// methods have a small size limit, so they also allow fewer objects.
func maxObjectsIn(maxBytes int) int {
	return min(maxObjects, maxBytes/bytesPerObject)
}

// tooMany returns the error for a request that contains too many items. The noun is "objects", "arrays" or
// "values".
func tooMany(noun string, limit int) *authz.Error {
	return &authz.Error{
		Reason:  apierr.RequestTooLarge,
		Detail:  apierr.LimitItemCount,
		Limit:   int64(limit),
		Message: fmt.Sprintf("the request has more than %d %s", limit, noun),
		Fix:     "split it",
	}
}
