package guard

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"time"

	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/internal/telemetry"
)

// Config configures a Server. Limits of 0 mean their defaults.
type Config struct {
	// Log gets errors that clients must not see, such as panics. nil = slog.Default().
	Log *slog.Logger

	// TLS secures connections; nil = plaintext. NextProtos must be Protocols, also in the
	// configurations that GetConfigForClient returns.
	TLS *tls.Config

	// ClientCAs returns the current authorities of clients' certificates. A connection is closed
	// when its client's certificate has expired or is no longer signed by one of them. nil = a
	// connection can stay open longer than its certificate is valid.
	ClientCAs func() *x509.CertPool

	// Clients authenticates callers. nil = all callers may do everything. Health and
	// ClusterService.Discover never need a key.
	Clients Clients

	// MaxTokenBytes is the room for a long bearer token, beyond the 16 KiB that the headers of any
	// request may have. 0 = none.
	MaxTokenBytes int

	// Refused records calls in the audit trail that end with UNAUTHENTICATED or PERMISSION_DENIED
	// or exceed a limit of the caller's key. nil = they are not recorded.
	Refused func(audit.Refusal)

	// AllowOrigins are the origins of web pages that may send requests from browsers, besides
	// those of this server: see CheckOrigin. nil = none.
	AllowOrigins []string

	// Recheck is how often the key of each open stream is checked again, and the
	// certificate of each connection. A stream whose key was revoked ends with
	// UNAUTHENTICATED; one whose client may do less or more than before, with UNAVAILABLE.
	// Default 1 s.
	Recheck time.Duration

	// LogSlow is the duration from which requests are logged. 0 = none are.
	LogSlow time.Duration

	// Meter counts requests; nil = they are not counted.
	Meter *telemetry.Meter

	// Tracer traces requests; nil = they are not traced.
	Tracer *telemetry.Tracer

	// MaxRequestBytes is the maximum size of a request message. gRPC refuses larger ones with
	// RESOURCE_EXHAUSTED without reading them. It is greater than the limits of the fields
	// require, so that most errors about the size can name a field. Default 16 MiB.
	MaxRequestBytes int

	// MaxBytes limits the total size of requests in progress, on the wire. It applies separately to
	// questions, to HTTP requests that need no key, and to all others. Requests of up to 4 KiB are
	// not counted. A call that exceeds the limit gets RESOURCE_EXHAUSTED; a stream waits for up to
	// MaxStall first. A write takes about ten times its size in memory. Default 64 MiB.
	MaxBytes int

	// MaxStall limits how long a stream waits because of MaxBytes, how long the body of an HTTP
	// request may take to arrive, and the message of a call that needs no key. Default 30 s.
	MaxStall time.Duration
}

// withDefaults returns c with every limit set.
func (c Config) withDefaults() Config {
	if c.Log == nil {
		c.Log = slog.Default()
	}
	if c.Recheck <= 0 {
		c.Recheck = time.Second
	}
	if c.MaxRequestBytes <= 0 {
		c.MaxRequestBytes = 16 << 20
	}
	if c.MaxBytes <= 0 {
		c.MaxBytes = 64 << 20
	}
	if c.MaxStall <= 0 {
		c.MaxStall = 30 * time.Second
	}
	return c
}
