package guard

import (
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

const (
	// refusalInterval is the shortest time between two lines of a refusalLog.
	refusalInterval = 10 * time.Second
	// maxLoggedCallers limits the callers that one line names.
	maxLoggedCallers = 10
)

// A refusalLog counts refused requests, and logs them at a bounded rate. Each line covers all
// requests since the previous one.
type refusalLog struct {
	log     *slog.Logger
	message string

	// mu guards the fields below.
	mu sync.Mutex
	// last is when the last line was logged.
	last time.Time
	// requests counts the refusals since the last line, and callers lists the first few who were refused.
	requests int
	callers  []string
	// byReason counts all refusals since the server started.
	byReason map[apierr.Reason]uint64
}

func newRefusalLog(log *slog.Logger, message string) *refusalLog {
	return &refusalLog{log: log, message: message, byReason: map[apierr.Reason]uint64{}}
}

// add counts a refusal. It logs a line unless it has logged one within refusalInterval.
func (r *refusalLog) add(caller, method string, err *authz.Error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.requests++
	r.byReason[err.Reason]++
	if len(r.callers) < maxLoggedCallers && !slices.Contains(r.callers, caller) {
		r.callers = append(r.callers, caller)
	}
	if now := time.Now(); now.Sub(r.last) >= refusalInterval {
		r.log.Warn(r.message, "requests", r.requests, "from", r.callers, "method", method, "reason", string(err.Reason), "err", err)
		r.last = now
		r.requests = 0
		r.callers = nil
	}
}

// Refusals returns how many requests and connections a limit has refused or ended, by reason.
func (s *Server) Refusals() map[apierr.Reason]uint64 {
	s.overLimit.mu.Lock()
	defer s.overLimit.mu.Unlock()
	// Report these reasons even before they occur. Prometheus misses the first increase of a counter that
	// does not start at 0.
	counts := map[apierr.Reason]uint64{
		apierr.TooManyConnections: 0, apierr.TooManyRequests: 0, apierr.TooManyReads: 0, apierr.TooManyStreams: 0, apierr.TooManyBytes: 0,
		apierr.StoreFull: 0, apierr.TenantFull: 0, apierr.QuotaExceeded: 0, apierr.Overloaded: 0,
	}
	maps.Copy(counts, s.overLimit.byReason)
	return counts
}
