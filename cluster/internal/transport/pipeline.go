package transport

import (
	"sync"

	"github.com/hashicorp/raft"
)

// pipeline sends entries to a follower, and notifies the follower as soon as they are committed. Raft alone
// would notify it only with the next entries, or after a CommitTimeout.
//
// pipeline also works around a bug in hashicorp/raft v1.7.3 (replication.go). Raft stops reading responses
// after the first failure, but its sender may block until the response buffer has space. The follower then
// gets no entries until the next election. So pipeline keeps reading the responses, and discards them.
type pipeline struct {
	raft.AppendPipeline
	id        raft.ServerID // the follower's ID
	responses chan raft.AppendFuture
	closed    chan struct{}
	once      sync.Once
	transport *Transport

	// sending is a mutex that guards p.next, implemented as a channel of capacity 1. It is held while a
	// request is sent, which may block.
	sending chan struct{}
	// next is an empty request, positioned after the last entry sent. It is used to tell the follower a new
	// commit index.
	next raft.AppendEntriesRequest
}

func newPipeline(inner raft.AppendPipeline, id raft.ServerID, t *Transport) *pipeline {
	p := &pipeline{
		AppendPipeline: inner,
		id:             id,
		responses:      make(chan raft.AppendFuture),
		closed:         make(chan struct{}),
		transport:      t,
		sending:        make(chan struct{}, 1),
	}
	go p.forwardResponses()
	return p
}

// AppendEntries implements raft.AppendPipeline. If the other voters have committed the entries
// since Raft built the request, it raises the request's commit index before sending it.
func (p *pipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if p.transport.isPastTerm(args.Term) {
		return nil, raft.ErrNotLeader
	}
	p.sending <- struct{}{}
	defer func() { <-p.sending }()
	p.next = *args
	if n := len(args.Entries); n > 0 {
		last := args.Entries[n-1]
		p.next.Entries = nil
		p.next.PrevLogEntry, p.next.PrevLogTerm = last.Index, last.Term
	}
	if p.advance() {
		args.LeaderCommitIndex = p.next.LeaderCommitIndex
	}
	return p.AppendPipeline.AppendEntries(args, resp)
}

// advance raises the commit index in p.next once every entry sent to the follower is committed. It reports
// whether the index changed, in which case the caller must send it to the follower. The caller must hold
// p.sending.
func (p *pipeline) advance() bool {
	if p.next.LeaderCommitIndex >= p.next.PrevLogEntry || !p.transport.hasCommitted(p.next.PrevLogEntry, p.next.Term) {
		return false
	}
	p.next.LeaderCommitIndex = p.next.PrevLogEntry
	return true
}

// sendCommit sends the follower a new commit index if all entries sent to it are committed. Otherwise it does
// nothing; it is called again after the next commit.
func (p *pipeline) sendCommit() {
	p.sending <- struct{}{}
	defer func() { <-p.sending }()
	if p.advance() {
		r := p.next
		// The error can be ignored, because Raft's next request on this pipeline will fail, too.
		_, _ = p.AppendPipeline.AppendEntries(&r, new(raft.AppendEntriesResponse))
	}
}

// sendCommits runs until p is closed, and notifies the follower of each commit.
func (t *Transport) sendCommits(p *pipeline) {
	for {
		next, cancel := t.node.NextRevision()
		p.sendCommit()
		if next == nil {
			// The next revision has been applied in the meantime.
			continue
		}
		select {
		case <-next:
		case <-p.closed:
			cancel()
			return
		}
	}
}

// hasCommitted reports whether this node leads in term and has committed its entry at index.
func (t *Transport) hasCommitted(index, term uint64) bool {
	// Check the term last, because a later term may have committed a different entry at index.
	return t.raft.CommitIndex() >= index && t.raft.State() == raft.Leader && t.raft.CurrentTerm() == term
}

// forwardResponses passes the follower's responses to Raft until the pipeline is closed. Raft stops reading
// after the first failed request, so later responses are discarded.
func (p *pipeline) forwardResponses() {
	raftIsReading := true
	for {
		select {
		case f := <-p.AppendPipeline.Consumer():
			if !raftIsReading {
				continue
			}

			if checkSender(p.id, f.Response().RPCHeader) != nil {
				f = rejectedFuture{f}
			}
			if f.Response().Success {
				p.transport.Followers.noteStored(p.id, f.Request().Term, lastPosition(f.Request()))
			}

			select {
			case p.responses <- f:
			case <-p.closed:
				return
			}
			raftIsReading = f.Response().Success && f.Response().Term <= f.Request().Term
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

// rejectedFuture replaces a response that Raft must not count, such as a response from the wrong node.
type rejectedFuture struct{ raft.AppendFuture }

// Response returns a response that acknowledges no entries.
func (r rejectedFuture) Response() *raft.AppendEntriesResponse {
	return &raft.AppendEntriesResponse{Term: r.Request().Term}
}
