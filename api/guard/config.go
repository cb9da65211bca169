package guard

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/url"
	"runtime"
	"time"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/internal/telemetry"
	"github.com/pemba-authz/pemba/internal/work"
)

// Config configures a Server. The zero value is valid, and a limit of 0 selects its default.
type Config struct {
	// Log receives the errors that clients must not see, such as panics. The default is slog.Default().
	Log *slog.Logger

	// TLS configures TLS for all connections. If it is nil, connections are plaintext. Its NextProtos field
	// must be set to Protocols. The same applies to any configuration that GetConfigForClient returns.
	TLS *tls.Config

	// ClientCAs returns the CAs that are currently trusted to sign client certificates. A connection is
	// closed when its client certificate expires or is no longer signed by a trusted CA. If ClientCAs is nil,
	// a connection can outlive its certificate.
	ClientCAs func() *x509.CertPool

	// Authenticator identifies the callers of methods that use AuthKey. If it is nil, anyone may call these
	// methods with full privileges.
	Authenticator Authenticator

	// AcceptsAnyKey is true if Authenticator accepts every caller. The server then checks the Host header to
	// defend against DNS rebinding, as it does when there is no Authenticator.
	AcceptsAnyKey bool

	// IsEdge makes the server reject calls to methods and routes whose Rule does not set OnEdge.
	IsEdge bool

	// RequiresTenant rejects requests that would otherwise fall back to the default tenant. Edges set it,
	// because they cannot know which tenant the cluster would choose for the caller's key.
	RequiresTenant bool

	// MaxTokenBytes raises the 16 KiB limit on request headers by this many bytes, to allow for a long bearer
	// token. In a build with Go 1.26.8 or earlier, it applies only to gRPC; see httpHeaderBytes. Setting it
	// also halves the limit on anonymous connections.
	MaxTokenBytes int

	// Rejected, if not nil, records a rejected call in the audit trail. It is called when a call ends with
	// UNAUTHENTICATED or PERMISSION_DENIED, or exceeds a limit set on the caller's key.
	Rejected func(audit.Rejection)

	// CORSAllowedOrigins lists the origins from which browsers may send cross-origin requests. Each entry
	// must pass CheckOrigin. The server's own pages are always allowed.
	CORSAllowedOrigins []string

	// PublicURL, if not nil, is the URL at which clients reach the server through a proxy. The server accepts
	// this URL's origin and host as its own.
	PublicURL *url.URL

	// TrustedProxies lists the proxies that may report a client's address in the X-Forwarded-For header. The
	// header is ignored if it comes from any other peer.
	TrustedProxies Proxies

	// Recheck is how often the server reverifies the credentials of open streams and the certificates of open
	// connections. The default is one second.
	//
	// A stream ends with UNAUTHENTICATED if its key has been revoked. If the caller's privileges have changed
	// but are still sufficient, the stream ends with UNAVAILABLE.
	Recheck time.Duration

	// SlowRequestThreshold is the minimum duration of a request that is logged as slow. If it is 0, slow
	// requests are not logged.
	SlowRequestThreshold time.Duration

	// Scheduler divides CPU time among the owners of requests. It should be the scheduler that the
	// authz.Service uses. The default is a new scheduler.
	Scheduler *work.Scheduler

	// HasTenant, if not nil, reports whether a tenant exists. The server uses it to charge the CPU time for
	// decoding a large request to the tenant that the request names.
	HasTenant func(name string) bool

	// NoteRequest is called at the start of every call except health checks, before authentication. It may
	// block briefly. It may be nil.
	NoteRequest func()

	// Meter counts requests. It may be nil.
	Meter *telemetry.Meter

	// Tracer traces requests. It may be nil.
	Tracer *telemetry.Tracer

	// MaxRequestBytes limits the size of a request message, both before and after decompression. The default
	// is 16 MiB. It is deliberately higher than the per-field limits combined, so that an oversized request
	// usually gets an error that names the field.
	MaxRequestBytes int

	// The limits from MaxRequests through MaxResponseBytes are shared among the authenticated callers (see
	// work.Share). Anonymous callers, logins, health checks and health streams each have a separate pool with
	// one eighth of these limits.

	// MaxRequests limits the number of open requests. A request is open from the time its headers arrive
	// until its responses have been sent. The default is 65,536.
	MaxRequests int

	// MaxReads limits the concurrent calls to KindRead methods. Additional calls from authenticated callers
	// wait in a queue. The default is 96.
	MaxReads int

	// MaxStreams limits open calls of KindLongStream. The default is 4,096.
	MaxStreams int

	// MaxBytes limits the total encoded size of the requests in memory. The default is 64 MiB. It does not
	// apply to checks, to reads, or to requests of 4 KiB or less.
	//
	// At the limit, a unary call is rejected immediately. A stream first waits up to MaxStall for memory.
	MaxBytes int

	// MaxQueryBytes limits the total encoded size of the check and read requests in memory, and
	// MaxResponseBytes limits the total size of the responses. Both work like MaxBytes and default to its
	// value.
	MaxQueryBytes, MaxResponseBytes int

	// MaxConnections limits the number of open connections. Up to a quarter are reserved for clients that
	// have not presented credentials yet. The default is 65,536.
	MaxConnections int

	// MaxConnectionAge is how long a client may use a connection before it is asked to open a new one. The
	// actual age varies by up to 10%. Requests and streams in progress continue on the old connection. Zero
	// means no limit.
	MaxConnectionAge time.Duration

	// KeepAliveGrace is how long Shutdown leaves idle HTTP connections open. A client that sends another
	// request in that time gets a response with "Connection: close". Zero closes idle connections at once.
	KeepAliveGrace time.Duration

	// MaxWait is the timeout of unary calls that have no deadline. In a stream, it limits each wait for
	// other nodes. The default is 30 s.
	MaxWait time.Duration

	// MaxStall is how long a client may take to send or receive one message. It is also how long a stream
	// waits for memory once MaxBytes has been reached. The default is 30 s.
	MaxStall time.Duration
}

// WithMemory returns a copy of c whose limits are scaled to the given memory limit, in bytes. No limit is
// raised above its default.
func (c Config) WithMemory(limit int64) Config {
	c.MaxRequests = int(min(limit/memoryPerRequest, defaultRequests))
	c.MaxStreams = int(min(limit/memoryPerStream, defaultStreams))
	c.MaxConnections = int(min(limit/memoryPerRequest, defaultConnections))
	c.MaxBytes = int(min(limit/writeDivisor, defaultBytes))
	c.MaxQueryBytes = int(min(limit/queryDivisor, defaultBytes))
	c.MaxResponseBytes = int(min(limit/responseDivisor, defaultBytes))
	return c
}

// BudgetedMemory returns how much memory, in bytes, the requests and responses of authenticated callers may
// occupy.
func (c Config) BudgetedMemory() int64 {
	// A request takes about ten times its encoded size in memory.
	return 10*int64(c.MaxBytes+c.MaxQueryBytes) + int64(c.MaxResponseBytes)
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

// WithMemory derives each limit by dividing the memory limit by one of these numbers.
const (
	memoryPerRequest = 256 << 10
	memoryPerStream  = 2 << 20
	writeDivisor     = 88
	queryDivisor     = 240
	responseDivisor  = 64
)

// withDefaults returns a copy of c in which defaults replace the zero values.
func (c Config) withDefaults() Config {
	c.Log = cmp.Or(c.Log, slog.Default())
	if c.Scheduler == nil {
		c.Scheduler = work.NewScheduler(runtime.GOMAXPROCS(0))
	}
	c.Recheck = cmp.Or(c.Recheck, time.Second)
	c.MaxRequestBytes = cmp.Or(c.MaxRequestBytes, defaultRequestBytes)
	c.MaxRequests = cmp.Or(c.MaxRequests, defaultRequests)
	c.MaxReads = cmp.Or(c.MaxReads, defaultReads)
	c.MaxStreams = cmp.Or(c.MaxStreams, defaultStreams)
	c.MaxBytes = cmp.Or(c.MaxBytes, defaultBytes)
	c.MaxQueryBytes = cmp.Or(c.MaxQueryBytes, c.MaxBytes)
	c.MaxResponseBytes = cmp.Or(c.MaxResponseBytes, c.MaxBytes)
	c.MaxConnections = cmp.Or(c.MaxConnections, defaultConnections)
	c.MaxWait = cmp.Or(c.MaxWait, defaultWait)
	c.MaxStall = cmp.Or(c.MaxStall, defaultStall)
	return c
}
