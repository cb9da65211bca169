package cluster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// simClients write and read on all nodes of a sim, and know the expected
// results.
type simClients struct {
	*simHistory
	lab *lab
	// isStopping keeps the clients from starting more work.
	isStopping atomic.Bool
	// wasClockBehind is true if a node's clock has been set back, so that request IDs may seem to come from
	// the future.
	wasClockBehind atomic.Bool

	// mu guards the fields below.
	mu sync.Mutex
	// exists records whether each tuple exists. It contains only the tuples whose state is certain.
	exists map[int]bool
	// newest is the highest revision that a write or a read has returned.
	newest uint64
	// gaveUp maps the object ID of each write with an unknown outcome and no retry to the time at which its call returned.
	gaveUp map[string]time.Time
	// forbidden maps the object IDs of the writes that must never be applied to the reason.
	forbidden map[string]string
	// writes, reads and lateWrites count the acknowledged writes, the reads, and the abandoned writes that arrived late.
	writes, reads, lateWrites int
}

func (c *simClients) isRunning() bool { return !c.isStopping.Load() && c.t.Context().Err() == nil }

// acks returns the number of acknowledged writes.
func (c *simClients) acks() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.writes
}

// enlarged returns cmd with enough data to exceed simMTU.
func enlarged(cmd store.Command) store.Command {
	cmd.Records = []store.RecordUpdate{bulk(0, simMTU)}
	return cmd
}

// writeWithoutRetries creates tuples like a client without request IDs. Some of its writes are large.
func (c *simClients) writeWithoutRetries(rng *rand.Rand, writer int) {
	for key := writer*1_000_000 + 1; c.isRunning(); key += 2 {
		cmd, known := write(key), c.highestSeen()
		if rng.IntN(4) == 0 {
			cmd = enlarged(cmd)
		}
		if out, err := c.writeOnce(rng, cmd); err == nil {
			c.acknowledged(key, true, out, known)
		} else {
			c.failed(key, err)
		}
		<-time.After(time.Duration(rng.IntN(600)) * time.Millisecond)
	}
}

// failed records the error of a write that is not retried.
func (c *simClients) failed(key int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if errors.Is(err, ErrNotProposed) {
		c.forbidden[fmt.Sprint(key)] = fmt.Sprintf("it was refused at %s: %v", time.Now().Format(time.StampMilli), err)
	} else {
		c.gaveUp[fmt.Sprint(key)] = time.Now()
	}
}

// noteArrival marks the writes in a batch as forbidden if their callers gave up more than a second ago. Such
// a caller may since have retried the write and reversed it. The arrival time is what counts, because a write
// that arrives in time may still commit much later.
func (c *simClients) noteArrival(to *Node, g Batch) {
	e, err := to.store.DecodeEntry(g.Entry)
	if err != nil {
		c.errorf("decode a group of %s: %v", g.Sender, err)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, cmd := range e.Commands {
		for _, u := range cmd.Updates {
			if at, ok := c.gaveUp[u.Tuple.Object.ID]; ok && time.Since(at) > time.Second {
				c.lateWrites++
				c.forbidden[u.Tuple.Object.ID] = fmt.Sprintf("its caller on %s gave up at %s, and it reached %s %v later",
					g.Sender, at.Format(time.StampMilli), to.cfg.NodeID, time.Since(at))
			}
		}
	}
}

// highestSeen returns the highest revision that any client has seen.
func (c *simClients) highestSeen() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.newest
}

// write creates tuples and deletes every other one again. Each write has a
// request ID and is retried until its outcome is known.
func (c *simClients) write(rng *rand.Rand, writer int) {
	for i := 1; c.isRunning(); i++ {
		key := writer*1_000_000 + i
		ok := c.retryWrite(rng, key, store.OpCreate)
		if ok && i%2 == 0 {
			ok = c.retryWrite(rng, key, store.OpDelete)
		}
		if !ok {
			return
		}
		<-time.After(time.Duration(rng.IntN(300)) * time.Millisecond)
	}
}

// retryWrite retries a write on random nodes until it is acknowledged.
func (c *simClients) retryWrite(rng *rand.Rand, key int, op store.Op) bool {
	cmd, known := write(key), c.highestSeen()
	cmd.Updates[0].Op, cmd.RequestID = op, simRequestID(rng)
	began := time.Now()
	for try := 1; c.t.Context().Err() == nil; try++ {
		if time.Since(began) > store.RequestWindow {
			c.errorf("write %d is not acknowledged after %d tries", key, try)
			return false
		}
		out, err := c.writeOnce(rng, cmd)
		// If only a bare majority is reachable and its clocks disagree, commands get the earliest time; see
		// HEALTH.md.
		if err != nil || (out.Code == store.CodeRequestInFuture && c.wasClockBehind.Load()) {
			<-time.After(time.Duration(50+rng.IntN(300)) * time.Millisecond)
			continue
		}
		c.acknowledged(key, op == store.OpCreate, out, known)
		return out.Err() == nil
	}
	return false
}

// acknowledged records the outcome of a write. known is the highest revision that a client had seen when the write began.
func (c *simClients) acknowledged(key int, there bool, out store.Outcome, known uint64) {
	if out.Err() != nil || out.Revision <= known {
		c.errorf("write %d: got the outcome %+v, want success after revision %d", key, out, known)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.exists[key], c.newest = there, max(c.newest, out.Revision)
	c.writes++
}

// writeOnce sends a write to one node, without retrying.
func (c *simClients) writeOnce(rng *rand.Rand, cmd store.Command) (store.Outcome, error) {
	n := c.lab.running(simIDs[rng.IntN(len(simIDs))])
	if n == nil {
		return store.Outcome{}, errNoLink
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(200+rng.IntN(2800))*time.Millisecond)
	defer cancel()
	return n.Propose(ctx, cmd)
}

// read asks a random node for a read index, waits for it and checks earlier
// writes.
func (c *simClients) read(rng *rand.Rand) {
	for c.isRunning() {
		<-time.After(time.Duration(rng.IntN(150)) * time.Millisecond)
		n := c.lab.running(simIDs[rng.IntN(len(simIDs))])
		if n == nil || !n.Ready() {
			continue
		}
		known, want := c.highestSeen(), c.sample()
		ctx, cancel := context.WithTimeout(context.Background(), simCallTimeout)
		rev, err := n.ReadIndex(ctx)
		if err == nil && rev < known {
			c.errorf("read index %d on %s, and %d was known before", rev, n.cfg.NodeID, known)
		}
		if err == nil && n.Wait(ctx, rev) == nil {
			c.look(n, rev, want)
		}
		cancel()
	}
}

// sample returns some tuples with odd keys whose state is certain. Nothing
// writes to them again.
func (c *simClients) sample() map[int]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := map[int]bool{}
	for key, there := range c.exists {
		if key%2 == 1 || !there {
			out[key] = there
		}
		if len(out) == 5 {
			break
		}
	}
	return out
}

func (c *simClients) look(n *Node, rev uint64, want map[int]bool) {
	v, err := n.Store().View(DefaultTenant, 0)
	if err != nil {
		c.errorf("%s, which is ready: %v", n.cfg.NodeID, err)
		return
	}
	for key, there := range want {
		is := false
		for range v.Tuples(tuple.Filter{Type: "doc", ID: fmt.Sprint(key)}) {
			is = true
		}
		if is != there {
			c.errorf("tuple %d at %s, revision %d: there %v, want %v", key, n.cfg.NodeID, v.Revision(), is, there)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.newest = max(c.newest, rev)
	c.reads++
}

// check compares n with all acknowledged and forbidden writes. It returns the number of writes that arrived late.
func (c *simClients) check(n *Node) (lateWrites int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	v, err := n.Store().View(DefaultTenant, 0)
	if err != nil {
		c.t.Fatal(err)
	}
	is := map[string]bool{}
	for tu := range v.Tuples(tuple.Filter{}) {
		is[tu.Object.ID] = true
	}
	for key, there := range c.exists {
		if is[fmt.Sprint(key)] != there {
			c.errorf("tuple %d: there %v, want %v", key, !there, there)
		}
	}
	for id, why := range c.forbidden {
		if is[id] {
			c.errorf("write %s was applied, although %s", id, why)
		}
	}
	c.t.Logf("%d writes, %d reads, %d members at the end, term %d", c.writes, c.reads, len(n.transport.Members()), n.raft.CurrentTerm())
	return c.lateWrites
}

// simRequestID returns a request ID created now.
func simRequestID(rng *rand.Rand) string {
	var b [16]byte
	binary.BigEndian.PutUint64(b[:], uint64(time.Now().UnixMilli())<<16)
	b[6] = 0x70 | byte(rng.IntN(16))
	binary.BigEndian.PutUint64(b[8:], rng.Uint64()>>2|1<<63)
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}
