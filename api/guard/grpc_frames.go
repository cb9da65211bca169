package guard

import (
	"bytes"
	"context"
	"io"
	"runtime"
	"strings"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

const (
	// These are the HTTP/2 defaults, which gRPC does not change (RFC 9113, 6.5.2).
	headerTableBytes = 4 << 10
	maxFrameBytes    = 16 << 10
	// maxSettings limits the entries of a SETTINGS frame. Real clients send fewer than ten.
	maxSettings = 32
)

// errMalformedFrames is only logged. The client just sees its connection close.
var errMalformedFrames = &authz.Error{
	Reason:  apierr.InvalidRequest,
	Message: "closed an anonymous HTTP/2 connection that sent too many malformed or oversized gRPC calls, or exceeded the stream limit",
	Fix:     "if this is your proxy, have it use HTTP/1.1 for requests that are not gRPC",
}

// A frameReader keeps an anonymous client from filling gRPC's queue of responses, which holds up to 10,000
// entries of any size for each connection. It passes the client's frames to gRPC one at a time, and only while
// no write is blocked. It also fails if gRPC rejects too many calls by itself.
//
// For example, if content-type is invalid, gRPC skips admitHeaders and queues an error that quotes the value.
// Header compression lets a client repeat a long value in one byte, so 150 KiB of requests could take 150 MiB
// of memory. The frameReader therefore counts the header bytes that do not reach admitHeaders, and allows
// maxHeaderBytes of them per second. A call that skips admitHeaders counts as at least callBytes, even if gRPC
// only refused it for exceeding maxConnStreams. An ordinary call counts as zero.
type frameReader struct {
	conn *conn
	// stopping is canceled when shutdown begins.
	stopping context.Context
	// framer reads from conn, and leaves a copy of what it has read in pending.
	framer  *http2.Framer
	pending bytes.Buffer
	// hasPreface is true once the client's preface has been read.
	hasPreface bool

	// decoder decodes headers only to add their size to headerBytes, which is reset after each call.
	decoder     *hpack.Decoder
	headerBytes int
	// unseenBytes is the sum of conn.unseenCallBytes over the calls that gRPC has processed since windowStart.
	unseenBytes int
	windowStart time.Time
}

// newFrameReader returns a reader for c, which must be at the beginning of the HTTP/2 preface.
func (p *port) newFrameReader(c *conn) *frameReader {
	r := &frameReader{conn: c, stopping: p.stopping}
	r.framer = http2.NewFramer(io.Discard, io.TeeReader(c, &r.pending))
	r.framer.SetMaxReadFrameSize(maxFrameBytes)
	r.decoder = hpack.NewDecoder(headerTableBytes, func(field hpack.HeaderField) {
		if strings.HasSuffix(field.Name, "-bin") {
			// admitHeaders gets these values after they have been decoded from base64.
			field.Value = field.Value[:len(field.Value)*3/4]
		}
		r.headerBytes += int(field.Size())
	})
	r.decoder.SetMaxStringLength(p.maxHeaders)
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

// readFrame reads the preface or one frame into r.pending.
func (r *frameReader) readFrame() error {
	if !r.hasPreface {
		r.hasPreface = true
		_, err := io.CopyN(&r.pending, r.conn, int64(len(http2.ClientPreface)))
		return err
	}

	if now := time.Now(); now.Sub(r.windowStart) > time.Second {
		r.windowStart = now
		r.unseenBytes = 0
	}
	r.unseenBytes += r.conn.unseenCallBytes
	r.conn.unseenCallBytes = 0
	if r.unseenBytes > maxHeaderBytes {
		return errMalformedFrames
	}

	// Give the last call's handler and the writer a chance to run. Otherwise calls pile up on a busy node.
	runtime.Gosched()
	r.conn.awaitWrite(r.stopping)

	frame, err := r.framer.ReadFrame()
	if err != nil {
		return err
	}
	switch frame := frame.(type) {
	case *http2.SettingsFrame:
		if frame.NumSettings() > maxSettings {
			return errMalformedFrames
		}
	case *http2.HeadersFrame:
		return r.countHeaders(frame.HeaderBlockFragment(), frame.HeadersEnded())
	case *http2.ContinuationFrame:
		return r.countHeaders(frame.HeaderBlockFragment(), frame.HeadersEnded())
	}
	return nil
}

// countHeaders decodes a fragment of a call's headers. After the last one, it sets conn.unseenCallBytes to their
// total size or to callBytes, whichever is more. From that, admitHeaders subtracts what it sees.
func (r *frameReader) countHeaders(fragment []byte, isLast bool) error {
	if _, err := r.decoder.Write(fragment); err != nil || !isLast {
		return err
	}
	r.conn.unseenCallBytes = max(r.headerBytes, callBytes)
	r.headerBytes = 0
	return r.decoder.Close()
}
