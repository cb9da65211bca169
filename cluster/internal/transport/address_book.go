package transport

import (
	"bytes"
	"cmp"
	"fmt"
	"sync"

	"github.com/hashicorp/raft"
)

// An AddressBook tracks members whose address has changed since it was recorded in Raft's configuration. Only
// a leader can update the configuration. If all members restart with new addresses, they need the AddressBook
// to reach each other and elect a leader.
type AddressBook struct {
	mu sync.Mutex
	// addrs maps a member's ID and configured address to its current address. The Suffrage of a key
	// is never set. Guarded by mu.
	addrs map[raft.Server]raft.ServerAddress
}

// Set records that the member with this ID and configured address is reachable
// at addr.
func (b *AddressBook) Set(id raft.ServerID, configured, addr raft.ServerAddress) {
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

// Current returns the member's current address.
func (b *AddressBook) Current(id raft.ServerID, configured raft.ServerAddress) raft.ServerAddress {
	b.mu.Lock()
	defer b.mu.Unlock()
	return cmp.Or(b.addrs[raft.Server{ID: id, Address: configured}], configured)
}

// withID appends the candidate's ID to the address in a vote request. DecodePeer removes it again.
//
// Raft identifies the candidate that it voted for by address alone. Without the ID, a node that took over the
// address could get a second vote in the same term.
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
func (t *Transport) DecodePeer(b []byte) raft.ServerAddress {
	addr, _, _ := bytes.Cut(b, []byte(" "))
	return t.Transport.DecodePeer(addr)
}

// checkSender checks that a response comes from the expected member. If another node has taken over that
// member's address, its responses would otherwise be counted twice.
func checkSender(id raft.ServerID, response raft.RPCHeader) error {
	if raft.ServerID(response.ID) != id {
		return fmt.Errorf("node %q answers at the address of node %s", response.ID, id)
	}
	return nil
}
