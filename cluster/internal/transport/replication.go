package transport

import (
	"io"
	"iter"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/internal/wait"
)

// maxAppendBytes limits the total size of the entries in one request, not counting the first entry. Raft
// limits only the number of entries. Without a size limit, a request on a slow link could exceed rpcTimeout
// on every attempt.
const maxAppendBytes = 4 << 20

// AppendEntries sends entries or a heartbeat to a follower, without a pipeline. It splits large requests. If
// the entries cannot be sent, it delays the error until the follower responds again; see awaitFollower.
func (t *Transport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	<-t.started
	if t.isPastTerm(args.Term) {
		*resp = raft.AppendEntriesResponse{Term: t.raft.CurrentTerm()}
		return nil
	}

	var err error
	for part := range splitAppend(*args) {
		*resp = raft.AppendEntriesResponse{}
		err = t.appendEntries(id, target, part, resp)
		if err != nil || !resp.Success {
			break
		}
	}

	// A new leader starts to replicate before it has stored the no-op entry for its term. If the request
	// lacks that entry, do not wait for disk space. The retry will include the no-op, and even a full
	// follower may accept it then; see requireSpaceFor.
	lacksNoop := lastPosition(args).Term < args.Term && len(args.Entries) < t.conf.MaxAppendEntries
	if isDiskFullRejection(err) && !lacksNoop {
		t.awaitSpace(id, target, args.Term, 0)
	}
	if err != nil && !isHeartbeat(args) {
		t.awaitFollower(id, target, args.RPCHeader, args.Term)
	}
	return err
}

// isPastTerm reports whether this node has moved on to a later term. If so, requests for the old term must
// not be sent.
//
// Raft's replication goroutines keep running after leadership is lost, and could send the next leader's
// entries under the old term. One check after building a request is enough, because Raft raises its term
// before it accepts such entries.
func (t *Transport) isPastTerm(term uint64) bool { return term < t.raft.CurrentTerm() }

// splitAppend splits r into consecutive requests that respect maxAppendBytes. It always yields at
// least one request.
func splitAppend(r raft.AppendEntriesRequest) iter.Seq[*raft.AppendEntriesRequest] {
	return func(yield func(*raft.AppendEntriesRequest) bool) {
		for n, size := 1, 0; n < len(r.Entries); n++ {
			size += len(r.Entries[n].Data)
			if size <= maxAppendBytes {
				continue
			}

			part := r
			last := r.Entries[n-1]
			part.Entries = r.Entries[:n]
			// A request must not commit entries beyond its own (see capCommitIndex).
			part.LeaderCommitIndex = min(r.LeaderCommitIndex, last.Index)
			if !yield(&part) {
				return
			}

			r.Entries = r.Entries[n:]
			r.PrevLogEntry, r.PrevLogTerm = last.Index, last.Term
			// Start the next part. The loop increments n, so the part's first entry does not count toward its
			// size.
			n, size = 0, 0
		}
		yield(&r)
	}
}

// isHeartbeat reports whether r carries neither entries nor a position in the log.
func isHeartbeat(r *raft.AppendEntriesRequest) bool {
	return r.PrevLogEntry == 0 && len(r.Entries) == 0 && r.LeaderCommitIndex == 0
}

// awaitFollower blocks until the follower responds to a heartbeat, or this node stops replicating to it.
//
// Callers use it to delay an error. Raft doubles its backoff after each error, up to 10 seconds, and never
// ends a backoff early. With the delay, Raft sees an outage of any length as one error, and resumes as soon
// as the follower is back.
func (t *Transport) awaitFollower(id raft.ServerID, target raft.ServerAddress, header raft.RPCHeader, term uint64) {
	heartbeat := &raft.AppendEntriesRequest{RPCHeader: header, Term: term}
	for {
		_, isWanted := t.replicatesTo(id, target, term)
		if !isWanted || t.appendEntries(id, target, heartbeat, new(raft.AppendEntriesResponse)) == nil || !wait.Sleep(t.ctx, t.heartbeatInterval()) {
			return
		}
	}
}

// appendEntries sends one request to a follower, and records the response in t.Followers.
func (t *Transport) appendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	sent := t.Followers.Tick()
	acked := t.Followers.lastStored(id, args.Term)
	if err := t.Transport.AppendEntries(id, t.Addresses.Current(id, target), args, resp); err != nil {
		return err
	}
	if err := checkSender(id, resp.RPCHeader); err != nil {
		return err
	}

	t.Followers.noteContact(id, resp.LastLog)
	if showsRollback(acked, args, resp) {
		// The follower seems to have lost entries that it acknowledged. Notify it and fail the request.
		// Otherwise Raft would resend the entries and hide the loss.
		return t.node.ReportRollback(raft.Server{ID: id, Address: target}, acked)
	}

	switch {
	case !resp.Success:
	case isHeartbeat(args):
		// Count only heartbeat responses toward confirming reads. A follower that is not allowed to confirm
		// reads rejects heartbeats, but it still accepts entries.
		t.Followers.NoteAck(id, sent, args.Term)
	default:
		t.Followers.noteStored(id, args.Term, lastPosition(args))
	}
	return nil
}

// InstallSnapshot sends a snapshot to a follower's current address. The response carries no node ID, so it
// might come from the wrong node. That is safe because snapshots contain only committed entries.
func (t *Transport) InstallSnapshot(
	id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	<-t.started
	if t.isPastTerm(args.Term) {
		*resp = raft.InstallSnapshotResponse{Term: t.raft.CurrentTerm()}
		return nil
	}

	args.Peers = SnapshotSum(args)
	done := t.Followers.sendSnapshot(id, args.LastLogIndex)
	err := t.Transport.InstallSnapshot(id, t.Addresses.Current(id, target), args, resp, data)
	done(err)

	if err == nil && resp.Success {
		t.Followers.noteStored(id, args.Term, disk.Position{Term: args.LastLogTerm, Index: args.LastLogIndex})
	}
	if err != nil {
		if file, ok := data.(io.Closer); ok {
			// Close the file now, because awaitFollower may block for a long time. An open file would keep
			// its disk space even after a newer snapshot has replaced it.
			file.Close()
		}
		if isDiskFullRejection(err) {
			t.awaitSpace(id, target, args.Term, args.Size)
		}
		t.awaitFollower(id, target, args.RPCHeader, args.Term)
	}
	return err
}

// AppendEntriesPipeline implements raft.Transport. The returned pipeline works around a deadlock in Raft; see
// the pipeline type.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	inner, err := t.Transport.AppendEntriesPipeline(id, t.Addresses.Current(id, target))
	if err != nil {
		return nil, err
	}
	p := newPipeline(inner, id, t)
	go t.sendCommits(p)
	return p, nil
}

// showsRollback reports whether a follower's response to r shows that it has lost an entry. The entry must
// have been acknowledged before r was sent.
func showsRollback(acked disk.Position, r *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) bool {
	if resp.Term > r.Term {
		return false // a later leader may have removed the entry
	}
	rejectsAcked := !resp.Success && r.PrevLogEntry > 0 && r.PrevLogEntry <= acked.Index
	return resp.LastLog < acked.Index || rejectsAcked
}

// lastPosition returns the last entry that a follower has once it has accepted r.
func lastPosition(r *raft.AppendEntriesRequest) disk.Position {
	if n := len(r.Entries); n > 0 {
		return disk.Position{Term: r.Entries[n-1].Term, Index: r.Entries[n-1].Index}
	}
	return disk.Position{Term: r.PrevLogTerm, Index: r.PrevLogEntry}
}

// replicatesTo looks up a member and reports whether this node still replicates to it. Replication ends when
// this node stops leading in the given term, or when the member's configured address changes.
func (t *Transport) replicatesTo(id raft.ServerID, addr raft.ServerAddress, term uint64) (raft.Server, bool) {
	m, ok := t.Member(id)
	return m, ok && m.Address == addr && t.LeadsIn(term)
}

// awaitSpace blocks until the follower has the given amount of free disk space, or this node stops
// replicating to it. Like awaitFollower, it delays an error so that Raft's backoff does not grow.
func (t *Transport) awaitSpace(id raft.ServerID, target raft.ServerAddress, term uint64, size int64) {
	for wait.Sleep(t.ctx, t.heartbeatInterval()) {
		m, ok := t.replicatesTo(id, target, term)
		if !ok {
			return
		}
		if available, err := t.node.FetchAvailableSpace(m); err != nil || available >= size {
			return
		}
	}
}

// heartbeatInterval returns how often Raft sends heartbeats.
func (t *Transport) heartbeatInterval() time.Duration { return t.conf.HeartbeatTimeout / 10 }

// firstNeeded returns the first log index that a leader must keep for followers that are catching up from a
// snapshot. If these entries were deleted, a slow follower could need one snapshot after another.
//
// It returns 0, meaning that no entries must be kept, if there is no such follower or the disk is more than
// half full.
func (t *Transport) firstNeeded() uint64 {
	if free, size, err := t.disk.Free(); t.raft.State() != raft.Leader || err != nil || free < size/2 {
		return 0
	}
	return t.Followers.firstNeededIndex(t.Members())
}
