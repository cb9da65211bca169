package guard

import (
	"log/slog"
	"slices"
	"sync"
	"time"
)

const (
	refusalPause   = 10 * time.Second // between lines about refused requests
	refusalSenders = 10               // addresses that one line names
)

// refusals logs the senders of requests without a valid key, with at least refusalPause between two
// lines. Each line covers all requests since the previous one.
type refusals struct {
	log *slog.Logger

	mu       sync.Mutex
	last     time.Time // guarded by mu; of a line
	requests int       // guarded by mu; refused since then
	from     []string  // guarded by mu; the first senders of these
}

// note notes that a request from addr was refused with err.
func (r *refusals) note(addr string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.requests++
	if len(r.from) < refusalSenders && !slices.Contains(r.from, addr) {
		r.from = append(r.from, addr)
	}
	if now := time.Now(); now.Sub(r.last) >= refusalPause {
		r.log.Warn("refused requests without a valid key", "requests", r.requests, "from", r.from, "err", err)
		r.last, r.requests, r.from = now, 0, nil
	}
}
