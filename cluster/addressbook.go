package cluster

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/store"
)

// addressBook stores the current node ports of members that have moved away
// from the address in Raft's configuration. Only a leader can change the
// configuration, so if all members start with new addresses, they must find
// each other before they can elect one.
type addressBook struct {
	mu sync.Mutex
	// addrs maps a member's ID and configured address to its current address. The Suffrage of a key
	// is never set. Guarded by mu.
	addrs map[raft.Server]raft.ServerAddress
}

// set records that the member with this ID and configured address is reachable
// at addr.
func (b *addressBook) set(id raft.ServerID, configured, addr raft.ServerAddress) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.addrs == nil {
		b.addrs = map[raft.Server]raft.ServerAddress{}
	}
	key := raft.Server{ID: id, Address: configured}
	delete(b.addrs, key)
	if addr != configured {
		b.addrs[key] = addr
	}
}

// current returns the member's current address.
func (b *addressBook) current(id raft.ServerID, configured raft.ServerAddress) raft.ServerAddress {
	b.mu.Lock()
	defer b.mu.Unlock()
	return cmp.Or(b.addrs[raft.Server{ID: id, Address: configured}], configured)
}

// updateAddresses records the current addresses of this node and of the members in others. It
// accepts an address only if the node there has the member's name and disk ID, and has finished
// checking that no other process runs on a copy of that disk.
func (n *Node) updateAddresses(others []NodeInfo) {
	for _, m := range n.members() {
		if string(m.ID) == n.cfg.NodeID {
			n.transport.addresses.set(m.ID, m.Address, raft.ServerAddress(n.addr()))
		}
		for _, s := range others {
			if nameIn(s) == n.nameOf(string(m.ID)) && !s.Starting && s.DiskID == n.diskOf(s.NodeID) {
				n.transport.addresses.set(m.ID, m.Address, raft.ServerAddress(s.Addr))
			}
		}
	}
}

// peer returns the Peer for m at its current address.
func (n *Node) peer(m raft.Server) Peer {
	return n.cfg.Peers.Peer(string(n.transport.addresses.current(m.ID, m.Address)), n.nameOf(string(m.ID)))
}

// diskOf returns the disk ID of the member called id, or "" if it is unknown.
//
// The store contains only committed member records, and a starting node does not know what is
// committed until a leader tells it. So until the node is ready, diskOf prefers the records in the
// log, even uncommitted ones. Raft treats its configuration in the same way.
func (n *Node) diskOf(id string) string {
	if disk, ok := n.loggedDisks[id]; ok && !n.Ready() {
		return disk
	}
	r, _, err := n.memberRecord(id)
	if err != nil {
		return ""
	}
	return r.Disk
}

// noteDisks copies the disk IDs from the member records in the log entry e to disks, which is keyed
// by member ID. A deleted record sets the disk ID to "". noteDisks ignores entries that it cannot
// decode, because Apply will reject them.
func noteDisks(disks map[string]string, s *store.Store, e *raft.Log) {
	if e.Type != raft.LogCommand || !bytes.Contains(e.Data, []byte(systemTenant)) {
		return
	}
	entry, _ := s.DecodeEntry(e.Data)
	for _, c := range entry.Commands {
		for _, u := range c.Records {
			id, ok := strings.CutPrefix(u.Key, memberKey)
			if !ok || c.Tenant != systemTenant {
				continue
			}
			var r record
			if u.Delete || json.Unmarshal(u.Value, &r) == nil {
				disks[id] = r.Disk
			}
		}
	}
}

// withID adds the candidate's ID to the address in a vote request. Raft
// remembers only the address that it voted for, and repeats a vote for the same
// address. Without the ID, another node that has taken over the address in the
// same term could get a second vote. DecodePeer removes the ID.
func withID(rpc raft.RPC) raft.RPC {
	r, ok := rpc.Command.(*raft.RequestVoteRequest)
	if !ok {
		return rpc
	}
	c := *r // an in-memory transport shares the request with its sender
	c.Addr = fmt.Appendf(nil, "%s %s", r.Addr, r.ID)
	rpc.Command = &c
	return rpc
}

// DecodePeer returns the address in b, without the candidate ID that withID may have appended.
func (t *transport) DecodePeer(b []byte) raft.ServerAddress {
	addr, _, _ := bytes.Cut(b, []byte(" "))
	return t.Transport.DecodePeer(addr)
}

// checkSender returns an error unless answer comes from the member called id. Another node may have
// taken over that member's address, and its answers must not be counted for both of them.
func checkSender(id raft.ServerID, answer raft.RPCHeader) error {
	if raft.ServerID(answer.ID) != id {
		return fmt.Errorf("node %q answers at the address of node %s", answer.ID, id)
	}
	return nil
}
