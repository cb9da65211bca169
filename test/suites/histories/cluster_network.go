//go:build linux

package histories

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"syscall"
	"time"
)

// A network connects sandboxes through a virtual switch and can cut them off from each other. A cut
// drops packets silently, like a broken cable.
type network struct {
	// hub holds the switch. Clients connect from there, so they are never cut off. If hub is nil, all
	// sandboxes share the loopback interface and cuts are impossible.
	hub       *sandbox
	sandboxes []*sandbox
	// cuts and rejects record which directions are blocked. A cut drops packets silently, and a reject fails
	// connections immediately.
	cuts    map[cut]bool
	rejects map[cut]bool
}

// A cut is one blocked direction between two sandboxes. Its fields are indexes into
// network.sandboxes.
type cut struct{ from, to int }

const netMask = "24"

// These are the base priorities of the routing rules that block traffic. Each rule adds the index of the
// blocked sandbox.
const (
	cutPriority    = 100
	rejectPriority = 200
)

// newLoopbackNetwork returns a network of n sandboxes that cannot be partitioned. Each sandbox gets a random
// loopback address instead of 127.0.0.1. This keeps other programs' outgoing connections from taking the port
// of a stopped node.
func newLoopbackNetwork(n int) (*network, error) {
	w := &network{cuts: map[cut]bool{}}
	for range n {
		ip := fmt.Sprintf("127.%d.%d.%d", 1+rand.IntN(254), rand.IntN(256), 1+rand.IntN(254))
		s, err := newSandbox(ip, 0)
		if err != nil {
			w.close()
			return nil, err
		}
		w.sandboxes = append(w.sandboxes, s)
	}
	return w, nil
}

// newSwitchedNetwork returns a network of n sandboxes, each with its own network and mount
// namespace.
func newSwitchedNetwork(n int) (*network, error) {
	hub, err := newSandbox("10.9.0.254", syscall.CLONE_NEWNET)
	if err != nil {
		return nil, err
	}
	w := &network{hub: hub, cuts: map[cut]bool{}, rejects: map[cut]bool{}}
	err = runAll(hub, "ip link set lo up", "ip link add hub type bridge", "ip link set hub up", "ip addr add 10.9.0.254/"+netMask+" dev hub")
	for i := 0; i < n && err == nil; i++ {
		err = w.attach(i)
	}
	if err != nil {
		w.close()
		return nil, err
	}
	return w, nil
}

// attach creates sandbox i and connects it to the switch.
func (n *network) attach(i int) error {
	s, err := newSandbox(fmt.Sprintf("10.9.0.%d", i+1), syscall.CLONE_NEWNET|syscall.CLONE_NEWNS)
	if err != nil {
		return err
	}
	n.sandboxes = append(n.sandboxes, s)
	err = runAll(s, "ip link set lo up",
		fmt.Sprintf("ip link add eth0 type veth peer name port%d netns %d", i, n.hub.tid),
		"ip link set eth0 up", "ip addr add "+s.ip+"/"+netMask+" dev eth0",
		// Lower the priority of the local delivery rule, so that the rules that drop packets take precedence.
		"ip rule add pref 1000 table local", "ip rule del pref 0")
	if err != nil {
		return err
	}
	return n.hub.run(fmt.Sprintf("ip link set port%d master hub up", i))
}

func runAll(s *sandbox, commands ...string) error {
	for _, c := range commands {
		if err := s.run(c); err != nil {
			return err
		}
	}
	return nil
}

// canCut reports whether sandboxes can be cut off.
func (n *network) canCut() bool { return n.hub != nil }

// cut starts dropping packets from one set of sandboxes to another. Both sets are given as indexes.
func (n *network) cut(from, to []int) error {
	for _, f := range from {
		for _, t := range to {
			c := cut{f, t}
			if f == t || n.cuts[c] {
				continue
			}
			if err := n.sandboxes[t].run(fmt.Sprintf("ip rule add pref %d iif eth0 from %s blackhole", cutPriority+f, n.sandboxes[f].ip)); err != nil {
				return err
			}
			n.cuts[c] = true
		}
	}
	return nil
}

// reject makes connections from a set of sandboxes to one sandbox fail immediately, like a firewall that
// responds with TCP resets. Sandboxes are given as indexes.
func (n *network) reject(from []int, to int) error {
	for _, f := range from {
		if err := n.changeReject("add", cut{f, to}); err != nil {
			return err
		}
		n.rejects[cut{f, to}] = true
	}
	return nil
}

// changeReject starts (verb "add") or stops (verb "del") rejecting connections in the direction c. To reject
// them, it routes the receiver's address to the sender's own loopback interface, where nothing listens. An
// additional rule keeps the sender from responding to ARP requests for that address.
func (n *network) changeReject(verb string, c cut) error {
	from, to := n.sandboxes[c.from], n.sandboxes[c.to]
	commands := []string{
		fmt.Sprintf("ip rule %s pref %d iif eth0 to %s blackhole", verb, rejectPriority+c.to, to.ip),
		fmt.Sprintf("ip route %s local %s dev lo src %s", verb, to.ip, from.ip),
	}
	if verb == "del" {
		slices.Reverse(commands)
	}
	return runAll(from, commands...)
}

// heal ends all cuts and rejects.
func (n *network) heal() error {
	for c := range n.rejects {
		if err := n.changeReject("del", c); err != nil {
			return err
		}
		delete(n.rejects, c)
	}
	for c := range n.cuts {
		if err := n.sandboxes[c.to].run(fmt.Sprintf("ip rule del pref %d", cutPriority+c.from)); err != nil {
			return err
		}
		delete(n.cuts, c)
	}
	return nil
}

// dialTimeout limits a client's attempt to connect. It is short because all nodes are local.
const dialTimeout = 2 * time.Second

// dial opens a client connection to addr, from the hub if there is one.
func (n *network) dial(ctx context.Context, addr string) (net.Conn, error) {
	d := net.Dialer{Timeout: dialTimeout}
	if n.hub == nil {
		return d.DialContext(ctx, "tcp", addr)
	}
	var conn net.Conn
	err := n.hub.do(func() (err error) {
		conn, err = d.DialContext(ctx, "tcp", addr)
		return err
	})
	return conn, err
}

// close ends the sandboxes' threads and the processes that they have started.
func (n *network) close() {
	for _, s := range n.sandboxes {
		s.close()
	}
	if n.hub != nil {
		n.hub.close()
	}
}
