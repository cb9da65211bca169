package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// slowLink holds back the batches that one node sends to one address, for as long as a test wants. These
// batches have been sent, but have not arrived.
type slowLink struct {
	mu   sync.Mutex
	to   string        // the delayed address, or "" if there is none; guarded by mu
	open chan struct{} // guarded by mu; closed when the delayed batches may arrive
	held chan struct{} // one element for each delayed batch
}

// hold starts to delay what is sent to an address.
func (l *slowLink) hold(to string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.to, l.open = to, make(chan struct{})
}

func (l *slowLink) release() {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.open)
	l.to = ""
}

// pass returns once a batch may arrive at an address.
func (l *slowLink) pass(ctx context.Context, to string) {
	l.mu.Lock()
	open, holds := l.open, l.to == to
	l.mu.Unlock()
	if !holds {
		return
	}
	l.held <- struct{}{}
	select {
	case <-open:
	case <-ctx.Done():
	}
}

type slowPeers struct {
	*labPeers
	link *slowLink
}

func (p slowPeers) Peer(addr string, name NodeName) Peer {
	return slowPeer{p.labPeers.Peer(addr, name), p.link, addr}
}

type slowPeer struct {
	Peer
	link *slowLink
	to   string
}

func (p slowPeer) Propose(ctx context.Context) (Proposals, error) {
	inner, err := p.Peer.Propose(ctx)
	if err != nil {
		return nil, err
	}
	s := &slowStream{inner, make(chan Batch, 64), make(chan struct{}, 64)}
	go func() {
		for {
			select {
			case g := <-s.sent:
				p.link.pass(ctx, p.to)
				_ = inner.Send(g) // Recv returns the error
				s.arrived <- struct{}{}
			case <-ctx.Done():
				close(s.arrived)
				return
			}
		}
	}()
	return s, nil
}

type slowStream struct {
	Proposals
	sent    chan Batch
	arrived chan struct{} // one element for each batch that has arrived
}

func (s *slowStream) Send(g Batch) error {
	s.sent <- g
	return nil
}

func (s *slowStream) Recv() ([]Result, error) {
	if _, ok := <-s.arrived; !ok {
		return nil, errNoLink
	}
	return s.Proposals.Recv()
}

// startSlow starts a node that sends its batches of commands through the given slowLink.
func (l *lab) startSlow(t *testing.T, cfg Config, link *slowLink) {
	t.Helper()
	addr := cfg.AdvertiseAddr
	_, wire := raft.NewInmemTransport(raft.ServerAddress(addr))
	l.mu.Lock()
	l.transports[addr] = wire
	l.connect()
	l.mu.Unlock()
	cfg.Transport, cfg.Discovery = labTransport{wire, l}, &labDiscovery{l, addr}
	cfg.Peers = slowPeers{&labPeers{l, addr}, link}
	n, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	l.mu.Lock()
	l.nodes[cfg.NodeID] = &labNode{Node: n, cfg: cfg, dead: new(atomic.Bool)}
	l.mu.Unlock()
}

// lead makes node id the leader, and returns once n knows it.
func (l *lab) lead(t *testing.T, id string, n *Node) {
	t.Helper()
	if _, err := n.TransferLeadership(t.Context(), id); err != nil {
		t.Fatal(err)
	}
	for range 1000 {
		if known, _ := n.transport.Leader(); known == id && l.nodes[id].IsLeader() {
			return
		}
		<-time.After(time.Millisecond)
	}
	t.Fatalf("%s does not lead", id)
}

// A batch is on its way to a leader when another node takes over, and arrives after the first node leads
// again. Later batches must wait for its result. Otherwise they could overtake it through the other leader,
// or closing the first connection would lose its outcome.
func TestSubmit_KeepsItsOrderAcrossLeaders(t *testing.T) {
	const tries = 5
	known := 0 // attempts in which both outcomes are known
	for try := 0; try < tries || (known == 0 && try < 20*tries); try++ {
		synctest.Test(t, func(t *testing.T) {
			l := newLab(t)
			ids := []string{"n1", "n2", "n3"}
			roads := map[string]*slowLink{}
			for _, id := range ids {
				cfg := l.config(id, ids...)
				cfg.BootstrapExpect = 3
				roads[id] = &slowLink{held: make(chan struct{}, 64)}
				l.startSlow(t, cfg, roads[id])
			}
			l.awaitReady(t, ids...)

			first := l.leaderOf(t, ids...)
			others := followers(first, ids)
			n, second := l.nodes[others[0]], others[1]
			propose(t, n.Node, write(0)) // opens the stream

			link := roads[others[0]]
			link.hold(l.nodes[first].cfg.AdvertiseAddr)
			submit := func(i int) Pending {
				p, err := n.Submit(t.Context(), write(i))
				if err != nil {
					t.Fatal(err)
				}
				return p
			}

			one := submit(1)
			<-link.held
			l.lead(t, second, n.Node)
			two := submit(2)
			<-time.After(20 * time.Millisecond) // the later batch would arrive now if it did not wait
			l.lead(t, first, n.Node)
			link.release()

			a, errOne := one.Wait(t.Context())
			b, errTwo := two.Wait(t.Context())
			if errOne == nil && errTwo == nil {
				known++
				if a.Revision > b.Revision {
					t.Errorf("submitted first, happened at revision %d; submitted second, at %d", a.Revision, b.Revision)
				}
			}
			l.end(t)
		})
		if t.Failed() {
			return
		}
	}

	if known == 0 {
		t.Errorf("the outcome of one of the groups was always lost")
	}
}
