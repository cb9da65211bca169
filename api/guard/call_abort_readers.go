package guard

import (
	"slices"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

var errNoMemoryForReader = &authz.Error{
	Reason:  apierr.SlowReader,
	Message: "this node is almost out of memory, and has ended the streams that may keep old data in it",
	Fix:     "continue from the last cursor or token, and read faster; if this happens often, raise --memory-limit",
}

// EndReaders aborts the reads, lists, exports, watches and replica streams that started before the given
// time, and returns how many it aborted. This frees memory, because such a stream pins the version of the
// data that it started with.
func (s *Server) EndReaders(before time.Time) int {
	return s.endReaders(before, func(*call) bool { return true })
}

// EndReadersOf is like EndReaders, but aborts only the streams that may still pin the data of the given
// evicted tenants.
func (s *Server) EndReadersOf(tenants []string, before time.Time) int {
	return s.endReaders(before, func(c *call) bool {
		// Skip watches and replica streams, because evicting a tenant already ends them. Abort them here only
		// if they are blocked sending to a client.
		isSending := c.sends.Load()%2 == 1
		return (isSending || c.method.Kind != KindLongStream) && slices.ContainsFunc(tenants, c.caller.Privileges.MayUse)
	})
}

func (s *Server) endReaders(before time.Time, isSelected func(*call) bool) (ended int) {
	for key, beganAt := range s.readers.Range {
		// The type assertions cannot fail, because only addReader stores entries.
		if c := key.(*call); beganAt.(time.Time).Before(before) && isSelected(c) {
			s.readers.Delete(c)
			c.abort(errNoMemoryForReader)
			ended++
		}
	}
	return ended
}

// addReader registers a stream in s.readers so that EndReaders can abort it. It skips streams that write, and
// streams that pin no data between messages.
func (s *Server) addReader(c *call) {
	m := c.method
	isStreamOfChecks := m.Kind == KindLongStream && m.isQuery()
	if m.Auth != AuthProbe && m.Kind != KindWrite && m.Scopes&authz.ScopeWrite == 0 && !isStreamOfChecks {
		s.readers.Store(c, time.Now())
	}
}
