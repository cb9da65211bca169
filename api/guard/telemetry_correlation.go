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
	// CorrelationHeader is the header that carries the correlation ID, which identifies a request in the logs
	// and the audit trail. The ID is not guaranteed to be unique, so it is never used to deduplicate writes.
	CorrelationHeader = "X-Request-Id"
	// correlationKey is the name of CorrelationHeader in gRPC metadata.
	correlationKey = "x-request-id"
	// maxIDBytes is the length of the longest ID that IsPrintableID accepts.
	maxIDBytes = 128
)

// An IDPlacement selects whether a gRPC service returns the correlation ID in the response header or in the
// trailer. HTTP responses always return it in a header.
type IDPlacement uint8

const (
	// IDInTrailer returns the ID in the trailer. This keeps failed calls retryable, because gRPC and proxies
	// never retry a call after they have received a response header.
	//
	// Checks and the methods of a Bare service return an ID only if the caller sent one. Generating an ID for
	// every trailer would cost a tenth of a check's time.
	IDInTrailer IDPlacement = iota
	// IDInHeader is like IDInTrailer, but returns the ID in the response header. It is for compatibility with
	// third-party APIs that do the same.
	IDInHeader
	// IDAlwaysInHeader is like IDInHeader, but also generates and returns an ID for checks whose caller sent
	// none.
	IDAlwaysInHeader
)

// A correlation holds the correlation ID of a request. The ID is computed lazily, because most checks never
// need it.
type correlation struct {
	once sync.Once
	id   string
}

// CorrelationID returns the correlation ID of the request in ctx, or "" if there is no request. It uses the
// ID that the caller sent, provided that IsPrintableID accepts it. Otherwise it generates a random ID. The ID
// stays the same throughout the request. CorrelationID is safe for concurrent use.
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

// returnCorrelationID adds the correlation ID to the response. It must be called before anything is sent.
func (c *call) returnCorrelationID() {
	m := c.method
	// SetHeader and SetTrailer fail only if the client has disconnected.
	switch {
	case c.protocol == protocolHTTP:
		c.http.Header().Set(CorrelationHeader, c.correlationID())
	case c.protocol.isInner():
		// The enclosing HTTP request has already set the header.
	case (m.Kind == KindCheck || m.isBare) && m.idPlacement != IDAlwaysInHeader && sentCorrelationID(c.Context) == "":
		// Generating an ID would slow down these cheap calls too much; see IDInTrailer.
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

// newCorrelationID returns 32 random hexadecimal digits. The ID is not a secret, so it need not be
// unpredictable.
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
