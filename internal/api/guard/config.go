package guard

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/url"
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

	// Authenticator authenticates callers. nil = all callers may do everything. It applies to methods with AuthKey.
	Authenticator Authenticator

	// MaxTokenBytes is the room for a long bearer token, beyond the 16 KiB that the headers of any
	// request may have. 0 = none.
	MaxTokenBytes int

	// Refused records calls in the audit trail that end with UNAUTHENTICATED or PERMISSION_DENIED
	// or exceed a limit of the caller's key. nil = they are not recorded.
	Refused func(audit.Refusal)

	// AllowOrigins are the origins of web pages that may send requests from browsers, besides
	// those of this server: see CheckOrigin. nil = none.
	AllowOrigins []string

	// PublicURL is where clients reach the server through a proxy. Its origin and its host count as the
	// server's own. nil = none.
	PublicURL *url.URL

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

	// MaxRequestBytes is the maximum size of a request message, also after decompression. It is
	// greater than the limits of the fields require, so that most errors about the size can name a
	// field. Default 16 MiB.
	MaxRequestBytes int

	// The following limits are divided among callers: see limiter. They apply to callers with
	// credentials. Anonymous callers, logins and probes each have another eighth.

	// MaxRequests limits open requests, from their headers until their responses are sent. Default 65,536.
	MaxRequests int

	// MaxReads limits open calls of KindRead. Default 96.
	MaxReads int

	// MaxStreams limits open calls of KindLongStream. Default 4,096.
	MaxStreams int

	// MaxBytes limits the encoded size of messages above 4 KiB, separately for questions, for other
	// requests, and for responses. A unary call above it is refused; a stream waits for up to
	// MaxStall first. A write takes about ten times its size in memory. Default 64 MiB.
	MaxBytes int

	// MaxConnections limits all connections. A quarter is for those without credentials. Default 65,536.
	MaxConnections int

	// MaxWait is the deadline of unary calls that have none. In streams, it limits each wait for
	// other nodes. Default 30 s.
	MaxWait time.Duration

	// MaxStall is how long a client may take to send or receive one message, and how long a stream
	// waits because of MaxBytes. Default 30 s.
	MaxStall time.Duration
}

// WithMemory returns c with limits that suit a process with this much memory, in bytes.
func (c Config) WithMemory(limit int64) Config {
	fit := func(cost, floor, ceiling int64) int { return int(min(max(limit/cost, floor), ceiling)) }
	c.MaxRequests = fit(memoryPerRequest, 2048, defaultRequests)
	c.MaxStreams = fit(memoryPerStream, 256, defaultStreams)
	c.MaxBytes = fit(memoryPerByte, 8<<20, defaultBytes)
	c.MaxConnections = fit(memoryPerConnection, 512, defaultConnections)
	return c
}

// These are the defaults of the limits in Config.
const (
	defaultRequestBytes = 16 << 20
	defaultRequests     = 1 << 16
	defaultReads        = 96
	defaultStreams      = 4096
	defaultBytes        = 64 << 20
	defaultConnections  = 1 << 16
	defaultWait         = 30 * time.Second
	defaultStall        = 30 * time.Second
)

// WithMemory requires this many bytes of memory for each unit of a limit.
const (
	memoryPerRequest    = 64 << 10
	memoryPerStream     = 256 << 10
	memoryPerByte       = 16
	memoryPerConnection = 256 << 10
)

// withDefaults returns c with every limit set.
func (c Config) withDefaults() Config {
	c.Log = cmp.Or(c.Log, slog.Default())
	c.Recheck = cmp.Or(c.Recheck, time.Second)
	c.MaxRequestBytes = cmp.Or(c.MaxRequestBytes, defaultRequestBytes)
	c.MaxRequests = cmp.Or(c.MaxRequests, defaultRequests)
	c.MaxReads = cmp.Or(c.MaxReads, defaultReads)
	c.MaxStreams = cmp.Or(c.MaxStreams, defaultStreams)
	c.MaxBytes = cmp.Or(c.MaxBytes, defaultBytes)
	c.MaxConnections = cmp.Or(c.MaxConnections, defaultConnections)
	c.MaxWait = cmp.Or(c.MaxWait, defaultWait)
	c.MaxStall = cmp.Or(c.MaxStall, defaultStall)
	return c
}
