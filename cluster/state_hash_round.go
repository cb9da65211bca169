package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
)

const (
	// maxOpenRounds is the maximum number of hash rounds in which a node takes part at the same time.
	maxOpenRounds = 32
	// maxKeptRounds is the number of finished hash rounds whose results a node keeps for slower members.
	maxKeptRounds = 64
	// hashMarkerTimeout is how long a node waits for a hash round's marker to be applied.
	hashMarkerTimeout = time.Minute
)

var (
	errUnknownRound = errors.New("this hash was not requested, or too long ago")
	errNoMarker     = fmt.Errorf("the node has not reached the revision of the hash within %v", hashMarkerTimeout)
	errLoading      = errors.New("the node has loaded a snapshot since the hash was requested")
)

// hashRounds tracks the hash rounds in which this node takes part. A hash round makes all members hash their
// state at the same revision. The initiator sends each member a random marker, and then writes the marker to
// the log. Each member captures its state right after it applies that write. See HEALTH.md.
//
// hashRounds is safe for concurrent use.
type hashRounds struct {
	// ctx ends when the node stops.
	ctx context.Context
	// hashing is a semaphore of capacity 1, so that hashing uses at most one CPU.
	hashing chan struct{}
	// waiting counts the rounds whose marker has not been applied yet. It lets observe return early when
	// there are none.
	waiting atomic.Int32

	// mu guards the fields below.
	mu sync.Mutex
	// Rounds in progress, and the most recently finished rounds.
	open, ended []*hashRound
	// dueAt is when this node should start a round, unless another member does so first.
	dueAt time.Time
}

// A hashRound is this node's state for one round of comparing state hashes among the members.
type hashRound struct {
	marker string
	// ctx is canceled when the hash is no longer needed. Its cause gives the reason.
	ctx    context.Context
	cancel context.CancelCauseFunc
	// isWaiting is true until the marker has been applied. Guarded by hashRounds.mu.
	isWaiting bool
	// captured receives the store's state as of the marker's revision. Its capacity is 1.
	captured chan *store.Capture

	// hashed is closed once the report field is set.
	hashed chan struct{}
	report HashReport
}

func newHashRounds(ctx context.Context, dueAt time.Time) *hashRounds {
	return &hashRounds{ctx: ctx, hashing: make(chan struct{}, 1), dueAt: dueAt}
}

// add opens a round that waits for marker, and returns the round. It returns nil if the marker is already
// known.
func (h *hashRounds) add(marker string) (*hashRound, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.findLocked(marker) != nil {
		return nil, nil
	}
	if len(h.open) == maxOpenRounds {
		return nil, commitlog.NotProposed(fmt.Errorf("%w: the node is busy with %d other hashes", ErrOverloaded, maxOpenRounds))
	}
	r := &hashRound{marker: marker, isWaiting: true, captured: make(chan *store.Capture, 1), hashed: make(chan struct{})}
	r.ctx, r.cancel = context.WithCancelCause(h.ctx)
	h.open = append(h.open, r)
	h.waiting.Add(1)
	return r, nil
}

// find returns the round with the given marker, or nil if there is none.
func (h *hashRounds) find(marker string) *hashRound {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.findLocked(marker)
}

func (h *hashRounds) findLocked(marker string) *hashRound {
	for _, r := range slices.Concat(h.open, h.ended) {
		if r.marker == marker {
			return r
		}
	}
	return nil
}

// observe is called after entry e has been applied. If e writes the marker of a waiting round, observe
// captures the state of s for that round.
func (h *hashRounds) observe(e *raft.Log, s *store.Store) {
	if h.waiting.Load() == 0 {
		return
	}
	entry, err := s.DecodeEntry(e.Data)
	if err != nil {
		return // cannot happen: the entry has been applied
	}
	for _, c := range entry.Commands {
		if c.Tenant == systemTenant && len(c.Records) == 1 && c.Records[0].Key == markKey {
			h.capture(string(c.Records[0].Value), s)
		}
	}
}

// capture hands the current state of s to the round with the given marker, if there is one. A retried
// proposal can put a marker in the log twice, so only the first call has an effect.
func (h *hashRounds) capture(marker string, s *store.Store) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.findLocked(marker)
	if r != nil && r.isWaiting {
		h.stopWaitingLocked(r)
		r.captured <- s.Capture()
	}
}

func (h *hashRounds) stopWaitingLocked(r *hashRound) {
	if r.isWaiting {
		r.isWaiting = false
		h.waiting.Add(-1)
	}
}

// cancelAll cancels all unfinished rounds, so that their captured states can be freed.
func (h *hashRounds) cancelAll(why error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.open {
		h.stopWaitingLocked(r)
		r.cancel(why)
	}
}

// end closes the round r, but keeps its report.
func (h *hashRounds) end(r *hashRound) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stopWaitingLocked(r)
	r.cancel(nil)
	r.captured = nil
	h.open = slices.DeleteFunc(h.open, func(other *hashRound) bool { return other == r })
	if len(h.ended) == maxKeptRounds {
		h.ended = slices.Delete(h.ended, 0, 1)
	}
	h.ended = append(h.ended, r)
}

// schedule sets the time at which the next round is due.
func (h *hashRounds) schedule(at time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.dueAt = at
}

// isDue reports whether this node should start a round now.
func (h *hashRounds) isDue() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.open) == 0 && !time.Now().Before(h.dueAt)
}

// awaitCapture waits until the node has applied the round's marker, and returns the state at that moment.
func (r *hashRound) awaitCapture() (*store.Capture, error) {
	timer := time.NewTimer(hashMarkerTimeout)
	defer timer.Stop()
	select {
	case c := <-r.captured:
		return c, nil
	case <-timer.C:
		return nil, errNoMarker
	case <-r.ctx.Done():
		return nil, context.Cause(r.ctx)
	}
}

// publish makes the round's result, either a hash or an error, available to the other members.
func (r *hashRound) publish(report HashReport) {
	r.report = report
	close(r.hashed)
}
