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
	maxBatchWait  = time.Millisecond // how long a batch collects checks
	maxBatchItems = 64
)

// A batcher sends concurrent checks in shared BatchCheck calls. A check is sent by
// itself if no call of its key is in flight. Otherwise it joins a batch, which is sent
// when these calls have ended, when it is full, or after maxBatchWait. In the last case
// the calls are slow, and later checks do not wait for them.
type batcher struct {
	client *Client
	ctx    context.Context // of all batches; has the header cheapOnlyHeader

	mu     sync.Mutex
	queues map[batchKey]*batchQueue // guarded by mu
}

// A batchKey is what the checks of a batch have in common.
type batchKey struct {
	tenant string
	at     Consistency
}

// A batchQueue is the calls with one key that checks wait for. The batcher's mu guards it.
type batchQueue struct {
	key      batchKey
	inFlight int
	open     *batch // collects checks; nil = none
}

// A batch is the checks of one BatchCheck call.
type batch struct {
	queue   *batchQueue
	timer   *time.Timer
	request *batchRequest
	n       int // checks

	done    chan struct{} // closed when the call has ended; then the fields below are set
	answers []Answer      // by check; NoDecision = send the check by itself
	err     error         // of the call
}

// A batchRequest is the reusable message of a batch.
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
		p.item.Object, p.item.Subject, r.items[i] = &p.object, &p.subject, &p.item
	}
	return r
}}

func newBatcher(c *Client) *batcher {
	ctx := metadata.NewOutgoingContext(c.pool.Context(), metadata.Pairs(cheapOnlyHeader, "1"))
	return &batcher{client: c, ctx: ctx, queues: map[batchKey]*batchQueue{}}
}

// join adds a check to a batch and returns its index there. If the batch is nil, the
// caller sends the check by itself and then calls ended.
func (b *batcher) join(key batchKey, r *CheckRequest, contextJSON string) (*batchQueue, *batch, int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	queue := b.queues[key]
	if queue == nil {
		queue = &batchQueue{key: key, inFlight: 1}
		b.queues[key] = queue
		return queue, nil, 0
	}
	if queue.open == nil {
		t := &batch{queue: queue, request: batchRequests.Get().(*batchRequest), done: make(chan struct{})}
		t.timer = time.AfterFunc(maxBatchWait, func() { b.expire(t) })
		queue.open = t
	}
	t := queue.open
	i := t.add(r, contextJSON)
	if t.n == maxBatchItems {
		go b.send(queue.close())
	}
	return queue, t, i
}

func (t *batch) add(r *CheckRequest, contextJSON string) int {
	i := t.n
	t.n++
	p := &t.request.parts[i]
	p.object.Type, p.object.Id = r.Object.Type, r.Object.ID
	p.subject.Type, p.subject.Id, p.subject.Relation = r.Subject.Type, r.Subject.ID, r.Subject.Relation
	p.item.Permission, p.item.ContextJson = r.Permission, contextJSON
	return i
}

// close returns the open batch, which is in flight from now on.
func (q *batchQueue) close() *batch {
	t := q.open
	q.open = nil
	q.inFlight++
	t.timer.Stop()
	return t
}

// expire sends t if it is still open, and starts a new queue with it.
func (b *batcher) expire(t *batch) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if slow := t.queue; slow.open == t {
		slow.open = nil
		t.queue = &batchQueue{key: slow.key, inFlight: 1}
		b.queues[slow.key] = t.queue
		go b.send(t)
	}
}

// callEnded handles the end of a check that was sent by itself.
func (b *batcher) callEnded(queue *batchQueue) {
	if t := b.next(queue); t != nil {
		go b.send(t)
	}
}

// next handles the end of a call. It returns the batch to send now, if there is one.
func (b *batcher) next(queue *batchQueue) *batch {
	b.mu.Lock()
	defer b.mu.Unlock()
	queue.inFlight--
	switch {
	case queue.inFlight > 0:
	case queue.open != nil:
		return queue.close()
	case b.queues[queue.key] == queue:
		delete(b.queues, queue.key)
	}
	return nil
}

// send sends t and then the batches that waited for it.
func (b *batcher) send(t *batch) {
	for t != nil {
		m := &t.request.message
		m.Tenant, m.Consistency, m.Items = t.queue.key.tenant, t.queue.key.at.message(), t.request.items[:t.n]
		reply, err := b.client.read(b.ctx, pb.PermissionService_BatchCheck_FullMethodName, m, new(pb.BatchCheckResponse))
		batchRequests.Put(t.request)
		if t.err = err; err == nil {
			t.setAnswers(reply.(*pb.BatchCheckResponse))
		}
		close(t.done)
		runtime.Gosched() // so that the next checks of these callers join the open batch
		t = b.next(t.queue)
	}
}

// setAnswers copies the answers from p and releases it.
func (t *batch) setAnswers(p *pb.BatchCheckResponse) {
	defer p.ReturnToVTPool()
	t.answers = make([]Answer, t.n)
	if len(p.GetResults()) != t.n {
		return
	}
	token, now := p.GetToken(), p.GetDecisionTime().AsTime()
	for i, r := range p.GetResults() {
		if r.GetError() == nil {
			t.answers[i] = Answer{
				Decision: decisionFrom(r.GetDecision()), Missing: append([]string(nil), r.GetMissingContext()...),
				Steps: int(r.GetWork().GetSteps()), Reads: int(r.GetWork().GetReads()), Token: token, Time: now,
			}
		}
	}
}
