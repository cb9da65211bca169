package follower

import (
	"errors"
	"fmt"
	"sync"

	"github.com/pemba-authz/pemba/internal/numfmt"
)

// ErrTooLarge is wrapped by the error of a Follower whose copy does not fit into its Memory.
var ErrTooLarge = errors.New("the copy does not fit into memory")

// A Memory limits the total size of the copies that share it. It is safe for concurrent use. A nil *Memory has no limit.
type Memory struct {
	// Limit is in bytes.
	Limit int64
	// Fix tells the user how to get more memory.
	Fix string

	mu sync.Mutex
	// used is the sum of what the copies hold, and at most Limit. Guarded by mu.
	used int64
}

// resize changes what one copy holds from *held to size, and returns how much it could hold. If size is more than that, it
// fails and changes nothing. So a copy that grows never displaces another. Without a limit, room is 0.
func (m *Memory) resize(held *int64, size int64) (room int64, err error) {
	if m == nil {
		return 0, nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	room = m.Limit - m.used + *held
	if size > room {
		return room, m.tooLarge(size, room)
	}
	m.used += size - *held
	*held = size
	return room, nil
}

func (m *Memory) tooLarge(size, room int64) error {
	return fmt.Errorf("%w: it needs about %s, but there is room for only %s; %s", ErrTooLarge, numfmt.Bytes(size), numfmt.Bytes(room), m.Fix)
}
