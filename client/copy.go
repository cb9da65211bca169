package client

import (
	"cmp"
	"context"
	"iter"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client/internal/bridge"
	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const (
	maxPingInterval = time.Second     // maximum time between two pings
	copyIdleTimeout = 4 * time.Second // maximum time between two messages; servers send one at least every second
)

// copyTenant streams a tenant's schema and tuples, and then all changes. Package client/replica
// answers checks from them; other programs should use Watch. Like Watch, it resumes after
// failures and ends with an *Error if it cannot.
func (c *Client) copyTenant(ctx context.Context, r bridge.CopyRequest) iter.Seq2[bridge.CopyPart, error] {
	return func(yield func(bridge.CopyPart, error) bool) {
		start := &pb.CopyStart{Tenant: c.tenant(r.Tenant), Permissions: r.Permissions, Version: r.Version}
		var asked *pinger // of the current stream
		var entry []byte  // of an incomplete revision
		f := &failover.Stream[pb.CopyResponse]{IdleTimeout: copyIdleTimeout}
		if r.Interrupted != nil {
			f.OnError = func(s *failover.Server, err error, _ bool) { r.Interrupted(errorOf(s.Addr, err)) }
		}
		f.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[pb.CopyResponse], error) {
			stream, err := pb.NewTupleServiceClient(conn).Copy(ctx)
			if err != nil {
				return nil, err
			}
			entry, asked = nil, &pinger{}
			// An error of Send is io.EOF; the next Recv returns the reason.
			_ = stream.Send(&pb.CopyRequest{Start: start, Ping: asked.next()})
			go asked.send(ctx, stream, min(cmp.Or(r.MaxAge, 10*time.Second)/4, maxPingInterval))
			return stream, nil
		}
		f.Handle = func(m *pb.CopyResponse) error {
			part := bridge.CopyPart{Token: m.GetToken()}
			if s := m.GetSnapshot(); s != nil {
				part.First, part.Snapshot = s.GetFirst(), s.GetData()
				if s.GetFirst() {
					part.Tuples, start.From, start.ObjectTypes = int64(s.GetTuples()), "", s.GetObjectTypes()
				}
			}
			for _, r := range m.GetRevisions() {
				if entry = append(entry, r.GetEntry()...); !r.GetIncomplete() {
					part.Revisions = append(part.Revisions, bridge.CopyRevision{Revision: r.GetRevision(), Entry: entry})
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
			yield(bridge.CopyPart{}, err)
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
func (p *pinger) send(ctx context.Context, stream grpc.BidiStreamingClient[pb.CopyRequest, pb.CopyResponse], pause time.Duration) {
	tick := time.NewTicker(max(pause, time.Millisecond))
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if n := p.next(); n != 0 && stream.Send(&pb.CopyRequest{Ping: n}) != nil {
			return
		}
	}
}
