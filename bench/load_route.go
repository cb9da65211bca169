package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/internal/wait"
)

const (
	// avoidFor is how long a caller stays away from its own connection after a failed attempt.
	avoidFor = time.Second
	// silenceLimit is the longest time that a connection from failover.Dial takes to fail if its node stops
	// responding without closing it.
	silenceLimit = 20 * time.Second
)

// A route chooses the connection for each request of one caller. The caller has a connection of its own. With
// Load.Retry, it uses the others while that one is down, and then returns to it. Otherwise a rolling restart
// would leave the load unevenly spread.
type route struct {
	load *Load
	// home is the index of the caller's own connection, and index is that of the connection in use.
	home, index int
	// lastFailure is the time of the last failed attempt. firstFailure is the time of the first one since
	// begin, or zero if there was none.
	firstFailure, lastFailure time.Time
}

func newRoute(l *Load, caller int) *route {
	home := caller % max(len(l.Conns), 1)
	return &route{load: l, home: home, index: home}
}

// begin chooses the connection for a new request.
func (r *route) begin() {
	if !r.load.Retry {
		return
	}
	r.firstFailure = time.Time{}
	if r.index != r.home && time.Since(r.lastFailure) >= avoidFor {
		r.index = r.home
	}
	if isDown(r.conn()) {
		r.move()
	}
}

// canRetry reports whether an attempt that returned err should be retried.
func (r *route) canRetry(ctx context.Context, err error) bool {
	return err != nil && r.load.Retry && ctx.Err() == nil && !isRejected(err) && failover.IsTemporary(err)
}

// failOver chooses the connection for a retry after an attempt has failed with cause. It returns an error
// once attempts have been failing for Load.Timeout.
func (r *route) failOver(ctx context.Context, cause error) error {
	r.lastFailure = time.Now()
	if r.firstFailure.IsZero() {
		r.firstFailure = r.lastFailure
	}
	if limit := r.load.Timeout; limit > 0 && r.lastFailure.Sub(r.firstFailure) >= limit {
		return fmt.Errorf("no response after retrying for %s: %w", limit, cause)
	}
	// A broken connection stays idle until it is used. Reconnect it now, so that isDown knows its state.
	r.conn().Connect()
	wait.Sleep(ctx, rejectionDelay)
	r.move()
	return nil
}

// move switches to a random connection that has another address and is not down. If there is none, it changes
// nothing.
func (r *route) move() {
	current := r.conn().Target()
	candidates := 0
	for i, conn := range r.load.Conns {
		if conn.Target() == current || isDown(conn) {
			continue
		}
		candidates++
		if rand.IntN(candidates) == 0 {
			r.index = i
		}
	}
}

func isDown(conn *grpc.ClientConn) bool {
	state := conn.GetState()
	return state == connectivity.Connecting || state == connectivity.TransientFailure
}

func (r *route) conn() *grpc.ClientConn { return r.load.Conns[r.index] }

func (r *route) Invoke(ctx context.Context, method string, request, reply any, options ...grpc.CallOption) error {
	return r.conn().Invoke(ctx, method, request, reply, options...)
}

func (r *route) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	return r.conn().NewStream(ctx, desc, method, options...)
}
