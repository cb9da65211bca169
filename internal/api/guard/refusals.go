package guard

import (
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

const (
	refusalInterval  = 10 * time.Second // between two lines of a refusalLog
	maxLoggedCallers = 10               // in one line
)

// A refusalLog counts refused requests, and logs them at a bounded rate. Each line covers all
// requests since the previous one.
type refusalLog struct {
	log     *slog.Logger
	message string

	mu       sync.Mutex
	last     time.Time                // guarded by mu; of a line
	requests int                      // guarded by mu; refused since then
	from     []string                 // guarded by mu; the first callers of these
	byReason map[apierr.Reason]uint64 // guarded by mu; since the start
}

func newRefusalLog(log *slog.Logger, message string) *refusalLog {
	return &refusalLog{log: log, message: message, byReason: map[apierr.Reason]uint64{}}
}

func (r *refusalLog) add(caller, method string, err *authz.Error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.requests++
	r.byReason[err.Reason]++
	if len(r.from) < maxLoggedCallers && !slices.Contains(r.from, caller) {
		r.from = append(r.from, caller)
	}
	if now := time.Now(); now.Sub(r.last) >= refusalInterval {
		r.log.Warn(r.message, "requests", r.requests, "from", r.from, "method", method, "reason", string(err.Reason), "err", err)
		r.last, r.requests, r.from = now, 0, nil
	}
}

// Refusals returns how many requests and connections a limit has refused or ended, by reason.
func (s *Server) Refusals() map[apierr.Reason]uint64 {
	s.overLimit.mu.Lock()
	defer s.overLimit.mu.Unlock()
	counts := map[apierr.Reason]uint64{ // a rate misses the first refusals of a counter that does not start at 0
		apierr.TooManyConnections: 0, apierr.TooManyRequests: 0, apierr.TooManyReads: 0, apierr.TooManyStreams: 0, apierr.TooManyBytes: 0,
	}
	maps.Copy(counts, s.overLimit.byReason)
	return counts
}
