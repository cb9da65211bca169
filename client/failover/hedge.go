package failover

import (
	"context"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/connectivity"

	"github.com/pemba-authz/pemba/proto/apierr"
)

// readVerbs matches the names of read-only methods. Both the native API and the IAM API follow this naming
// convention.
var readVerbs = regexp.MustCompile(`^(Authenticate|Authorize|Backup|BatchCheck|BatchAuthorize|Check|CompleteId|Describe|Diagnose|Diff|Discover|` +
	`Expand|Explain|Export|Get|List|OrderUpdates|Preview|Read|ResolveName|Review|Search|Validate|Verify|Watch|Who)([A-Z]|$)`)

// IsReadOnly reports whether a method changes nothing. It takes a full method name, or the name of a request message, such as
// "ReadSchemaRequest". An unknown method counts as a change.
func IsReadOnly(name string) bool {
	return readVerbs.MatchString(name[strings.LastIndexByte(name, '/')+1:])
}

// Connect waits for a connection and returns the server to use, which is normally s. If connecting to s takes
// more than half of the remaining time, Connect also dials the other servers and returns whichever connects
// first. If the connection fails, it returns s anyway, and the attempt reports the error.
//
// Connect sends no request, so it is safe even for calls that cannot be hedged.
func (c *Call) Connect(ctx context.Context, s *Server) *Server {
	if s.IsEdge() || len(c.pool.Servers) == 1 || s.Conn.GetState() == connectivity.Ready {
		return s
	}

	remaining := c.remaining(ctx)
	ctx, cancel := context.WithTimeout(ctx, remaining)
	defer cancel()

	settled := make(chan *Server, len(c.pool.Servers))
	go func() {
		s.connect(ctx)
		settled <- s
	}()
	select {
	case <-settled:
		return s
	case <-time.After(remaining / 2):
	}

	for _, other := range c.pool.Servers {
		if !c.excluded(s).has(other) {
			go func() {
				if other.connect(ctx) {
					settled <- other
				}
			}()
		}
	}

	winner := <-settled
	c.tried.add(winner)
	c.prefer(winner)
	return winner
}

// excluded returns the servers to skip when looking for an alternative to s. The set includes s itself.
func (c *Call) excluded(s *Server) serverSet {
	skip := c.busy
	if c.policy.FailFast {
		skip |= c.tried
	}
	skip.add(s)
	return skip
}

// Hedge calls send with s. If that call has not returned after half of timeout, it keeps running while a
// second goroutine tries the other servers, one at a time. The first success or permanent error wins. So at
// most two requests are in flight, and a slow server still gets its full timeout. The request must be safe to
// execute twice concurrently.
//
// Hedge cancels the losing attempt and waits for it. It does not cancel the winner's context, so that a
// stream can continue, and the caller must eventually cancel ctx. If neither attempt wins, Hedge returns the
// result from s.
func Hedge[T any](ctx context.Context, c *Call, s *Server, timeout time.Duration, send func(context.Context, *Server) (T, error)) (T, *Server, error) {
	if s.IsEdge() || c.pool.pick(0, c.excluded(s)) == nil {
		value, err := send(ctx, s)
		return value, s, err
	}

	first, second := newLane[T](ctx), newLane[T](ctx)
	// isDecided ensures that there is only one winner. Otherwise two attempts that finish together could
	// cancel each other.
	var isDecided atomic.Bool
	secondEnded := make(chan struct{})
	timer := time.AfterFunc(timeout/2, func() {
		defer close(secondEnded)
		// Stop retrying when the first attempt ends. The caller's own retry loop takes over at that point.
		second.tryOthers(first.ctx, c, s, send)
		if second.endsRace() && isDecided.CompareAndSwap(false, true) {
			first.cancel()
		}
	})

	first.server = s
	first.value, first.err = send(first.ctx, s)
	if timer.Stop() {
		second.cancel()
		return first.value, s, first.err
	}

	isFirstWinner := first.endsRace() && isDecided.CompareAndSwap(false, true)
	if isFirstWinner {
		second.cancel()
	} else {
		first.cancel()
	}
	<-secondEnded

	if isFirstWinner || !second.hasFinalResult() {
		return first.value, s, first.err
	}
	c.pool.MarkDown(s)
	return second.value, second.server, second.err
}

// isFinal reports whether err is a permanent error from a pemba node about the request itself. Temporary
// errors, rate limits and error pages from proxies are not final.
func isFinal(err error) bool {
	return !IsTemporary(err) && !IsRateLimit(err) && !hasTransportText(err, httpStatusText, "unexpected content-type")
}

// A lane is one of the two concurrent branches of a hedged request. It holds the result of the branch's last
// attempt.
type lane[T any] struct {
	ctx    context.Context
	cancel context.CancelFunc
	server *Server
	value  T
	err    error
}

func newLane[T any](ctx context.Context) *lane[T] {
	l := &lane[T]{}
	l.ctx, l.cancel = context.WithCancel(ctx)
	return l
}

func (l *lane[T]) hasFinalResult() bool { return l.server != nil && (l.err == nil || isFinal(l.err)) }

// endsRace reports whether l has a result that makes the other attempt unnecessary.
//
// The error "key already created" does not end the race. The other attempt may have created that IAM key, and
// only its response contains the key's secret.
func (l *lane[T]) endsRace() bool {
	return l.hasFinalResult() && !HasDetail(l.err, apierr.RequestAlreadyCompleted, apierr.CaseKeyAlreadyCreated)
}

// tryOthers sends the request to every server except the slow one, retrying in rounds, and stores the last
// result in l. Canceling the first argument prevents new attempts, but does not interrupt the current one.
// The caller must not use c concurrently.
func (l *lane[T]) tryOthers(retries context.Context, c *Call, slow *Server, send func(context.Context, *Server) (T, error)) {
	retries, cancel := context.WithCancel(retries)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	others := *c
	others.policy.Edge = nil
	others.busy = c.excluded(slow)
	others.tried = 0
	_, _ = others.Run(retries, func(s *Server) (*Server, error) {
		l.server = others.Connect(retries, s)
		c.tried.add(l.server)
		l.value, l.err = send(l.ctx, l.server)
		if l.ctx.Err() != nil {
			// The attempt was canceled because it lost the race, so do not mark the server as down.
			others.Stop()
		}
		return l.server, l.err
	})
	c.bestErr, c.bestErrServer = others.bestErr, others.bestErrServer
}
