package client

import (
	"context"
	"runtime"
	"sync"
	"time"

	"google.golang.org/grpc/metadata"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const (
	// maxBatchWait is how long a batch may collect checks before it is sent.
	maxBatchWait  = time.Millisecond
	maxBatchItems = 64
)

// A batcher merges concurrent checks into shared BatchCheck calls.
//
// A check is sent by itself if no call with the same batchKey is in flight. Otherwise it joins a batch.
// The batch is sent as soon as the calls in flight have ended, it is full, or maxBatchWait has passed.
// In the last case the earlier calls are evidently slow, so later checks no longer wait for them.
type batcher struct {
	client *Client
	// ctx is the context of all BatchCheck calls. It carries cheapOnlyHeader, which tells the server to skip
	// expensive checks, so that one of them cannot delay the rest of its batch.
	ctx context.Context

	mu     sync.Mutex
	queues map[batchKey]*batchQueue // guarded by mu
}

// A batchKey holds the settings that apply to a whole BatchCheck call. Only checks with equal keys can share
// a batch.
type batchKey struct {
	tenant string
	// key is the result of Config.KeyFunc, or empty if there is no such function.
	key         string
	consistency Consistency
}

// A batchQueue tracks the calls in flight for one batchKey, and the batch that waits for them. It is
// guarded by batcher.mu.
type batchQueue struct {
	key      batchKey
	inFlight int
	// open is the batch that is collecting checks, or nil if there is none.
	open *batch
}

// A batch is a group of checks that are sent in one BatchCheck call.
type batch struct {
	queue   *batchQueue
	timer   *time.Timer
	request *batchRequest
	size    int // the number of checks

	// done is closed when the call has ended and results or err has been set.
	done chan struct{}
	// results has one element for each check. If a result is NoDecision, that check must be retried
	// individually.
	results []CheckResult
	// err is the error of the call as a whole.
	err error
}

// A batchRequest holds all the protobuf messages for one BatchCheck request. It is reused to avoid
// allocations.
type batchRequest struct {
	message pb.BatchCheckRequest
	items   [maxBatchItems]*pb.BatchCheckItem // point into parts
	parts   [maxBatchItems]struct {
		item    pb.BatchCheckItem
		object  pb.Object
		subject pb.Subject
	}
}

var batchRequests = sync.Pool{New: func() any {
	r := &batchRequest{}
	for i := range r.parts {
		p := &r.parts[i]
		p.item.Object = &p.object
		p.item.Subject = &p.subject
		r.items[i] = &p.item
	}
	return r
}}

func newBatcher(c *Client) *batcher {
	ctx := metadata.NewOutgoingContext(c.pool.Context(), metadata.Pairs(cheapOnlyHeader, "1"))
	return &batcher{client: c, ctx: ctx, queues: map[batchKey]*batchQueue{}}
}

// join adds a check to the open batch for key. It returns the queue, the batch, and the check's index in the
// batch.
//
// If no call is in flight for key, there is nothing to wait for, and the returned batch is nil. The caller
// must then send the check on its own, and call callEnded afterward.
func (b *batcher) join(key batchKey, check *Check, contextJSON string) (*batchQueue, *batch, int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	queue := b.queues[key]
	if queue == nil {
		queue = &batchQueue{key: key, inFlight: 1}
		b.queues[key] = queue
		return queue, nil, 0
	}
	if queue.open == nil {
		merged := &batch{queue: queue, request: batchRequests.Get().(*batchRequest), done: make(chan struct{})}
		merged.timer = time.AfterFunc(maxBatchWait, func() { b.expire(merged) })
		queue.open = merged
	}
	t := queue.open
	i := t.add(check, contextJSON)
	if t.size == maxBatchItems {
		go b.send(queue.closeBatch())
	}
	return queue, t, i
}

// add appends a check to the batch's request message, and returns its index.
func (b *batch) add(check *Check, contextJSON string) int {
	i := b.size
	b.size++
	p := &b.request.parts[i]
	p.object.Type = check.Object.Type
	p.object.Id = check.Object.ID
	p.subject.Type = check.Subject.Type
	p.subject.Id = check.Subject.ID
	p.subject.Relation = check.Subject.Relation
	p.item.Permission = check.Permission
	p.item.ContextJson = contextJSON
	return i
}

// closeBatch removes the open batch from q, counts it as in flight, and returns it for sending.
func (q *batchQueue) closeBatch() *batch {
	t := q.open
	q.open = nil
	q.inFlight++
	t.timer.Stop()
	return t
}

// expire is called when a batch has waited for maxBatchWait. If it has not been sent yet, expire sends it
// and starts a new queue, so that later checks do not wait for the slow calls in the old queue.
func (b *batcher) expire(merged *batch) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if slow := merged.queue; slow.open == merged {
		slow.open = nil
		merged.queue = &batchQueue{key: slow.key, inFlight: 1}
		b.queues[slow.key] = merged.queue
		go b.send(merged)
	}
}

// callEnded records that an unbatched check has finished, and sends the batch that was waiting for it, if
// any.
func (b *batcher) callEnded(queue *batchQueue) {
	if t := b.finishCall(queue); t != nil {
		go b.send(t)
	}
}

// finishCall records that one of the queue's calls has ended. If that was the last call in flight, finishCall
// returns the open batch, which the caller must send. Otherwise it returns nil.
func (b *batcher) finishCall(queue *batchQueue) *batch {
	b.mu.Lock()
	defer b.mu.Unlock()
	queue.inFlight--
	switch {
	case queue.inFlight > 0:
		// The open batch keeps waiting for the other calls.
	case queue.open != nil:
		return queue.closeBatch()
	case b.queues[queue.key] == queue:
		// Remove the idle queue, unless expire has already replaced it in the map.
		delete(b.queues, queue.key)
	}
	return nil
}

// send sends a batch. It then keeps sending the next batch of the same queue, as long as one is ready.
func (b *batcher) send(merged *batch) {
	for merged != nil {
		m := &merged.request.message
		m.Tenant = merged.queue.key.tenant
		m.Consistency = merged.queue.key.consistency.message()
		m.Items = merged.request.items[:merged.size]
		ctx := b.ctx
		if b.client.config.hasCallers() {
			ctx = context.WithValue(ctx, callerKey{}, caller{key: merged.queue.key.key})
		}
		policy := b.client.queryPolicy(merged.queue.key.consistency)
		policy.IsMerged = true
		reply, err := b.client.read(ctx, policy, pb.PermissionService_BatchCheck_FullMethodName, m, new(pb.BatchCheckResponse))
		batchRequests.Put(merged.request)
		merged.err = err
		if err == nil {
			merged.setResults(reply.(*pb.BatchCheckResponse))
		}
		close(merged.done)
		// Yield to the callers that have just received their results, so that their next checks can join the
		// open batch.
		runtime.Gosched()
		merged = b.finishCall(merged.queue)
	}
}

// setResults copies the results from p into b and returns p to its pool.
func (b *batch) setResults(p *pb.BatchCheckResponse) {
	defer p.ReturnToVTPool()
	b.results = make([]CheckResult, b.size)
	if len(p.GetResults()) != b.size {
		// The response is malformed. All results stay NoDecision, so each check is retried individually.
		return
	}
	token := p.GetConsistencyToken()
	now := p.GetDecisionTime().AsTime()
	for i, r := range p.GetResults() {
		if r.GetError() == nil {
			b.results[i] = CheckResult{
				Decision:         decisionFrom(r.GetDecision()),
				MissingContext:   append([]string(nil), r.GetMissingContext()...),
				Steps:            int(r.GetCost().GetSteps()),
				Reads:            int(r.GetCost().GetReads()),
				ConsistencyToken: token,
				DecisionTime:     now,
			}
		}
	}
}
