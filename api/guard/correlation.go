package guard

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

const (
	// CorrelationHeader carries the ID by which a request can be found in the logs and in the audit trail.
	// Callers and proxies choose it freely and may repeat it, so it never identifies a write.
	CorrelationHeader = "X-Request-Id"
	// correlationKey is CorrelationHeader in gRPC's metadata.
	correlationKey = "x-request-id"
	// maxIDBytes limits the IDs that IsPrintableID accepts.
	maxIDBytes = 128
)

// An IDPlacement says where the responses of a gRPC service have the correlation ID. An HTTP response
// always has it as a header.
type IDPlacement uint8

const (
	// IDInTrailer puts the ID into the trailer, so that gRPC and proxies can still retry a failed call.
	// They never retry after a response header. A check returns only an ID that its caller has sent,
	// because a new one in each trailer costs a tenth of its time. So do the methods of a bare service.
	IDInTrailer IDPlacement = iota
	// IDInHeader is like IDInTrailer, but uses the header. It is for APIs whose original does that.
	IDInHeader
	// IDAlwaysInHeader is like IDInHeader, but also returns the ID that the server creates for a check.
	IDAlwaysInHeader
)

// A correlation holds the correlation ID of a request. Most checks need none, so it is found on first use.
type correlation struct {
	once sync.Once
	id   string
}

// CorrelationID returns the correlation ID of the request that ctx belongs to, or "" if it belongs to none.
// That is the caller's ID if it satisfies IsPrintableID, and otherwise a random one. It is safe for concurrent
// use, and returns the same ID throughout a request.
func CorrelationID(ctx context.Context) string {
	if c := callOf(ctx); c != nil {
		return c.correlationID()
	}
	return ""
}

func (c *call) correlationID() string {
	if c.protocol.isInner() {
		return c.outer.correlationID()
	}
	c.correlation.once.Do(func() {
		c.correlation.id = sentCorrelationID(c.Context)
		if c.correlation.id == "" {
			c.correlation.id = newCorrelationID()
		}
	})
	return c.correlation.id
}

// returnCorrelationID adds the correlation ID to the response, before anything has been sent.
func (c *call) returnCorrelationID() {
	m := c.method
	// gRPC's functions fail only if the client is gone.
	switch {
	case c.protocol == protocolHTTP:
		c.http.Header().Set(CorrelationHeader, c.correlationID())
	case c.protocol.isInner():
		// The outer call has returned the ID.
	case (m.Kind == KindCheck || m.isBare) && m.idPlacement != IDAlwaysInHeader && sentCorrelationID(c.Context) == "":
		// A new ID would cost too much; see IDInTrailer.
	case m.idPlacement == IDInTrailer:
		_ = grpc.SetTrailer(c.Context, metadata.MD{correlationKey: {c.correlationID()}})
	default:
		_ = grpc.SetHeader(c.Context, metadata.MD{correlationKey: {c.correlationID()}})
	}
}

// sentCorrelationID returns the caller's ID, or "" if the request has no valid one.
func sentCorrelationID(ctx context.Context) string {
	values := metadata.ValueFromIncomingContext(ctx, correlationKey)
	if len(values) == 0 || !IsPrintableID(values[0]) {
		return ""
	}
	return values[0]
}

// newCorrelationID returns 32 random hexadecimal digits. The ID is no secret.
func newCorrelationID() string {
	var random [16]byte
	binary.LittleEndian.PutUint64(random[:8], rand.Uint64())
	binary.LittleEndian.PutUint64(random[8:], rand.Uint64())
	return hex.EncodeToString(random[:])
}

// IsPrintableID reports whether an ID from a client is safe to store and log. It must consist of 1 to
// 128 printable ASCII characters other than space.
func IsPrintableID(id string) bool {
	for i := range len(id) {
		if id[i] <= ' ' || id[i] > '~' {
			return false
		}
	}
	return id != "" && len(id) <= maxIDBytes
}
