package guard

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

// tooLarge is the error for a request of n bytes to a service or handler that takes at most most.
func tooLarge(n, limit int) *authz.Error {
	return &authz.Error{Reason: apierr.TooLong,
		Message: fmt.Sprintf("the request has %d bytes", n), Fix: fmt.Sprintf("the limit is %d", limit)}
}

func bodyTooLong(e *http.MaxBytesError) *authz.Error {
	return &authz.Error{Reason: apierr.TooLong, Message: "the request is too long", Fix: fmt.Sprintf("the limit is %d bytes", e.Limit)}
}

// maxObjects bounds the objects in one request: 20 for each of 10,000 tuples. Otherwise, a request of
// 16 MiB could become 1 GiB in memory.
const maxObjects = 200_000

// maxObjectsIn returns how many objects a request of up to maxBytes may have. Smaller requests may
// have fewer: anybody can send those that are read before the caller is known.
func maxObjectsIn(maxBytes int) int {
	const size = 80 // bytes for each object
	return min(maxObjects, maxBytes/size)
}

func tooManyObjects(limit int) *authz.Error {
	return &authz.Error{Reason: apierr.TooMany,
		Message: fmt.Sprintf("the request has more than %d objects", limit), Fix: "split it"}
}

// hasMoreObjects reports whether JSON has more than limit objects, more than limit arrays, or more than twice
// as many commas. In a google.protobuf.Struct, each value becomes a message.
func hasMoreObjects(text []byte, limit int) bool {
	if len(text) <= limit {
		return false
	}
	var count [256]int // of the bytes outside strings
	for i, inString := 0, false; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			inString = !inString
		case !inString:
			count[c]++
		case c == '\\':
			i++
		}
	}
	return max(count['{'], count['['], count[',']/2) > limit
}

// jsonBody is a body with JSON that has a limited number of objects.
type jsonBody struct {
	io.ReadCloser
	limit, found int
}

func (j *jsonBody) Read(p []byte) (int, error) {
	n, err := j.ReadCloser.Read(p)
	if j.found += bytes.Count(p[:n], []byte("{")); j.found > j.limit {
		return 0, tooManyObjects(j.limit)
	}
	return n, err
}

// A framedBody is a body of frames: flags in one byte, the length of the message in four, the message.
// vanguard allocates what a frame announces, up to 4 GiB, so it gets only complete frames.
type framedBody struct {
	io.ReadCloser
	frames io.Reader // nil = nothing has been read
}

func (f *framedBody) Read(p []byte) (int, error) {
	if f.frames == nil {
		all, err := io.ReadAll(f.ReadCloser) // the guard limits it
		if err == nil && !areComplete(all) {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return 0, err
		}
		f.frames = bytes.NewReader(all)
	}
	return f.frames.Read(p)
}

func areComplete(frames []byte) bool {
	const head = 5
	for len(frames) >= head {
		n := int64(binary.BigEndian.Uint32(frames[1:]))
		if n > int64(len(frames)-head) {
			return false
		}
		frames = frames[head+n:]
	}
	return len(frames) == 0
}
