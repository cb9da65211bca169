package guard

import "github.com/pemba-authz/pemba/internal/apierr"

// A pool has the limiters for one class of callers. Callers cannot use the resources of another pool.
type pool struct {
	name                     string
	requests, reads, streams *limiter
	// questionBytes and writeBytes are the two budgets for requests. See method.isQuestion.
	questionBytes, writeBytes *limiter
	responseBytes             *limiter
}

// pools holds the four pools of a server.
type pools struct {
	// clients is for callers with verified credentials. On a server without authentication, each address
	// counts as such a caller.
	clients *pool
	// In the other pools, each address has a share.
	anonymous *pool
	logins    *pool
	probes    *pool
}

// These constants say which fraction of the free resources one caller may hold, in eighths. An address
// gets less than a caller with credentials, because addresses are easier to obtain.
const (
	clientShare  = 6
	addressShare = 1
)

// These are values of Usage.Limit.
const (
	LimitReads   = "reads"
	LimitStreams = "streams"
)

// ClientPool is the name of the pool of callers with credentials.
const ClientPool = "clients"

// newPools returns the pools for the limits in c. The pool of clients gets the full limits, and each
// other pool an eighth of them.
func newPools(c Config) pools {
	small := c
	small.MaxRequests /= 8
	small.MaxReads /= 8
	small.MaxStreams /= 8
	small.MaxBytes /= 8
	return pools{
		clients:   newPool(ClientPool, c, clientShare),
		anonymous: newPool("anonymous", small, addressShare),
		logins:    newPool("logins", small, addressShare),
		probes:    newPool("probes", small, addressShare),
	}
}

func newPool(name string, c Config, share int64) *pool {
	return &pool{
		name:          name,
		requests:      newLimiter(resource{"requests", apierr.TooManyRequests, "open requests"}, name, c.MaxRequests, share),
		reads:         newLimiter(resource{LimitReads, apierr.TooManyReads, "open reads and lists"}, name, c.MaxReads, share),
		streams:       newLimiter(resource{LimitStreams, apierr.TooManyStreams, "open watches, imports and other long streams"}, name, c.MaxStreams, share),
		questionBytes: newLimiter(resource{"question_bytes", apierr.TooManyBytes, "bytes in open questions"}, name, c.MaxBytes, share),
		writeBytes:    newLimiter(resource{"write_bytes", apierr.TooManyBytes, "bytes in open writes"}, name, c.MaxBytes, share),
		responseBytes: newLimiter(resource{"response_bytes", apierr.TooManyBytes, "bytes in unread responses"}, name, c.MaxBytes, share),
	}
}

// slots returns the limiter in which a call of m needs a slot, or nil if it needs none.
func (p *pool) slots(m *method) *limiter {
	switch {
	case m.Kind == KindRead:
		return p.reads
	case m.Kind == KindLongStream && m.Auth != AuthProbe: // every client may watch health
		return p.streams
	}
	return nil
}

// requestBytes returns the byte budget that the requests of m count against.
func (p *pool) requestBytes(m *method) *limiter {
	if m.isQuestion() {
		return p.questionBytes
	}
	return p.writeBytes
}

// A Usage says how much of a limit the callers of a pool hold.
type Usage struct {
	Pool, Limit string
	Used, Max   int64
}

// Usage returns the state of all limits.
func (s *Server) Usage() []Usage {
	all := s.conns.usage()
	for _, p := range []*pool{s.pools.clients, s.pools.anonymous, s.pools.logins, s.pools.probes} {
		for _, l := range []*limiter{p.requests, p.reads, p.streams, p.questionBytes, p.writeBytes, p.responseBytes} {
			all = append(all, l.usage())
		}
	}
	return all
}
