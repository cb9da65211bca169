package client

import (
	"cmp"
	"context"
	"iter"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const (
	maxPingInterval = time.Second     // maximum time between two pings
	copyIdleTimeout = 4 * time.Second // maximum time between two messages; servers send one at least every second
)

// A ReplicateRequest says which data Replicate streams.
type ReplicateRequest struct {
	Tenant string

	// Permissions limits the stream to the tuples that these permissions depend on. Each has the
	// form TYPE#PERMISSION. If it is empty, the stream has all tuples.
	Permissions []string

	// Version is the version of pemba that will evaluate the data.
	Version string

	// MaxAge is the age that the replica may reach. Replicate measures the age at least four
	// times in this period. The default is 10 seconds.
	MaxAge time.Duration

	// Interrupted, if set, is called with the cause whenever the stream breaks. Replicate then
	// resumes the stream if it can.
	Interrupted func(error)
}

// A ReplicateMessage holds a part of a snapshot, or changes that follow the snapshot.
type ReplicateMessage struct {
	// First reports that a new snapshot begins. All data received earlier is then invalid.
	First bool

	// Tuples is an estimate of the tuples in the snapshot if First is set. If Counted is set, it
	// is the exact number of tuples at Token.
	Tuples  int64
	Counted bool

	// Snapshot holds the next bytes of the snapshot.
	Snapshot []byte

	// Revisions holds the next changes. After an interruption, a revision may arrive again.
	Revisions []ReplicatedRevision

	// Token, if set, is the consistency token up to which all data has been received.
	Token string

	// Asked is set if the message answers a ping, and is the time at which the ping was sent. The
	// replica now has everything that was committed before Asked minus Age. Time is a reading
	// of the server's clock, taken after Asked.
	Asked time.Time
	Age   time.Duration
	Time  time.Time
}

// A ReplicatedRevision holds the changes of one revision, encoded for pemba's store.
type ReplicatedRevision struct {
	Revision uint64
	Entry    []byte
}

// Replicate streams a snapshot of a tenant and then all changes to it. It resumes after
// failures, and ends with an *Error if it cannot.
//
// The data is in the format of pemba's store, which may change between versions. Package
// client/replica reads it to answer checks. Other programs should use Watch.
func (c *Client) Replicate(ctx context.Context, r ReplicateRequest) iter.Seq2[ReplicateMessage, error] {
	return func(yield func(ReplicateMessage, error) bool) {
		start := &pb.ReplicateStart{Tenant: c.tenant(r.Tenant), Permissions: r.Permissions, Version: r.Version}
		var asked *pinger // of the current stream
		var entry []byte  // of an incomplete revision
		f := &failover.Stream[pb.ReplicateResponse]{IdleTimeout: copyIdleTimeout}
		if r.Interrupted != nil {
			f.OnError = func(s *failover.Server, err error, _ bool) { r.Interrupted(errorOf(s.Addr, err)) }
		}
		f.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[pb.ReplicateResponse], error) {
			stream, err := pb.NewTupleServiceClient(conn).Replicate(ctx)
			if err != nil {
				return nil, err
			}
			entry, asked = nil, &pinger{}
			// An error of Send is io.EOF; the next Recv returns the reason.
			_ = stream.Send(&pb.ReplicateRequest{Start: start, Ping: asked.next()})
			go asked.send(ctx, stream, min(cmp.Or(r.MaxAge, 10*time.Second)/4, maxPingInterval))
			return stream, nil
		}
		f.Handle = func(m *pb.ReplicateResponse) error {
			part := ReplicateMessage{Token: m.GetToken()}
			if s := m.GetSnapshot(); s != nil {
				part.First, part.Snapshot = s.GetFirst(), s.GetData()
				if s.GetFirst() {
					part.Tuples, start.From, start.ObjectTypes = int64(s.GetTuples()), "", s.GetObjectTypes()
				}
			}
			for _, r := range m.GetRevisions() {
				if entry = append(entry, r.GetEntry()...); !r.GetIncomplete() {
					part.Revisions = append(part.Revisions, ReplicatedRevision{Revision: r.GetRevision(), Entry: entry})
					entry = nil
				}
			}
			if m.Tuples != nil {
				part.Counted, part.Tuples = true, int64(m.GetTuples())
			}
			if at := asked.answered(m.GetPing()); !at.IsZero() {
				part.Asked, part.Age, part.Time = at, m.GetAge().AsDuration(), m.GetTime().AsTime()
			}
			if part.Token != "" {
				start.From = part.Token
			}
			if !yield(part, nil) {
				return failover.ErrStop
			}
			return nil
		}
		if err := runStream(ctx, c, f, true); err != nil {
			yield(ReplicateMessage{}, err)
		}
	}
}

// pinger measures the age of a copy. Messages may have waited in buffers, so only the answer to
// a ping proves that the data was current after the ping was sent.
type pinger struct {
	mu     sync.Mutex
	number uint64    // guarded by mu; of the last ping
	sent   time.Time // guarded by mu; when it was sent, zero after its answer
}

// next returns the number of a new ping, 0 if the last one has no answer yet.
func (p *pinger) next() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.sent.IsZero() {
		return 0
	}
	p.number++
	p.sent = time.Now()
	return p.number
}

// answered returns when ping n was sent, zero if it is not the one that waits for an answer.
func (p *pinger) answered(n uint64) (sent time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n == p.number {
		sent, p.sent = p.sent, time.Time{}
	}
	return sent
}

// send sends pings until the stream's context ends.
func (p *pinger) send(ctx context.Context, stream grpc.BidiStreamingClient[pb.ReplicateRequest, pb.ReplicateResponse], pause time.Duration) {
	tick := time.NewTicker(max(pause, time.Millisecond))
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if n := p.next(); n != 0 && stream.Send(&pb.ReplicateRequest{Ping: n}) != nil {
			return
		}
	}
}
