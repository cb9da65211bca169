package guard

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/internal/authz"
)

// requestBytes limits the total size of the large requests in progress, from before they are
// decoded until they are answered. Their size is that on the wire; in memory, they take several
// times as much. Small requests are not counted. Clients can send or read slowly, so requests of
// one caller with restrictions get at most three quarters. nil = no limit.
type requestBytes struct {
	most    int64
	held    atomic.Int64 // changed with mu
	waiting atomic.Int32 // length of queue

	mu    sync.Mutex
	by    map[*authz.Rights]int64 // guarded by mu; held by callers with restrictions
	queue []*byteWaiter           // guarded by mu; first come, first served
}

// byteWaiter waits for bytes.
type byteWaiter struct {
	caller  *authz.Rights
	n       int64
	granted chan struct{} // closed once the bytes are the waiter's
}

// smallRequest is the most bytes of a request that is not counted. A check
// without context has some hundred.
const smallRequest = 4 << 10

func newRequestBytes(most int) *requestBytes {
	return &requestBytes{most: int64(most), by: map[*authz.Rights]int64{}}
}

// weight returns the number of bytes that a request of n bytes counts as. A request that is larger
// than the limit counts as the whole limit, so that it can be served alone.
func (b *requestBytes) weight(n int) int64 {
	if b == nil || n <= smallRequest {
		return 0
	}
	return min(int64(n), b.most)
}

// take takes n bytes for the caller of ctx, or reports false.
func (b *requestBytes) take(ctx context.Context, n int64) bool {
	if n == 0 {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.takeLocked(authz.RightsOf(ctx), n)
}

func (b *requestBytes) takeLocked(caller *authz.Rights, n int64) bool {
	own := b.by[caller]
	if b.held.Load()+n > b.most || own > 0 && own+n > b.most*3/4 {
		return false
	}
	b.held.Add(n)
	if caller != nil {
		b.by[caller] = own + n
	}
	return true
}

// give returns n bytes that were taken with the same ctx.
func (b *requestBytes) give(ctx context.Context, n int64) {
	if n == 0 {
		return
	}
	caller := authz.RightsOf(ctx)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.held.Add(-n)
	if caller != nil {
		if b.by[caller] -= n; b.by[caller] == 0 {
			delete(b.by, caller)
		}
	}
	b.grantLocked()
}

// grantLocked grants waiting requests their bytes in order, until the next one does not fit. A request
// that waits only because of its own caller's share does not delay others.
func (b *requestBytes) grantLocked() {
	isFull := false
	b.queue = slices.DeleteFunc(b.queue, func(w *byteWaiter) bool {
		isFull = isFull || b.held.Load()+w.n > b.most
		if isFull || !b.takeLocked(w.caller, w.n) {
			return false
		}
		close(w.granted)
		return true
	})
	b.waiting.Store(int32(len(b.queue)))
}

// await takes n bytes. If necessary, it waits for them until ctx ends, but no longer than patience.
func (b *requestBytes) await(ctx context.Context, n int64, patience time.Duration) error {
	if n == 0 || b.waiting.Load() == 0 && b.take(ctx, n) {
		return nil
	}
	w := b.enqueue(ctx, n)
	timer := time.NewTimer(patience)
	defer timer.Stop()
	var err error
	select {
	case <-w.granted:
		return nil
	case <-ctx.Done():
		err = context.Cause(ctx)
	case <-timer.C:
		err = b.exhausted()
	}
	if b.leave(w) {
		return err
	}
	return nil // granted at the same moment
}

func (b *requestBytes) enqueue(ctx context.Context, n int64) *byteWaiter {
	w := &byteWaiter{authz.RightsOf(ctx), n, make(chan struct{})}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.queue = append(b.queue, w)
	b.grantLocked()
	return w
}

// leave takes w out of the queue; false = it has its bytes.
func (b *requestBytes) leave(w *byteWaiter) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range b.queue {
		if b.queue[i] == w {
			b.queue = append(b.queue[:i:i], b.queue[i+1:]...)
			b.grantLocked() // those behind it may need less
			return true
		}
	}
	return false
}

// tooLarge is the error for a request of n bytes to a service or handler that takes at most most.
func tooLarge(n, most int) *authz.Error {
	return &authz.Error{Code: authz.Invalid, Reason: tooLong,
		Message: fmt.Sprintf("the request has %d bytes", n), Fix: fmt.Sprintf("the limit is %d", most)}
}

// maxObjects bounds the objects in one request: 20 for each of 10,000 tuples. Otherwise, a request of
// 16 MiB could become 1 GiB in memory.
const maxObjects = 200_000

// objectsIn returns how many objects a request may have whose service takes up to most bytes, 0 = as many
// as gRPC. Smaller requests may have fewer: anybody can send those that are read before it is known who calls.
func objectsIn(most int) int {
	const size = 80 // bytes for each object
	if most == 0 {
		return maxObjects
	}
	return min(maxObjects, most/size)
}

func tooManyObjects(most int) *authz.Error {
	return &authz.Error{Code: authz.Invalid, Reason: "TOO_MANY",
		Message: fmt.Sprintf("the request has more than %d objects", most), Fix: "split it"}
}

// jsonBody is a body with JSON that has a limited number of objects.
type jsonBody struct {
	io.ReadCloser
	most, found int
}

func (j *jsonBody) Read(p []byte) (int, error) {
	n, err := j.ReadCloser.Read(p)
	if j.found += bytes.Count(p[:n], []byte("{")); j.found > j.most {
		return 0, tooManyObjects(j.most)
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

func (b *requestBytes) exhausted() *authz.Error {
	return &authz.Error{Code: authz.ResourceExhausted, Reason: "TOO_MANY_BYTES",
		Message: fmt.Sprintf("the server is processing %d bytes of other large requests", b.held.Load()),
		Fix:     "try again later, with smaller or fewer concurrent requests"}
}
