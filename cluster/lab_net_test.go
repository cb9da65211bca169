package cluster

import (
	"context"
	"io"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/test/harness"
)

// These timeouts match the timeouts of the real transports.
const (
	// labRaftTimeout limits a Raft request.
	labRaftTimeout = 10 * time.Second
	// labKeepalive is how long a connection retransmits a lost message before it breaks.
	labKeepalive = 15 * time.Second
)

// traffic is a kind of message. Each kind has its own connections, so a fault can affect one and spare the others.
type traffic string

const (
	raftTraffic    traffic = "raft"
	callTraffic    traffic = "calls"
	forwardTraffic traffic = "forwarding"
)

// labPath is one direction between two addresses, for one kind of traffic.
type labPath struct {
	from, to string
	traffic  traffic
}

// linkFault describes what happens to the messages on a path. Unlike a cut, it gives the sender no error. The
// zero value is a healthy path.
type linkFault struct {
	// delay is the longest time that a message takes. It takes at least half of that.
	delay time.Duration
	// lostFrom, unless it is 0, is the size in bytes from which messages are lost.
	lostFrom int
}

// smallMessage is the size of a message without entries, in bytes.
const smallMessage = 100

// labNetwork adds delays, losses and resets to a lab. The lab's mutex guards its maps.
type labNetwork struct {
	faults map[labPath]linkFault
	conns  map[labPath]*labConn
	// inTransit counts the messages that a fault is holding back.
	inTransit atomic.Int64
	// failedSends counts the requests that a pipeline could not send because its connection was broken.
	failedSends atomic.Int64
	// nextTransferFault, if set, interrupts the next snapshot transfer to its node.
	nextTransferFault atomic.Pointer[transferFault]
	// onArrival is called when a forwarded batch reaches its destination node.
	onArrival func(to *Node, g Batch)
}

func newLabNetwork(onArrival func(to *Node, g Batch)) *labNetwork {
	return &labNetwork{faults: map[labPath]linkFault{}, conns: map[labPath]*labConn{}, onArrival: onArrival}
}

// labConn is a connection between two processes.
type labConn struct {
	lab *lab
	// out is the path of requests, and back is the path of responses.
	out, back labPath
	client    *raft.InmemTransport
	server    *Service
	// ctx ends when the connection breaks.
	ctx   context.Context
	reset context.CancelFunc
}

// dial returns the connection along path, and opens one if necessary.
func (l *lab) dial(path labPath) (*labConn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c := l.network.conns[path]; c != nil && c.ctx.Err() == nil {
		return c, nil
	}
	c := &labConn{lab: l, out: path, back: labPath{path.to, path.from, path.traffic}, client: l.transports[path.from], server: l.services[path.to]}
	if c.client == nil || c.server == nil || l.isCut(path.from, path.to) {
		return nil, errNoLink
	}
	c.ctx, c.reset = context.WithCancel(context.Background())
	l.network.conns[path] = c
	return c, nil
}

// breakConns breaks each connection whose link is cut, or that belongs to a stopped process. The caller must
// hold mu.
func (l *lab) breakConns() {
	for path, c := range l.network.conns {
		if l.isCut(path.from, path.to) || l.transports[path.from] != c.client || l.services[path.to] != c.server {
			c.reset()
			c.server.node.transport.NoteClosedConnection()
			delete(l.network.conns, path)
		}
	}
}

// resetConns breaks all connections of a node, as the restart of a proxy does.
func (l *lab) resetConns(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	addr := l.nodes[id].cfg.AdvertiseAddr
	for path, c := range l.network.conns {
		if path.from == addr || path.to == addr {
			c.reset()
			c.server.node.transport.NoteClosedConnection()
		}
	}
}

// impair applies f to the given kinds of messages from one set of nodes to another, until heal is called.
func (l *lab) impair(from, to []string, kinds []traffic, f linkFault) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, a := range from {
		for _, b := range to {
			for _, kind := range kinds {
				if a != b {
					l.network.faults[labPath{l.nodes[a].cfg.AdvertiseAddr, l.nodes[b].cfg.AdvertiseAddr, kind}] = f
				}
			}
		}
	}
	l.connect()
}

// faultOf returns the fault of a path, and a channel that is closed when it may have changed.
func (l *lab) faultOf(path labPath) (linkFault, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.network.faults[path], l.linksChanged
}

// isSlow reports whether a message of size bytes would have to wait on path.
func (c *labConn) isSlow(path labPath, size int) bool {
	f, _ := c.lab.faultOf(path)
	return f.delay > 0 || f.loses(size)
}

func (f linkFault) loses(size int) bool { return f.lostFrom > 0 && size >= f.lostFrom }

// carry waits while a message of size bytes travels along path, and reports whether it arrives. As with TCP, a lost
// message still arrives if the fault ends soon. A delayed message arrives even if the connection breaks behind it.
func (c *labConn) carry(path labPath, size int) bool {
	if !c.isSlow(path, size) {
		return true
	}
	c.lab.network.inTransit.Add(1)
	defer c.lab.network.inTransit.Add(-1)
	timeout := time.After(labKeepalive)
	for {
		f, changed := c.lab.faultOf(path)
		if !f.loses(size) {
			return wait.Sleep(context.Background(), f.delay-rand.N(f.delay/2+1))
		}
		select {
		case <-changed:
		case <-timeout:
			// Raft uses a connection for each concurrent request, so its heartbeats are not affected.
			if path.traffic != raftTraffic {
				c.reset()
			}
			return false
		case <-c.ctx.Done():
			return false
		}
	}
}

// callOverNetwork runs f on the node at p.to. A request that is delayed still runs after its caller has given up.
func callOverNetwork[T any](ctx context.Context, p *labPeer, f func(context.Context, *Service) (T, error)) (T, error) {
	var zero, result T
	c, err := p.lab.dial(labPath{p.from, p.to, callTraffic})
	if err != nil {
		return zero, err
	}
	done := make(chan error, 1)
	go func() {
		if !c.carry(c.out, smallMessage) || c.ctx.Err() != nil {
			return
		}
		serving := ctx
		if ctx.Err() != nil {
			// The cancellation travels behind the request.
			var cancel context.CancelFunc
			serving, cancel = context.WithTimeout(c.ctx, time.Second)
			defer cancel()
		}
		var err error
		if result, err = f(serving, c.server); err != nil {
			err = FailureOf(err).Err()
		}
		if c.carry(c.back, smallMessage) {
			done <- err
		}
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return zero, context.Cause(ctx)
	case <-c.ctx.Done():
		return zero, errNoLink
	}
}

// networkStream is a stream of proposals over a labNetwork. As with gRPC, Send does not wait for the delivery.
type networkStream struct {
	ctx  context.Context
	conn *labConn
	// The proposer has at most maxInFlight batches without results, so that is the capacity of the channels.
	batches chan Batch
	results chan []Result
}

func openNetworkStream(ctx context.Context, p *labPeer) (Proposals, error) {
	c, err := p.lab.dial(labPath{p.from, p.to, forwardTraffic})
	if err != nil {
		return nil, err
	}
	s := &networkStream{ctx: ctx, conn: c, batches: make(chan Batch, maxInFlight), results: make(chan []Result, maxInFlight)}
	go s.serve()
	return s, nil
}

// serve is the leader's side of the stream.
func (s *networkStream) serve() {
	c := s.conn
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	pending := make(chan func() []Result, maxInFlight)
	defer close(pending)
	go s.respond(pending)
	for {
		select {
		case g := <-s.batches:
			if !c.carry(c.out, smallMessage+len(g.Entry)) || ctx.Err() != nil {
				return
			}
			c.lab.network.onArrival(c.server.node, g)
			pending <- c.server.Submit(ctx, g)
		case <-s.ctx.Done():
			c.carry(c.out, smallMessage) // The cancellation is a message, too.
			return
		case <-ctx.Done():
			return
		}
	}
}

func (s *networkStream) respond(pending <-chan func() []Result) {
	for await := range pending {
		results := asReceived(await())
		if s.conn.carry(s.conn.back, smallMessage) && s.conn.ctx.Err() == nil && s.ctx.Err() == nil {
			s.results <- results
		}
	}
}

func (s *networkStream) Send(g Batch) error {
	if s.ctx.Err() != nil || s.conn.ctx.Err() != nil {
		return errNoLink
	}
	s.batches <- g
	return nil
}

func (s *networkStream) Recv() ([]Result, error) {
	// After an error, later results would be matched to the wrong batch.
	if s.ctx.Err() == nil && s.conn.ctx.Err() == nil {
		select {
		case results := <-s.results:
			return results, nil
		case <-s.ctx.Done():
		case <-s.conn.ctx.Done():
		}
	}
	return nil, errNoLink
}

// networkTransport sends Raft's messages over a labNetwork.
type networkTransport struct {
	labTransport
	inbox chan raft.RPC
}

func (t networkTransport) Consumer() <-chan raft.RPC { return t.inbox }

func (t networkTransport) dial(target raft.ServerAddress) (*labConn, error) {
	c, err := t.lab.dial(labPath{string(t.LocalAddr()), string(target), raftTraffic})
	if err != nil {
		return nil, err
	}
	if c.client != t.InmemTransport {
		return nil, errProcessExited
	}
	return c, t.handshake(target)
}

// exchange sends a Raft request of size bytes, and returns the response.
func (c *labConn) exchange(rpc raft.RPC, size int) (any, error) {
	if c.ctx.Err() != nil {
		return nil, io.EOF
	}
	responses := make(chan raft.RPCResponse, 1)
	rpc.RespChan = responses
	timeout := time.NewTimer(labRaftTimeout)
	defer timeout.Stop()
	c.afterTransit(c.out, size, func() { c.deliver(rpc) })
	for hasReturned := false; ; hasReturned = true {
		select {
		case r := <-responses:
			if hasReturned || !c.isSlow(c.back, smallMessage) {
				return r.Response, r.Error
			}
			c.afterTransit(c.back, smallMessage, func() { responses <- r })
		case <-timeout.C:
			return nil, os.ErrDeadlineExceeded
		case <-c.ctx.Done():
			return nil, io.EOF
		}
	}
}

// deliver passes a Raft request to the server, unless that stops first.
func (c *labConn) deliver(rpc raft.RPC) {
	n := c.server.node
	select {
	case n.cfg.Transport.(networkTransport).inbox <- rpc: // All nodes of a lab have the same kind of transport.
	case <-n.ctx.Done():
	}
}

// afterTransit calls deliver when a message has arrived. It does not wait for a slow path.
func (c *labConn) afterTransit(path labPath, size int, deliver func()) {
	if !c.isSlow(path, size) {
		deliver()
		return
	}
	go func() {
		if c.carry(path, size) {
			deliver()
		}
	}()
}

// requestOverNetwork sends a copy of args, because the request may outlive the call.
func requestOverNetwork[A, R any](w networkTransport, target raft.ServerAddress, args A, resp *R, size int) error {
	c, err := w.dial(target)
	if err != nil {
		return err
	}
	response, err := c.exchange(raft.RPC{Command: &args}, size)
	if err == nil {
		*resp = *response.(*R) // Each type of request has one type of response.
	}
	return err
}

func sizeOfAppend(args *raft.AppendEntriesRequest) int {
	size := smallMessage
	for _, e := range args.Entries {
		size += len(e.Data)
	}
	return size
}

func (t networkTransport) AppendEntries(_ raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	return requestOverNetwork(t, to, *args, resp, sizeOfAppend(args))
}

func (t networkTransport) RequestVote(_ raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return requestOverNetwork(t, to, *args, resp, smallMessage)
}

func (t networkTransport) RequestPreVote(_ raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return requestOverNetwork(t, to, *args, resp, smallMessage)
}

func (t networkTransport) TimeoutNow(_ raft.ServerID, to raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return requestOverNetwork(t, to, *args, resp, smallMessage)
}

func (t networkTransport) AppendEntriesPipeline(_ raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	if harness.UnderRace {
		return nil, raft.ErrPipelineReplicationNotSupported // See labTransport.
	}
	c, err := t.dial(to)
	if err != nil {
		return nil, err
	}
	p := &networkPipeline{conn: c, requests: make(chan *networkAppend, 1), responses: make(chan raft.AppendFuture)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	go p.run()
	return p, nil
}

// networkPipeline sends requests in order over one connection. Like Raft's real pipeline, it accepts two at a time.
type networkPipeline struct {
	conn      *labConn
	requests  chan *networkAppend
	responses chan raft.AppendFuture
	ctx       context.Context
	cancel    context.CancelFunc
}

func (p *networkPipeline) run() {
	for {
		select {
		case a := <-p.requests:
			var response any
			if response, a.err = p.conn.exchange(raft.RPC{Command: a.request}, sizeOfAppend(a.request)); a.err == nil {
				*a.response = *response.(*raft.AppendEntriesResponse) // Raft gives no other response to this request.
			}
			select {
			case p.responses <- a:
			case <-p.ctx.Done():
			}
		case <-p.ctx.Done():
			return
		}
	}
}

func (p *networkPipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if p.conn.ctx.Err() != nil {
		// As in the real pipeline, a failed send gets no response, so this error is the only sign of the reset.
		p.conn.lab.network.failedSends.Add(1)
		return nil, syscall.ECONNRESET
	}
	a := &networkAppend{start: time.Now(), request: args, response: resp}
	select {
	case p.requests <- a:
		return a, nil
	case <-p.ctx.Done():
		return nil, raft.ErrPipelineShutdown
	}
}

func (p *networkPipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

func (p *networkPipeline) Close() error {
	p.cancel()
	return nil
}

// networkAppend is a request in a networkPipeline. Its result is valid once the pipeline's consumer has received it.
type networkAppend struct {
	start    time.Time
	request  *raft.AppendEntriesRequest
	response *raft.AppendEntriesResponse
	err      error
}

func (a *networkAppend) Error() error                          { return a.err }
func (a *networkAppend) Start() time.Time                      { return a.start }
func (a *networkAppend) Request() *raft.AppendEntriesRequest   { return a.request }
func (a *networkAppend) Response() *raft.AppendEntriesResponse { return a.response }
