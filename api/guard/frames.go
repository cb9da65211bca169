package guard

import (
	"bytes"
	"errors"
	"io"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// These are the HTTP/2 defaults, which gRPC does not change (RFC 9113, 6.5.2).
const (
	headerTableBytes = 4 << 10
	maxFrameBytes    = 16 << 10
)

var errMalformedCalls = errors.New("the client has sent too many malformed gRPC calls")

// A frameReader passes the frames of an anonymous gRPC connection to gRPC one at a time, and fails once the
// client has sent too many headers that admitHeaders did not get to see.
//
// gRPC handles some headers itself. If content-type is invalid, for example, it rejects the call without
// running admitHeaders, and queues an error that quotes the value. It queues up to 10,000 such errors, and
// header compression lets a client repeat a long value in one byte. So 150 KiB of requests could take 150 MiB of
// memory. A valid call hides only a few short headers, so it never counts toward the limit.
type frameReader struct {
	conn *conn
	// framer reads conn through limit, and leaves a copy of what it has read in pending.
	framer  *http2.Framer
	limit   io.LimitedReader
	pending bytes.Buffer
	// hasPreface is true once the client's preface has been read.
	hasPreface bool
	// unseenBytes is the sum of conn.unseenCallBytes over all calls that gRPC has processed.
	unseenBytes int
}

// newFrameReader returns a reader for c, which must be at the beginning of the HTTP/2 preface. maxHeaders is
// gRPC's limit on the header size of a call, in bytes.
func newFrameReader(c *conn, maxHeaders int) *frameReader {
	r := &frameReader{conn: c}
	r.limit.R = io.TeeReader(c, &r.pending)
	r.framer = http2.NewFramer(io.Discard, &r.limit)
	r.framer.SetMaxReadFrameSize(maxFrameBytes)
	r.framer.MaxHeaderListSize = uint32(maxHeaders)
	r.framer.ReadMetaHeaders = hpack.NewDecoder(headerTableBytes, nil)
	return r
}

// Read returns bytes of the current frame. gRPC asks for the next frame only after it has processed this one.
func (r *frameReader) Read(b []byte) (int, error) {
	if r.pending.Len() == 0 {
		if err := r.readFrame(); err != nil {
			return 0, err
		}
	}
	return r.pending.Read(b)
}

// readFrame reads the preface or one frame into r.pending. A HEADERS frame includes its CONTINUATION frames.
func (r *frameReader) readFrame() error {
	r.unseenBytes += r.conn.unseenCallBytes
	r.conn.unseenCallBytes = 0
	if r.unseenBytes > maxHeaderBytes {
		return errMalformedCalls
	}
	r.pending = bytes.Buffer{}
	// Without a limit, an endless series of empty CONTINUATION frames would fill r.pending.
	r.limit.N = 2 * int64(r.framer.MaxHeaderListSize)
	if !r.hasPreface {
		r.hasPreface = true
		_, err := io.CopyN(io.Discard, &r.limit, int64(len(http2.ClientPreface)))
		return err
	}

	frame, err := r.framer.ReadFrame()
	if _, isStreamError := errors.AsType[http2.StreamError](err); isStreamError {
		// gRPC will find the same error, and reset the stream.
		r.conn.unseenCallBytes = callBytes
		return nil
	}
	if headers, ok := frame.(*http2.MetaHeadersFrame); ok {
		size := 0
		for _, field := range headers.Fields {
			size += int(field.Size())
		}
		r.conn.unseenCallBytes = max(size, callBytes)
	}
	return err
}
