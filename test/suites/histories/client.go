//go:build linux

package histories

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// attemptTimeout limits one request to one node.
const attemptTimeout = 2 * time.Second

// token is a consistency token with its decoded revision.
type token struct {
	text string
	rev  uint64
}

// A client sends requests to the cluster and records their results in the history. It is not safe
// for concurrent use.
type client struct {
	number      int
	cluster     *cluster
	history     *history
	rand        *rand.Rand
	last        token // the newest token that the client has received, if any
	tokens      *tokenPool
	lastErr     error         // the error of the most recent write attempt
	clockOffset time.Duration // how far the client's clock is off
}

// tokenPool holds a sample of the tokens that clients have received. Clients pick tokens from it to
// read at past revisions.
type tokenPool struct {
	mu     sync.Mutex
	tokens []token // guarded by mu
}

// maxPooledTokens is the size of a full tokenPool.
const maxPooledTokens = 64

// add adds t to the pool. In a full pool, t replaces a random token.
func (p *tokenPool) add(r *rand.Rand, t token) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.tokens) < maxPooledTokens {
		p.tokens = append(p.tokens, t)
	} else {
		p.tokens[r.IntN(len(p.tokens))] = t
	}
}

func (p *tokenPool) pick(r *rand.Rand) (token, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.tokens) == 0 {
		return token{}, false
	}
	return p.tokens[r.IntN(len(p.tokens))], true
}

// anyNode returns a random node.
func (c *client) anyNode() *node { return c.cluster.nodes[c.rand.IntN(len(c.cluster.nodes))] }

// noteToken decodes the consistency token of a response and returns its revision. It remembers the token
// unless the client already has a newer one. If the token is malformed, it records a violation and returns
// false.
func (c *client) noteToken(text string) (uint64, bool) {
	rev, err := revisionOf(text)
	if err != nil {
		c.history.violation("client %d: %v", c.number, err)
		return 0, false
	}
	if t := (token{text, rev}); rev >= c.last.rev {
		c.last = t
		c.tokens.add(c.rand, t)
	}
	return rev, true
}

// violation records a broken guarantee that a client has noticed during the run. Only the first
// 1,000 violations are kept.
func (h *history) violation(format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.violations) < 1000 {
		h.violations = append(h.violations, fmt.Sprintf(format, args...))
	}
}

// expect records a violation if err is an error that no injected fault can explain.
func (c *client) expect(action string, n *node, err error) {
	if n.isEdge && reasonOf(err) == apierr.NotServedByEdge {
		return
	}
	if why := unexpectedError(err); why != "" {
		c.history.violation("client %d: %s on %s: %s", c.number, action, n.name(), why)
	}
}

// write sends the updates as one write request, using c.send.
func (c *client) write(ctx context.Context, updates ...*pb.Update) *write {
	return c.send(ctx, &write{request: &pb.WriteRequest{Updates: updates}})
}

// send sends w.request with a new request ID, records w in the history, and returns w. It retries on
// random nodes until the outcome is known or ctx ends. One write in ten is never retried, so that
// the history also contains writes with an unknown outcome.
func (c *client) send(ctx context.Context, w *write) *write {
	w.request.RequestId = c.newRequestID()
	w.updates = updatesOf(w.request)
	w.operation = operation{client: c.number, call: c.history.now(), ret: never}
	c.history.addWrite(w)
	neverRetry := c.rand.IntN(10) == 0
	for attempt := 0; !c.attempt(ctx, w, attempt > 0); attempt++ {
		if neverRetry {
			w.abandoned = true
			return w
		}
		if !wait.Sleep(ctx, time.Duration(20+c.rand.IntN(100))*time.Millisecond) {
			return w
		}
	}
	return w
}

// newRequestID returns a UUIDv7 with the time of the client's clock.
func (c *client) newRequestID() string {
	id := uuid.Must(uuid.NewV7())
	// The first six bytes of a UUIDv7 are the time in Unix milliseconds.
	var ms [8]byte
	binary.BigEndian.PutUint64(ms[:], uint64(time.Now().Add(c.clockOffset).UnixMilli()))
	copy(id[:6], ms[2:])
	return id.String()
}

// attempt sends w to a random node once. It returns false if the write should be retried.
//
// maybeApplied indicates that an earlier attempt may have succeeded. An error then ends the retries only if
// it settles the outcome of the whole write.
func (c *client) attempt(ctx context.Context, w *write, maybeApplied bool) bool {
	n := c.anyNode()
	w.node = n.name()
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	reply, err := pb.NewTupleServiceClient(c.cluster.conns[n.index]).Write(ctx, w.request)
	c.lastErr = err

	isDenied := w.permission != noCheck && reasonOf(err) == apierr.NotAllowed
	if !isDenied {
		c.expect("write", n, err)
	} else if maybeApplied {
		// This attempt was denied, but an earlier attempt may still commit, because the server does not
		// remember denials by request ID. The outcome stays unknown.
		w.abandoned = true
		return true
	}

	o, decided := outcomeOf(err)
	if !decided && (maybeApplied || o == unknown) {
		return false
	}
	if o == done {
		rev, ok := c.noteToken(reply.GetConsistencyToken())
		if !ok {
			return false
		}
		w.rev = rev
		w.isNoOp = reply.GetCounts().GetUnchanged() == uint64(len(w.updates))
	}

	w.outcome = o
	w.isDenied = isDenied
	w.exists = decided && o == rejected
	w.ret = c.history.now()
	return true
}

// randomLevel returns a random consistency level and, if the level needs one, a token.
func (c *client) randomLevel() (level, token) {
	switch n := c.rand.IntN(10); {
	case n < 4:
		return latest, token{}
	case n < 6 && c.last.text != "":
		return atLeast, c.last
	case n < 8:
		if t, ok := c.tokens.pick(c.rand); ok {
			return exactly, t
		}
	}
	return anyLevel, token{}
}
