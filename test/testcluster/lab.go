// Package testcluster runs all nodes of a cluster in one process, with their disks and network in
// memory. Tests of the packages above package cluster use it to run in virtual time
// (testing/synctest) and to partition nodes.
// This package is not part of the supported API and may change in any version.
package testcluster

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/wait"
)

// errNoLink is returned when a node cannot reach another one.
var errNoLink = errors.New("no link")

// commitTimeout is longer than Raft's default, so that an idle cluster sends fewer messages and
// virtual time passes faster.
const commitTimeout = 25 * time.Millisecond

// A Lab is an in-memory network of nodes. It is safe for concurrent use.
type Lab struct {
	// mu guards the fields below. The keys of all maps are node IDs.
	mu         sync.Mutex
	services   map[string]*cluster.Service     // the services of the running nodes
	transports map[string]*raft.InmemTransport // the Raft transports of the running nodes
	disks      map[string]*disk                // the disks of all nodes that were ever started
	cuts       map[string]bool                 // true for nodes that are disconnected
	changed    wait.Signal                     // notified whenever a link changes
}

// New returns a lab without nodes.
func New() *Lab {
	return &Lab{
		services:   map[string]*cluster.Service{},
		transports: map[string]*raft.InmemTransport{},
		disks:      map[string]*disk{},
		cuts:       map[string]bool{},
	}
}

// Start starts a node. It reuses the disk of any earlier node with the same ID. Node IDs also serve as
// addresses, so c.Join must list IDs. The caller must close the node and then call Remove.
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
	c.ClientAddr, c.AdvertiseAddr = id, id
	c.CommitTimeout = commitTimeout
	c.MinFreeDisk = -1
	c.Transport = wire
	p := &peers{lab: l, self: id}
	c.Peers, c.Discovery = p, p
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

// Cut disconnects a node from all other nodes.
func (l *Lab) Cut(id string) { l.link(id, true) }

// Reconnect connects a node to the other nodes again after Cut.
func (l *Lab) Reconnect(id string) { l.link(id, false) }

func (l *Lab) link(id string, cut bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cuts[id] = cut
	l.connectLocked()
}

// connectLocked connects or disconnects each pair of Raft transports according to l.cuts, and wakes
// the calls that wait on l.changed.
func (l *Lab) connectLocked() {
	for a, w := range l.transports {
		for b, v := range l.transports {
			if a == b {
				continue
			}
			if l.cuts[a] || l.cuts[b] {
				w.Disconnect(v.LocalAddr())
			} else {
				w.Connect(v.LocalAddr(), v)
			}
		}
	}
	l.changed.Notify()
}

// reach returns the destination node's service, or errNoLink if the source node cannot reach it. It also
// returns a channel that is closed when any link changes.
func (l *Lab) reach(from, to string) (*cluster.Service, <-chan struct{}, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.services[to]
	if s == nil || l.cuts[from] || l.cuts[to] {
		return nil, l.changed.Changed(), fmt.Errorf("%s to %s: %w", from, to, errNoLink)
	}
	return s, l.changed.Changed(), nil
}

// serve registers s as the service of the node with the given ID. If s is nil, the node stops serving.
func (l *Lab) serve(id string, s *cluster.Service) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.services, id)
	if s != nil {
		l.services[id] = s
	}
	l.connectLocked()
}
