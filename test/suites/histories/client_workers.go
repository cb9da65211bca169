//go:build linux

package histories

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/wait"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// thinkTime is the average delay between two requests of a client.
const thinkTime = 15 * time.Millisecond

// think sleeps for a random time and reports whether ctx is still active.
func (c *client) think(ctx context.Context) bool {
	return wait.Sleep(ctx, time.Duration(c.rand.Int64N(int64(2*thinkTime))))
}

// setRegisters writes or deletes one or two registers at a time until ctx ends. No two writes use
// the same value.
func (c *client) setRegisters(ctx context.Context) {
	for n := 0; c.think(ctx); n++ {
		i := c.rand.IntN(registers)
		value := fmt.Sprintf("c%d-%d", c.number, n)
		switch c.rand.IntN(10) {
		case 0, 1:
			c.write(ctx, remove(registerTuple(i, "")))
		case 2, 3:
			c.write(ctx, create(registerTuple(i, value)))
		case 4:
			c.write(ctx, touch(registerTuple(i, value)), touch(registerTuple((i+1)%registers, value)))
		default:
			c.write(ctx, touch(registerTuple(i, value)))
		}
	}
}

// readRegisters reads all registers from random nodes at random consistency levels until ctx ends.
func (c *client) readRegisters(ctx context.Context) {
	for c.think(ctx) {
		l, t := c.randomLevel()
		_ = c.readOnce(ctx, c.anyNode(), l, t)
	}
}

// readOnce reads all registers from n and records the result.
func (c *client) readOnce(ctx context.Context, n *node, l level, t token) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	r := &read{level: l, tokenRev: t.rev, values: map[string]string{}}
	r.operation = operation{client: c.number, node: n.name(), call: c.history.now()}
	stream, err := pb.NewTupleServiceClient(c.cluster.conns[n.index]).Read(ctx, &pb.ReadRequest{
		Filter:      &pb.TupleFilter{Type: "register"},
		Consistency: consistency(l, t.text),
	})
	for text := ""; err == nil; {
		var reply *pb.ReadResponse
		reply, err = stream.Recv()
		if err == nil {
			text = reply.GetConsistencyToken()
			for _, t := range reply.GetTuples() {
				r.values[t.GetObject().GetId()] = valueOf(tuplepb.From(t))
			}
		} else if errors.Is(err, io.EOF) {
			r.ret = c.history.now()
			if rev, ok := c.noteToken(text); ok {
				r.rev = rev
				c.history.addRead(r)
			}
			return nil
		}
	}
	c.expect("read at "+l.String(), n, err)
	return err
}

// changeWorld writes and deletes random tuples of documents, folders and groups until ctx ends.
func (c *client) changeWorld(ctx context.Context) {
	for c.think(ctx) {
		c.write(ctx, randomUpdates(c.rand)...)
	}
}

// sendChecks sends random checks to random nodes at random consistency levels until ctx ends.
func (c *client) sendChecks(ctx context.Context) {
	for c.think(ctx) {
		l, t := c.randomLevel()
		if c.rand.IntN(5) == 0 {
			c.batchCheck(ctx, c.anyNode(), l, t)
			continue
		}
		q := randomQuery(c.rand)
		// Send the check twice, so that the second result may come from a cache.
		for range 2 {
			if _, err := c.check(ctx, c.anyNode(), q, l, t); err != nil {
				break
			}
		}
	}
}

// checkConstantly sends checks at consistency "any" to n until ctx ends. It keeps sending while n is
// unavailable, in order to test the very first responses after n recovers.
func (c *client) checkConstantly(ctx context.Context, n *node) {
	for wait.Sleep(ctx, time.Duration(c.rand.Int64N(int64(20*time.Millisecond)))) {
		_, _ = c.check(ctx, n, randomQuery(c.rand), anyLevel, token{})
	}
}

// check sends the check q to n and records the result.
func (c *client) check(ctx context.Context, n *node, q graph.Query, l level, t token) (pb.Decision, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	result := &checkResult{level: l, tokenRev: t.rev, query: q}
	result.operation = operation{client: c.number, node: n.name(), call: c.history.now()}
	reply, err := pb.NewPermissionServiceClient(c.cluster.conns[n.index]).Check(ctx, &pb.CheckRequest{
		Object:      tuplepb.Object(q.Object),
		Permission:  q.Permission,
		Subject:     tuplepb.Subject(q.Subjects[0]),
		Consistency: consistency(l, t.text),
	})
	result.ret = c.history.now()
	if err != nil {
		c.expect("check at "+l.String(), n, err)
		return pb.Decision_DECISION_UNSPECIFIED, err
	}
	if n.isEdge {
		result.stale = edgeStaleness
	}
	result.decision = reply.GetDecision()
	result.query.Now = reply.GetDecisionTime().AsTime().UnixNano()
	if rev, ok := c.noteToken(reply.GetConsistencyToken()); ok {
		result.rev = rev
		c.history.addCheck(result)
	}
	return result.decision, nil
}

// batchCheck sends a batch of random checks to n and records the results, which share one revision.
func (c *client) batchCheck(ctx context.Context, n *node, l level, t token) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()

	request := &pb.BatchCheckRequest{Consistency: consistency(l, t.text)}
	checks := make([]*checkResult, 2+c.rand.IntN(6))
	for i := range checks {
		result := &checkResult{level: l, tokenRev: t.rev, query: randomQuery(c.rand)}
		result.operation = operation{client: c.number, node: n.name(), call: c.history.now()}
		checks[i] = result
		request.Items = append(request.Items, &pb.BatchCheckItem{
			Object:     tuplepb.Object(result.query.Object),
			Permission: result.query.Permission,
			Subject:    tuplepb.Subject(result.query.Subjects[0]),
		})
	}

	reply, err := pb.NewPermissionServiceClient(c.cluster.conns[n.index]).BatchCheck(ctx, request)
	if err != nil {
		c.expect("batch check at "+l.String(), n, err)
		return
	}
	rev, ok := c.noteToken(reply.GetConsistencyToken())
	if !ok {
		return
	}

	for i, a := range checks {
		a.ret = c.history.now()
		a.rev = rev
		a.decision = reply.GetResults()[i].GetDecision()
		a.query.Now = reply.GetDecisionTime().AsTime().UnixNano()
		c.history.addCheck(a)
	}
}

// testNewEnemy tests for the "new enemy" problem of the Zanzibar paper until ctx ends. It revokes a
// user's access and then adds new content. A check that carries the token of either change must not
// allow the user, on any node.
func (c *client) testNewEnemy(ctx context.Context) {
	for n := 0; c.think(ctx); n++ {
		name := fmt.Sprintf("e%d-%d", c.number, n)
		mallory := tuple.Subject{Type: "user", ID: "mallory"}
		access := tuple.Tuple{Object: tuple.Object{Type: "gate", ID: name}, Relation: "member", Subject: mallory}
		secret := tuple.Tuple{
			Object:   tuple.Object{Type: "secret", ID: name},
			Relation: "viewer",
			Subject:  tuple.Subject{Type: "gate", ID: name, Relation: "member"},
		}
		later := secret
		later.Object.ID += "-later"
		granted := c.write(ctx, touch(access), touch(secret))
		if granted.outcome != done {
			continue
		}
		q := graph.Query{Object: secret.Object, Permission: "view", Subjects: []tuple.Subject{mallory}}
		c.checkOnAllNodes(ctx, q, c.last, false)
		if removed := c.write(ctx, remove(access)); removed.outcome != done {
			continue
		}
		c.checkOnAllNodes(ctx, q, c.last, true)
		if added := c.write(ctx, touch(later)); added.outcome != done {
			continue
		}
		q.Object = later.Object
		c.checkOnAllNodes(ctx, q, c.last, true)
	}
}

// checkOnAllNodes sends the check q to all nodes and edges concurrently, requiring data at least as fresh as
// t. If the removed flag is set, access has been revoked, and any node that allows it is recorded as a
// violation.
func (c *client) checkOnAllNodes(ctx context.Context, q graph.Query, t token, removed bool) {
	var wg sync.WaitGroup
	all := slices.Clone(c.cluster.nodes)
	for _, e := range c.cluster.edges {
		all = append(all, e.node)
	}
	results := make([]pb.Decision, len(all))
	for i, n := range all {
		// A client is not safe for concurrent use, so each goroutine gets its own copy.
		helper := *c
		helper.tokens = &tokenPool{}
		wg.Go(func() { results[i], _ = helper.check(ctx, n, q, atLeast, t) })
	}
	wg.Wait()
	for i, d := range results {
		if removed && d == pb.Decision_DECISION_ALLOWED {
			c.history.violation("new enemy: node %s allows %s after %s lost access at revision %d", all[i].name(), q.Object, q.Subjects[0], t.rev)
		}
	}
}

// watch records the changes after the token t, up to the given end revision. Whenever its stream breaks, it
// resumes on a random node. If the end revision is 0, it runs until ctx is done, and switches nodes every few
// seconds.
func (c *client) watch(ctx context.Context, name string, t token, end uint64, nodes []*node) error {
	w := &watchedChanges{name: name, first: t.rev}
	defer c.history.addWatched(w)
	var err error
	for {
		n := nodes[c.rand.IntN(len(nodes))]
		watchCtx, cancel := ctx, context.CancelFunc(func() {})
		if end == 0 {
			watchCtx, cancel = context.WithTimeout(ctx, time.Duration(500+c.rand.IntN(3000))*time.Millisecond)
		}
		err = c.stream(watchCtx, n, &t, w, end)
		cancel()
		if err == nil {
			return nil
		}
		c.expect("watch", n, err)
		if !wait.Sleep(ctx, time.Duration(c.rand.IntN(100))*time.Millisecond) {
			return err
		}
		w.reconnections++
	}
}

// stream runs one watch on n, and appends the revisions to w. It starts at *t and updates *t as revisions
// arrive. It returns on error or at the given end revision. An end revision of 0 means no limit.
func (c *client) stream(ctx context.Context, n *node, t *token, w *watchedChanges, end uint64) error {
	stream, err := pb.NewTupleServiceClient(c.cluster.conns[n.index]).Watch(ctx, &pb.WatchRequest{StartToken: t.text})
	if err != nil {
		return err
	}

	changes := map[tuple.Key]content{}
	for t.rev < end || end == 0 {
		reply, err := stream.Recv()
		if err != nil {
			return err
		}

		for _, ch := range reply.GetChanges() {
			key := tuplepb.From(ch.GetTuple()).Key()
			var newContent content
			if ch.GetOperation() == pb.TupleChange_OPERATION_TOUCHED {
				newContent = contentOf(tuplepb.From(ch.GetTuple()))
			}
			if _, twice := changes[key]; twice {
				c.history.violation("watcher %s: %s changes twice in one revision after %d", w.name, key, t.rev)
			}
			changes[key] = newContent
		}

		// Only the last message of a revision has a token.
		if reply.GetConsistencyToken() == "" {
			continue
		}
		rev, err := revisionOf(reply.GetConsistencyToken())
		if err != nil || rev < t.rev || (len(changes) > 0 && rev == t.rev) {
			c.history.violation("watcher %s: on %s revision %d follows %d: %v", w.name, n.name(), rev, t.rev, err)
			return errors.New("out of order")
		}

		if len(changes) > 0 {
			w.revisions = append(w.revisions, revision{rev, changes})
			changes = map[tuple.Key]content{}
		}
		*t = token{reply.GetConsistencyToken(), rev}
	}
	return nil
}

// pollStatus records the status of every node ten times a second until ctx ends.
func (c *client) pollStatus(ctx context.Context) {
	for wait.Sleep(ctx, 100*time.Millisecond) {
		var wg sync.WaitGroup
		for _, n := range c.cluster.nodes {
			wg.Go(func() {
				st, err := c.cluster.status(ctx, n)
				if err != nil {
					return
				}
				c.checkFalseAlarms(n, st)
				c.history.addStatus(statusReport{
					node:     st.GetNodeId(),
					time:     c.history.now(),
					term:     st.GetTerm(),
					isLeader: st.GetState() == pb.NodeState_NODE_STATE_LEADER,
					applied:  st.GetAppliedRevision(),
				})
			})
		}
		wg.Wait()
	}
}
