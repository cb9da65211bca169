package guard

import (
	"log/slog"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/internal/telemetry"
)

// A slowLog writes at most slowLines lines per slowPeriod.
const (
	slowLines  = 10
	slowPeriod = 10 * time.Second
)

// A slowLog logs slow requests. It is safe for concurrent use.
type slowLog struct {
	log   *slog.Logger
	limit time.Duration

	// mu guards the fields below.
	mu sync.Mutex
	// since is when the current rate-limiting period began.
	since time.Time
	// lines counts the lines logged in the current rate-limiting period.
	lines int
	// omitted counts the slow requests that were not logged since the last line.
	omitted int
}

// newSlowLog returns a slowLog with the given threshold. It returns nil if the threshold is 0.
func newSlowLog(log *slog.Logger, limit time.Duration) *slowLog {
	if limit <= 0 {
		return nil
	}
	return &slowLog{log: log, limit: limit}
}

// logLocked writes the line of a slow request, if the rate limit allows it.
func (o *Observation) logLocked(took time.Duration) {
	omitted, ok := o.slowLog.allowLine(time.Now())
	if !ok {
		return
	}
	ctx := o.outcome.ctx
	caller := audit.CallOf(ctx).Caller
	if request := callOf(ctx); request != nil && caller == "" {
		caller = request.callerName()
	}
	fields := append(o.fieldsLocked(), slog.String("code", o.outcome.code.String()), slog.String("caller", caller),
		slog.Duration("took", took.Round(time.Microsecond)), slog.Duration("worked", o.worked.Round(time.Microsecond)))
	if id := telemetry.TraceID(ctx); id != "" {
		fields = append(fields, slog.String("trace_id", id))
	}
	if omitted > 0 {
		fields = append(fields, slog.Int("omitted", omitted))
	}
	o.slowLog.log.LogAttrs(ctx, slog.LevelWarn, "slow request", fields...)
}

// allowLine reports whether the rate limit allows another log line. If so, it also returns how many slow
// requests were omitted since the last line.
func (l *slowLog) allowLine(now time.Time) (omitted int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.since) >= slowPeriod {
		l.since = now
		l.lines = 0
	}
	if l.lines == slowLines {
		l.omitted++
		return 0, false
	}
	l.lines++
	omitted = l.omitted
	l.omitted = 0
	return omitted, true
}
