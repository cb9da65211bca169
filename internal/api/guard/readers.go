package guard

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

var errNoMemoryForReader = &authz.Error{Reason: apierr.SlowReader,
	Message: "this node is almost out of memory, and has ended the streams that may keep old data in it",
	Fix:     "continue from the last cursor or token, and read faster; if this happens often, raise --memory-limit"}

// EndReaders ends the reads, lists, exports, watches and replica streams that began before the given time,
// and returns their number. Such a stream keeps the data that it started with in memory.
func (s *Server) EndReaders(before time.Time) int {
	return s.endReaders(before, func(*call) bool { return true })
}

// EndReadersOf works like EndReaders, but ends only the streams that may hold the evicted data of these tenants.
func (s *Server) EndReadersOf(tenants []string, before time.Time) int {
	return s.endReaders(before, func(c *call) bool {
		// An eviction ends the watches and replica streams of its tenant, unless they are waiting for their clients.
		isSending := c.sends.Load()%2 == 1
		return (isSending || c.method.Kind != KindLongStream) && slices.ContainsFunc(tenants, c.reaches)
	})
}

// reaches reports whether the caller may be reading a tenant.
func (c *call) reaches(tenant string) bool {
	r := c.caller.Rights
	return r.Reaches(tenant) || r.AsksIAM && strings.HasPrefix(tenant, "_")
}

func (s *Server) endReaders(before time.Time, isSelected func(*call) bool) int {
	calls := s.readers.takeOlder(before, isSelected)
	for _, c := range calls {
		c.abort(errNoMemoryForReader)
	}
	return len(calls)
}

// A readerTable holds the open streams that read data. The zero value is ready to use. It is safe for
// concurrent use.
type readerTable struct {
	mu      sync.Mutex
	beganAt map[*call]time.Time // guarded by mu
}

// add registers a stream, unless it writes or keeps no data between its messages.
func (t *readerTable) add(c *call) {
	m := c.method
	isStreamOfChecks := m.Kind == KindLongStream && m.isQuestion()
	if m.Auth == AuthProbe || m.Kind == KindWrite || m.Scopes&authz.ScopeWrite != 0 || isStreamOfChecks {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.beganAt == nil {
		t.beganAt = map[*call]time.Time{}
	}
	t.beganAt[c] = time.Now()
}

func (t *readerTable) remove(c *call) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.beganAt, c)
}

// takeOlder removes and returns the selected streams that began before the given time.
func (t *readerTable) takeOlder(before time.Time, isSelected func(*call) bool) (calls []*call) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for c, beganAt := range t.beganAt {
		if beganAt.Before(before) && isSelected(c) {
			calls = append(calls, c)
			delete(t.beganAt, c)
		}
	}
	return calls
}
