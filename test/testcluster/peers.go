package testcluster

import (
	"context"
	"net"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/cluster"
)

// peers connects one node to the other nodes of a Lab. It replaces gRPC with direct function calls.
type peers struct {
	lab  *Lab
	self string
}

func (p *peers) Serve(s *cluster.Service, _ net.Listener, _ cluster.DialFunc) { p.lab.serve(p.self, s) }

func (p *peers) Peer(addr string, _ cluster.NodeName) cluster.Peer { return &peer{p.lab, p.self, addr} }

func (p *peers) Close() error {
	p.lab.serve(p.self, nil)
	return nil
}

func (p *peers) Discover(ctx context.Context, id string) ([]cluster.NodeInfo, error) {
	s, err := (&peer{p.lab, p.self, id}).Info(ctx)
	if err != nil {
		return nil, err
	}
	return []cluster.NodeInfo{s}, nil
}

// peer is an in-memory cluster.Peer. It holds the IDs of the calling node and the called node.
type peer struct {
	lab      *Lab
	from, to string
}

// call runs f on the remote node's service and returns the result. If the link breaks or the remote node
// restarts before f returns, call returns errNoLink. f may still take effect in that case.
func call[T any](ctx context.Context, p *peer, f func(context.Context, *cluster.Service) (T, error)) (T, error) {
	var zero T
	s, changed, err := p.lab.reach(p.from, p.to)
	if err != nil {
		return zero, err
	}

	type response struct {
		v   T
		err error
	}
	responses := make(chan response, 1)
	go func() {
		v, err := f(ctx, s)
		if err != nil {
			// Simulate the error's round trip over the network.
			err = cluster.FailureOf(err).Err()
		}
		responses <- response{v, err}
	}()

	for {
		select {
		case a := <-responses:
			return a.v, a.err
		case <-ctx.Done():
			return zero, context.Cause(ctx)
		case <-changed:
			var current *cluster.Service
			current, changed, err = p.lab.reach(p.from, p.to)
			if err != nil || current != s {
				return zero, errNoLink
			}
		}
	}
}

func (p *peer) ReadIndex(ctx context.Context, caller cluster.TermReport) (uint64, error) {
	return call(ctx, p, func(ctx context.Context, s *cluster.Service) (uint64, error) { return s.ReadIndex(ctx, caller) })
}

func (p *peer) Timestamp(ctx context.Context) (int64, error) {
	return call(ctx, p, func(_ context.Context, s *cluster.Service) (int64, error) { return s.Timestamp(), nil })
}

func (p *peer) AwaitedCommands(ctx context.Context, groupID uint64) ([]bool, error) {
	return call(ctx, p, func(_ context.Context, s *cluster.Service) ([]bool, error) { return s.AwaitedCommands(groupID), nil })
}

func (p *peer) Term(ctx context.Context) (cluster.TermReport, error) {
	return call(ctx, p, func(_ context.Context, s *cluster.Service) (cluster.TermReport, error) { return s.Term(), nil })
}

func (p *peer) Info(ctx context.Context) (cluster.NodeInfo, error) {
	return call(ctx, p, func(_ context.Context, s *cluster.Service) (cluster.NodeInfo, error) { return s.Info(), nil })
}

func (p *peer) Promise(ctx context.Context, promise cluster.BootstrapPlan) error {
	_, err := call(ctx, p, func(ctx context.Context, s *cluster.Service) (int, error) { return 0, s.Promise(ctx, promise) })
	return err
}

func (p *peer) Join(ctx context.Context, r cluster.JoinRequest) (cluster.Joined, error) {
	return call(ctx, p, func(ctx context.Context, s *cluster.Service) (cluster.Joined, error) { return s.Join(ctx, r) })
}

func (p *peer) Operate(ctx context.Context, o cluster.Operation) (string, error) {
	return call(ctx, p, func(ctx context.Context, s *cluster.Service) (string, error) { return s.Operate(ctx, o) })
}

func (p *peer) ReportRollback(ctx context.Context, acked cluster.LogPosition) error {
	_, err := call(ctx, p, func(_ context.Context, s *cluster.Service) (int, error) { return 0, s.ReportRollback(acked) })
	return err
}

func (p *peer) Disk(ctx context.Context, probe bool) (cluster.DiskReport, error) {
	return call(ctx, p, func(ctx context.Context, s *cluster.Service) (cluster.DiskReport, error) { return s.Disk(ctx, probe) })
}

func (p *peer) Status(ctx context.Context) (cluster.NodeStatus, error) {
	return call(ctx, p, func(ctx context.Context, s *cluster.Service) (cluster.NodeStatus, error) { return s.Status(ctx) })
}

func (p *peer) Mark(ctx context.Context, marker string) error {
	_, err := call(ctx, p, func(ctx context.Context, s *cluster.Service) (int, error) { return 0, s.Mark(ctx, marker) })
	return err
}

func (p *peer) Hash(ctx context.Context, marker string) (cluster.HashReport, error) {
	return call(ctx, p, func(ctx context.Context, s *cluster.Service) (cluster.HashReport, error) { return s.Hash(ctx, marker) })
}

func (p *peer) Audit(ctx context.Context, rejected bool, request audit.Request) (audit.Part, error) {
	return call(ctx, p, func(ctx context.Context, s *cluster.Service) (audit.Part, error) {
		return s.Audit(ctx, rejected, request)
	})
}

func (p *peer) Propose(ctx context.Context) (cluster.Proposals, error) {
	s, _, err := p.lab.reach(p.from, p.to)
	if err != nil {
		return nil, err
	}
	return &stream{ctx: ctx, peer: p, service: s, sent: make(chan func() []cluster.Result, 64)}, nil
}

// stream is a stream of commands to another node.
type stream struct {
	ctx     context.Context
	peer    *peer
	service *cluster.Service
	// sent is a queue with one entry per Send call. An entry is a function that waits for the results, or nil
	// if the commands were lost.
	sent chan func() []cluster.Result
}

func (s *stream) Send(batch cluster.Batch) error {
	current, _, err := s.peer.lab.reach(s.peer.from, s.peer.to)
	if err != nil || current != s.service || s.ctx.Err() != nil {
		s.sent <- nil
		return errNoLink
	}
	s.sent <- s.service.Submit(s.ctx, batch)
	return nil
}

func (s *stream) Recv() ([]cluster.Result, error) {
	wait := <-s.sent
	if wait == nil {
		return nil, errNoLink
	}
	return call(s.ctx, s.peer, func(context.Context, *cluster.Service) ([]cluster.Result, error) {
		results := wait()
		for i, r := range results {
			if r.Err != nil {
				results[i].Err = cluster.FailureOf(r.Err).Err()
			}
		}
		return results, nil
	})
}
