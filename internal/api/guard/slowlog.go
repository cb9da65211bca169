package guard

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/internal/authz"
)

// The log has at most slowLines lines about slow requests in slowPeriod.
const (
	slowLines  = 10
	slowPeriod = 10 * time.Second
)

// A SlowLog logs requests that take long. nil logs none.
type SlowLog struct {
	log   *slog.Logger
	limit time.Duration

	mu      sync.Mutex
	since   time.Time // guarded by mu; when the period began
	lines   int       // guarded by mu; in this period
	omitted int       // guarded by mu; requests without a line since the last one
}

// newSlowLog returns nil if limit is 0.
func newSlowLog(log *slog.Logger, limit time.Duration) *SlowLog {
	if limit <= 0 {
		return nil
	}
	return &SlowLog{log: log, limit: limit}
}

// A SlowCall is a request that is logged if it takes long. nil is none. Safe for concurrent use.
type SlowCall struct {
	log    *SlowLog
	begun  time.Time
	usage  authz.Usage
	tenant atomic.Pointer[string] // nil = SetTenant was not called
}

// Begin returns a context in which the request must be answered. The caller must call End.
func (l *SlowLog) Begin(ctx context.Context) (context.Context, *SlowCall) {
	if l == nil {
		return ctx, nil
	}
	c := &SlowCall{log: l, begun: time.Now()}
	return authz.WithUsage(ctx, &c.usage), c
}

// SetTenant notes the tenant of the request, "" = none. Only the first call counts.
func (c *SlowCall) SetTenant(tenant string) {
	if c != nil && c.tenant.Load() == nil {
		c.tenant.Store(new(tenant))
	}
}

// End logs the request if it has taken long.
func (c *SlowCall) End(ctx context.Context, method string, code codes.Code) {
	if c == nil {
		return
	}
	took := time.Since(c.begun)
	if took < c.log.limit {
		return
	}
	omitted, ok := c.log.allowLine(time.Now())
	if !ok {
		return
	}
	call := audit.CallOf(ctx)
	if request := callOf(ctx); request != nil && call.Caller == "" {
		call.Caller = request.callerName()
	}
	fields := []any{"method", method, "took", took.Round(time.Microsecond), "code", code.String(),
		"caller", call.Caller, "tuples_read", c.usage.Reads()}
	tenant := call.Tenant
	if named := c.tenant.Load(); named != nil && *named != "" {
		tenant = *named
	}
	if tenant != "" {
		fields = append(fields, "tenant", tenant)
	}
	if omitted > 0 {
		fields = append(fields, "omitted", omitted)
	}
	c.log.log.Warn("slow request", fields...)
}

// allowLine reports whether there may be another line, and how many requests had none since the
// last one.
func (l *SlowLog) allowLine(now time.Time) (omitted int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.since) >= slowPeriod {
		l.since, l.lines = now, 0
	}
	if l.lines == slowLines {
		l.omitted++
		return 0, false
	}
	l.lines++
	omitted, l.omitted = l.omitted, 0
	return omitted, true
}
