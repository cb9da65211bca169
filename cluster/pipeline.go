package cluster

import (
	"sync"

	"github.com/hashicorp/raft"
)

// pipeline sends entries to a follower, and tells it at once when they are
// committed. Raft would do so with the next entries or after a CommitTimeout.
//
// It also works around a bug of hashicorp/raft v1.7.3 (replication.go). Raft
// stops reading answers after the first failure, while its sender may block
// until there is room for more answers; the follower then gets no entries until
// the next election. pipeline continues to read, and discards, the answers.
type pipeline struct {
	raft.AppendPipeline
	id        raft.ServerID // of the follower
	responses chan raft.AppendFuture
	closed    chan struct{}
	once      sync.Once

	isCommitted func(index, term uint64) bool // see hasCommitted

	sending chan struct{}             // capacity 1; full while a request is sent, which may block
	next    raft.AppendEntriesRequest // guarded by sending; a request without entries that may follow the last one
}

func newPipeline(inner raft.AppendPipeline, id raft.ServerID, isCommitted func(index, term uint64) bool) *pipeline {
	p := &pipeline{
		AppendPipeline: inner, id: id, responses: make(chan raft.AppendFuture), closed: make(chan struct{}),
		isCommitted: isCommitted, sending: make(chan struct{}, 1),
	}
	go p.forwardResponses()
	return p
}

// AppendEntries implements raft.AppendPipeline. Entries may have been committed
// since Raft made the request, without this follower.
func (p *pipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.sending <- struct{}{}
	defer func() { <-p.sending }()
	p.next = *args
	if n := len(args.Entries); n > 0 {
		last := args.Entries[n-1]
		p.next.Entries, p.next.PrevLogEntry, p.next.PrevLogTerm = nil, last.Index, last.Term
	}
	if p.advance() {
		args.LeaderCommitIndex = p.next.LeaderCommitIndex
	}
	return p.AppendPipeline.AppendEntries(args, resp)
}

// advance reports whether everything that the follower was sent has been
// committed, and it does not know yet. The caller holds sending and tells it.
func (p *pipeline) advance() bool {
	if p.next.LeaderCommitIndex >= p.next.PrevLogEntry || !p.isCommitted(p.next.PrevLogEntry, p.next.Term) {
		return false
	}
	p.next.LeaderCommitIndex = p.next.PrevLogEntry
	return true
}

// sendCommit tells the follower that everything it was sent is committed, if it
// is. Otherwise, more entries or another commit will follow.
func (p *pipeline) sendCommit() {
	p.sending <- struct{}{}
	defer func() { <-p.sending }()
	if p.advance() {
		r := p.next
		_, _ = p.AppendPipeline.AppendEntries(&r, new(raft.AppendEntriesResponse)) // after an error, Raft's next request fails, too
	}
}

// sendCommits runs until p is closed and tells the follower of commits.
func (n *Node) sendCommits(p *pipeline) {
	for {
		next, leave := n.applied.wait(n.store.Revision() + 1)
		p.sendCommit()
		if next == nil {
			continue
		}
		select {
		case <-next:
		case <-p.closed:
			leave()
			return
		}
	}
}

// hasCommitted reports whether this node leads in term and has committed its
// entry at index.
func (n *Node) hasCommitted(index, term uint64) bool {
	t := n.leaderTerm.Load()
	// Check the term last: in a later one, other entries may have been committed.
	return t != nil && t.term == term && n.raft.CommitIndex() >= index && n.raft.CurrentTerm() == term
}

// forwardResponses forwards answers until Close.
func (p *pipeline) forwardResponses() {
	for good := true; ; {
		select {
		case f := <-p.AppendPipeline.Consumer():
			if !good {
				continue
			}
			if checkSender(p.id, f.Response().RPCHeader) != nil {
				f = rejectedFuture{f}
			}
			select {
			case p.responses <- f:
			case <-p.closed:
				return
			}
			good = f.Response().Success && f.Response().Term <= f.Request().Term
		case <-p.closed:
			return
		}
	}
}

// Consumer implements raft.AppendPipeline.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// Close implements raft.AppendPipeline. Raft always calls it.
func (p *pipeline) Close() error {
	p.once.Do(func() { close(p.closed) })
	return p.AppendPipeline.Close()
}

// rejectedFuture replaces an answer that came from another node than the follower.
type rejectedFuture struct{ raft.AppendFuture }

// Response returns the answer of a follower that has accepted nothing.
func (r rejectedFuture) Response() *raft.AppendEntriesResponse {
	return &raft.AppendEntriesResponse{Term: r.Request().Term}
}
