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

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// attemptTimeout is the timeout of one attempt.
const attemptTimeout = 2 * time.Second

// token is a consistency token with its decoded revision.
type token struct {
	text string
	rev  uint64
}

// client is one client of a cluster. Not safe for concurrent use.
type client struct {
	number  int
	cluster *cluster
	history *history
	rand    *rand.Rand
	last    token // the newest token received; "" = none
	tokens  *tokenPool
	lastErr error         // error of the last attempt to write
	clock   time.Duration // offset of its clock
}

// tokenPool holds some of the tokens received, for questions at "exactly".
type tokenPool struct {
	mu     sync.Mutex
	tokens []token // guarded by mu
}

func (p *tokenPool) add(r *rand.Rand, t token) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.tokens) < 64 {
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

// noteToken records the token of an answer.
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

// violation records a violation that is evident without further analysis.
func (h *history) violation(format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.violations) < 1000 {
		h.violations = append(h.violations, fmt.Sprintf(format, args...))
	}
}

// expect records an error that no injected fault explains.
func (c *client) expect(what string, n *node, err error) {
	if why := unexpectedError(err); why != "" {
		c.history.violation("client %d: %s on %s: %s", c.number, what, n.name(), why)
	}
}

// write makes one write. It tries one node after another until the outcome is known
// or ctx ends; sometimes it gives up early.
func (c *client) write(ctx context.Context, updates ...*pb.Update) *write {
	request := &pb.WriteRequest{Updates: updates, RequestId: c.newRequestID()}
	w := &write{request: request, updates: updatesOf(request)}
	w.client, w.call, w.ret = c.number, c.history.now(), never
	c.history.addWrite(w)
	careless := c.rand.IntN(10) == 0
	for attempt := 0; !c.attempt(ctx, w, attempt > 0); attempt++ {
		if careless {
			w.abandoned = true
			return w
		}
		if !pause(ctx, time.Duration(20+c.rand.IntN(100))*time.Millisecond) {
			return w
		}
	}
	return w
}

// newRequestID returns a UUIDv7 with the time of the client's clock.
func (c *client) newRequestID() string {
	id := uuid.Must(uuid.NewV7())
	var ms [8]byte
	binary.BigEndian.PutUint64(ms[:], uint64(time.Now().Add(c.clock).UnixMilli()))
	copy(id[:6], ms[2:])
	return id.String()
}

// attempt sends w to one node and reports whether the outcome is known. maybeApplied says
// that an earlier attempt may have succeeded.
func (c *client) attempt(ctx context.Context, w *write, maybeApplied bool) bool {
	n := c.anyNode()
	w.node = n.name()
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	reply, err := pb.NewTupleServiceClient(c.cluster.conns[n.index]).Write(ctx, w.request)
	c.expect("write", n, err)
	c.lastErr = err
	o, decided := outcomeOf(err)
	if !decided && (maybeApplied || o == unknown) {
		return false
	}
	if o == done {
		rev, ok := c.noteToken(reply.GetToken())
		if !ok {
			return false
		}
		w.rev = rev
	}
	w.outcome, w.exists, w.ret = o, decided && o == refused, c.history.now()
	return true
}

// randomLevel returns a random level with a matching token.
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
