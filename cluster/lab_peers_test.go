package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/internal/wait"
)

var errNoLink = errors.New("no link")

// reach returns the service at addr and a channel that is closed when links
// change.
func (l *lab) reach(from, addr string) (*Service, chan struct{}, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.services[addr]
	if s == nil || l.isCut(from, addr) {
		return nil, nil, errNoLink
	}
	return s, l.linksChanged, nil
}

// isLinked reports whether an existing connection to s at addr still works.
func (l *lab) isLinked(from, addr string, s *Service) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.services[addr] == s && !l.isCut(from, addr)
}

// labPeers implements Peers for the node at from.
type labPeers struct {
	lab  *lab
	from string
}

func (p *labPeers) Serve(s *Service, _ net.Listener, _ DialFunc) {
	p.lab.mu.Lock()
	defer p.lab.mu.Unlock()
	p.lab.services[p.from] = s
}

func (p *labPeers) Peer(addr string, name NodeName) Peer { return &labPeer{p.lab, p.from, addr, name} }

func (p *labPeers) Close() error {
	p.lab.mu.Lock()
	defer p.lab.mu.Unlock()
	delete(p.lab.services, p.from)
	p.lab.connect()
	return nil
}

type labPeer struct {
	lab      *lab
	from, to string
	name     NodeName
}

// reach returns the other node's service as lab.reach does, and checks its name as the real node
// service does.
func (p *labPeer) reach(isOpen bool) (*Service, chan struct{}, error) {
	s, changed, err := p.lab.reach(p.from, p.to)
	if err != nil {
		return nil, nil, err
	}
	if isOpen {
		return s, changed, nil
	}
	return s, changed, p.name.Check(s.Name())
}

// call runs f on the other node, if that has the right name.
func call[T any](ctx context.Context, p *labPeer, f func(context.Context, *Service) (T, error)) (T, error) {
	return callNode(ctx, p, false, f)
}

// callNode runs f on the other node. The response is lost if the link is cut.
func callNode[T any](ctx context.Context, p *labPeer, isOpen bool, f func(context.Context, *Service) (T, error)) (T, error) {
	var zero T
	s, broken, err := p.reach(isOpen)
	if err != nil {
		return zero, err
	}
	if p.lab.network != nil {
		return callOverNetwork(ctx, p, f)
	}
	type callResult struct {
		v   T
		err error
	}
	results := make(chan callResult, 1)
	go func() {
		v, err := f(ctx, s)
		if err != nil {
			// Convert the error as the real network would.
			err = FailureOf(err).Err()
		}
		results <- callResult{v, err}
	}()
	for {
		select {
		case a := <-results:
			return a.v, a.err
		case <-ctx.Done():
			return zero, context.Cause(ctx)
		case <-broken:
			if !p.lab.isLinked(p.from, p.to, s) {
				return zero, errNoLink
			}
			p.lab.mu.Lock()
			broken = p.lab.linksChanged
			p.lab.mu.Unlock()
		}
	}
}

func (p *labPeer) ReadIndex(ctx context.Context, caller TermReport) (uint64, error) {
	if p.lab.unresponsive.Load() {
		<-ctx.Done()
		return 0, context.Cause(ctx)
	}
	return call(ctx, p, func(ctx context.Context, s *Service) (uint64, error) { return s.ReadIndex(ctx, caller) })
}

func (p *labPeer) Timestamp(ctx context.Context) (int64, error) {
	return call(ctx, p, func(_ context.Context, s *Service) (int64, error) { return s.Timestamp(), nil })
}

func (p *labPeer) AwaitedCommands(ctx context.Context, batchID uint64) ([]bool, error) {
	defer wait.Sleep(ctx, time.Duration(p.lab.nextConfirmationDelay.Swap(0)))
	return call(ctx, p, func(_ context.Context, s *Service) ([]bool, error) { return s.AwaitedCommands(batchID), nil })
}

// Term delays the response, not the request, so the report may be stale when it arrives.
func (p *labPeer) Term(ctx context.Context) (TermReport, error) {
	p.lab.termRequests.Add(1)
	r, err := call(ctx, p, func(_ context.Context, s *Service) (TermReport, error) { return s.Term(), nil })
	p.lab.mu.Lock()
	delay := p.lab.delays[p.to]
	p.lab.mu.Unlock()
	if delay > 0 && !wait.Sleep(ctx, delay) {
		return TermReport{}, context.Cause(ctx)
	}
	return r, err
}

func (p *labPeer) Info(ctx context.Context) (NodeInfo, error) {
	if p.lab.slowInfo.Load() {
		wait.Sleep(ctx, time.Second)
	}
	return callNode(ctx, p, true, func(_ context.Context, s *Service) (NodeInfo, error) {
		return s.Info(), nil
	})
}

func (p *labPeer) Promise(ctx context.Context, promise BootstrapPlan) error {
	_, err := callNode(ctx, p, true, func(ctx context.Context, s *Service) (int, error) { return 0, s.Promise(ctx, promise) })
	return err
}

func (p *labPeer) Join(ctx context.Context, r JoinRequest) (Joined, error) {
	return call(ctx, p, func(ctx context.Context, s *Service) (Joined, error) { return s.Join(ctx, r) })
}

func (p *labPeer) Operate(ctx context.Context, o Operation) (string, error) {
	return call(ctx, p, func(ctx context.Context, s *Service) (string, error) { return s.Operate(ctx, o) })
}

func (p *labPeer) ReportRollback(ctx context.Context, acked LogPosition) error {
	_, err := call(ctx, p, func(_ context.Context, s *Service) (int, error) { return 0, s.ReportRollback(acked) })
	return err
}

func (p *labPeer) Disk(ctx context.Context, probe bool) (DiskReport, error) {
	return call(ctx, p, func(ctx context.Context, s *Service) (DiskReport, error) { return s.Disk(ctx, probe) })
}

func (p *labPeer) Status(ctx context.Context) (NodeStatus, error) {
	return call(ctx, p, func(ctx context.Context, s *Service) (NodeStatus, error) { return s.Status(ctx) })
}

func (p *labPeer) Mark(ctx context.Context, marker string) error {
	_, err := call(ctx, p, func(ctx context.Context, s *Service) (int, error) { return 0, s.Mark(ctx, marker) })
	return err
}

func (p *labPeer) Hash(ctx context.Context, marker string) (HashReport, error) {
	return call(ctx, p, func(ctx context.Context, s *Service) (HashReport, error) { return s.Hash(ctx, marker) })
}

func (p *labPeer) Audit(ctx context.Context, rejected bool, request audit.Request) (audit.Part, error) {
	return call(ctx, p, func(ctx context.Context, s *Service) (audit.Part, error) { return s.Audit(ctx, rejected, request) })
}

func (p *labPeer) Propose(ctx context.Context) (Proposals, error) {
	if p.lab.unresponsive.Load() {
		<-ctx.Done()
		return nil, context.Cause(ctx)
	}
	s, _, err := p.reach(false)
	if err != nil {
		return nil, err
	}
	if p.lab.network != nil {
		return openNetworkStream(ctx, p)
	}
	return &labStream{ctx: ctx, peer: p, to: s, sent: make(chan func() []Result, 64)}, nil
}

// labStream is a stream of proposals.
type labStream struct {
	ctx  context.Context
	peer *labPeer
	to   *Service
	sent chan func() []Result
}

func (s *labStream) Send(g Batch) error {
	if s.ctx.Err() != nil || !s.peer.lab.isLinked(s.peer.from, s.peer.to, s.to) {
		s.sent <- nil
		return errNoLink
	}
	if delay := s.peer.lab.batchDelay.Load(); delay > 0 {
		wait.Sleep(s.ctx, time.Duration(delay))
	}
	s.sent <- s.to.Submit(s.ctx, g)
	return nil
}

func (s *labStream) Recv() ([]Result, error) {
	wait := <-s.sent
	if wait == nil {
		return nil, errNoLink
	}
	return call(s.ctx, s.peer, func(context.Context, *Service) ([]Result, error) { return asReceived(wait()), nil })
}

// asReceived converts the errors in results as the real network would.
func asReceived(results []Result) []Result {
	for i, r := range results {
		if r.Err != nil {
			results[i].Err = FailureOf(r.Err).Err()
		}
	}
	return results
}

// labDiscovery finds nodes by their client addresses, which are their IDs.
type labDiscovery struct {
	lab  *lab
	from string
}

func (d *labDiscovery) Discover(ctx context.Context, addr string) ([]NodeInfo, error) {
	d.lab.mu.Lock()
	var at []string
	for node, s := range d.lab.services {
		if s.node.cfg.ClientAddr == addr {
			at = append(at, node)
		}
	}
	d.lab.mu.Unlock()
	var out []NodeInfo
	for _, a := range at {
		if s, err := (&labPeer{d.lab, d.from, a, NodeName{}}).Info(ctx); err == nil {
			out = append(out, s)
		}
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("%s: %w", addr, errNoLink)
	}
	return out, nil
}
