// Package testcluster runs the nodes of a cluster in memory in one process, so that
// tests of higher layers can use virtual time (testing/synctest) and partition
// nodes. The tests of package cluster have their own version with access to
// internals.
package testcluster

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster"
)

// errNoLink is returned when a node cannot reach another one.
var errNoLink = errors.New("no link")

// commitTimeout is longer than the default, which makes idle time cheap to simulate.
const commitTimeout = 25 * time.Millisecond

// A Lab is a network of nodes. Safe for concurrent use.
type Lab struct {
	mu         sync.Mutex
	services   map[string]*cluster.Service     // running nodes by ID, like all maps here
	transports map[string]*raft.InmemTransport // running nodes
	disks      map[string]*disk                // all nodes that were ever started
	cuts       map[string]bool                 // partitioned nodes
	changed    chan struct{}                   // closed and replaced when links change
}

// New returns a lab without nodes.
func New() *Lab {
	return &Lab{
		services: map[string]*cluster.Service{}, transports: map[string]*raft.InmemTransport{}, disks: map[string]*disk{},
		cuts: map[string]bool{}, changed: make(chan struct{}),
	}
}

// Start starts a node with its previous disk, if any. c.Join names nodes by ID. The
// caller must close the node and then call Remove.
func (l *Lab) Start(c cluster.Config) (*cluster.Node, error) {
	id := c.NodeID
	_, wire := raft.NewInmemTransport(raft.ServerAddress(id))
	l.mu.Lock()
	if l.disks[id] == nil {
		l.disks[id] = newDisk()
	}
	l.transports[id] = wire
	c.Disk = l.disks[id].mount()
	l.connectLocked()
	l.mu.Unlock()
	c.ClientAddr, c.AdvertiseAddr, c.CommitTimeout, c.MinFreeDisk = id, id, commitTimeout, -1
	p := &peers{l, id}
	c.Transport, c.Peers, c.Discovery = wire, p, p
	return cluster.Start(c)
}

// Remove records that a node has been closed.
func (l *Lab) Remove(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.transports, id)
	delete(l.cuts, id)
	l.connectLocked()
}

// Cut disconnects a node from the network, Reconnect reverses that.
func (l *Lab) Cut(id string)       { l.link(id, true) }
func (l *Lab) Reconnect(id string) { l.link(id, false) }

func (l *Lab) link(id string, cut bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cuts[id] = cut
	l.connectLocked()
}

// connectLocked updates Raft's links according to cuts.
func (l *Lab) connectLocked() {
	for a, w := range l.transports {
		for b, v := range l.transports {
			switch {
			case a == b:
			case l.cuts[a] || l.cuts[b]:
				w.Disconnect(v.LocalAddr())
			default:
				w.Connect(v.LocalAddr(), v)
			}
		}
	}
	close(l.changed)
	l.changed = make(chan struct{})
}

// reach returns the service of a node as seen from another one, and a channel that
// is closed when links change.
func (l *Lab) reach(from, to string) (*cluster.Service, chan struct{}, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.services[to]
	if s == nil || l.cuts[from] || l.cuts[to] {
		return nil, l.changed, fmt.Errorf("%s to %s: %w", from, to, errNoLink)
	}
	return s, l.changed, nil
}

// serve sets the service at id; nil removes it.
func (l *Lab) serve(id string, s *cluster.Service) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.services, id)
	if s != nil {
		l.services[id] = s
	}
	l.connectLocked()
}
