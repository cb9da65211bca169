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
	// rejectionInterval is the minimum interval between two log lines from a rejectionLog.
	rejectionInterval = 10 * time.Second
	// maxLoggedCallers limits how many callers one log line names.
	maxLoggedCallers = 10
)

// A rejectionLog counts rejected requests and logs them at a limited rate. Each log line summarizes all
// rejections since the previous line.
type rejectionLog struct {
	log     *slog.Logger
	message string

	// mu guards the fields below.
	mu sync.Mutex
	// last is when the last line was logged.
	last time.Time
	// requests counts the rejections since the last log line, and callers lists the first few callers that
	// were rejected.
	requests int
	callers  []string
	// counts holds the number of rejections of each kind since the server started.
	counts map[Rejection]uint64
}

// A Rejection identifies the limit that has rejected a request.
type Rejection struct {
	Reason apierr.Reason
	// Budget is the name of the budget, or empty if the limit is not a budget.
	Budget string
}

func newRejectionLog(log *slog.Logger, message string) *rejectionLog {
	return &rejectionLog{log: log, message: message, counts: map[Rejection]uint64{}}
}

// add counts a rejection. It also logs a line, unless the previous line is less than rejectionInterval old.
func (r *rejectionLog) add(caller, method string, err *authz.Error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.requests++
	r.counts[Rejection{err.Reason, err.Metadata["budget"]}]++
	if len(r.callers) < maxLoggedCallers && !slices.Contains(r.callers, caller) {
		r.callers = append(r.callers, caller)
	}
	if now := time.Now(); now.Sub(r.last) >= rejectionInterval {
		r.log.Warn(r.message, "requests", r.requests, "from", r.callers, "method", method, "reason", string(err.Reason), "err", err)
		r.last = now
		r.requests = 0
		r.callers = nil
	}
}

// Rejections returns, for each limit, how many requests and connections it has rejected or terminated.
func (s *Server) Rejections() map[Rejection]uint64 {
	s.overLimit.mu.Lock()
	defer s.overLimit.mu.Unlock()
	// Report these counters even while they are zero, because Prometheus misses the first increase of a
	// counter that does not start at 0.
	counts := map[Rejection]uint64{}
	for _, reason := range []apierr.Reason{
		apierr.ConnectionLimitExceeded, apierr.CapacityExceeded, apierr.TenantQuotaExceeded, apierr.QuotaExceeded, apierr.Overloaded,
	} {
		counts[Rejection{Reason: reason}] = 0
	}
	for _, b := range append(s.pools.clients.budgets(), s.conns.clients) {
		counts[Rejection{b.reason, b.Name}] = 0
	}
	maps.Copy(counts, s.overLimit.counts)
	return counts
}
