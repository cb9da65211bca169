package client

import (
	"cmp"
	"context"
	"iter"
	"sync"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client/failover"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
)

const (
	// maxPingInterval is the maximum time between two pings.
	maxPingInterval = time.Second
	// replicateIdleTimeout is how long a replication stream waits for a message before it tries another
	// server. Servers send a message at least once per second.
	replicateIdleTimeout = 4 * time.Second
	// defaultMaxAge is the default of ReplicateRequest.MaxAge.
	defaultMaxAge = 10 * time.Second
	// pingsPerMaxAge is the minimum number of pings to send in each period of ReplicateRequest.MaxAge.
	pingsPerMaxAge = 4
)

// A ReplicateRequest selects the data that [Internal.Replicate] streams.
type ReplicateRequest struct {
	Tenant string

	// Permissions limits the stream to the tuples that these permissions depend on. Each has the
	// form TYPE#PERMISSION. If it is empty, the stream has all tuples.
	Permissions []string

	// Version is the version of pemba that will evaluate the data.
	Version string

	// MaxAge is the maximum staleness that the replica tolerates. Replicate pings the server at least four
	// times in this period to measure the staleness. The default is 10 seconds.
	MaxAge time.Duration

	// Interrupted, if set, is called with the cause whenever the stream breaks. Replicate then
	// resumes the stream if it can.
	Interrupted func(error)
}

// A ReplicateMessage holds a part of a snapshot, or changes that follow the snapshot.
type ReplicateMessage struct {
	// First is true if this message starts a new snapshot. All data received earlier is then invalid.
	First bool

	// Tuples is a tuple count. If First is set, it estimates the size of the snapshot. If Counted is set, it
	// is the exact count at the revision that Token identifies.
	Tuples  int64
	Counted bool

	// Snapshot holds the next bytes of the snapshot.
	Snapshot []byte

	// Revisions holds the next changes. After an interruption, a revision may arrive again.
	Revisions []ReplicatedRevision

	// Token, if set, is the consistency token up to which all data has been received.
	Token string

	// These three fields are set only in the response to a ping:
	//
	//   - PingSentAt is the local time at which the ping was sent.
	//   - Age is how stale the server's own data was. The replica now has every write committed before
	//     PingSentAt.Add(-Age).
	//   - Time is the server's clock, read after the ping was sent.
	PingSentAt time.Time
	Age        time.Duration
	Time       time.Time
	// Syncs lists the syncs that have a maximum age. It is set only in the response to a ping.
	Syncs []ReplicatedSync
}

// A ReplicatedSync describes the lag of a sync, which is a program that copies tuples from another database.
// Age is the lag, measured after the ping was sent. Once the lag exceeds MaxAge, the replica must reject
// queries that depend on the relations in Shapes.
type ReplicatedSync struct {
	Name        string
	Age, MaxAge time.Duration
	Shapes      []string
}

// A ReplicatedRevision holds the changes of one revision, encoded for pemba's store.
type ReplicatedRevision struct {
	Revision uint64
	Entry    []byte
}

// Replicate streams a snapshot of a tenant and then all changes to it. It resumes after failures, and ends
// with an *Error if it cannot.
//
// The data is in the internal format of pemba's store, which may change between versions. Package replica
// uses it to evaluate checks locally. Other programs should use [Client.Watch].
func (in Internal) Replicate(ctx context.Context, request ReplicateRequest) iter.Seq2[ReplicateMessage, error] {
	client := in.client
	return func(yield func(ReplicateMessage, error) bool) {
		start := &internalpb.ReplicateStart{Tenant: client.tenant(request.Tenant), Permissions: request.Permissions, Version: request.Version}
		// pings sends the pings for the current stream.
		var pings *pinger
		// entry collects a revision that is split over several messages.
		var entry []byte
		stream := &failover.Stream[internalpb.ReplicateResponse]{IdleTimeout: replicateIdleTimeout}
		if request.Interrupted != nil {
			stream.OnError = func(s *failover.Server, err error, _ bool) { request.Interrupted(errorOf(s.Addr, err)) }
		}

		stream.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[internalpb.ReplicateResponse], error) {
			opened, err := internalpb.NewReplicationServiceClient(conn).Replicate(ctx)
			if err != nil {
				return nil, err
			}

			entry = nil
			pings = &pinger{}
			// If Send fails, the next Recv returns the error.
			_ = opened.Send(&internalpb.ReplicateRequest{Start: start, Ping: pings.next()})
			go pings.send(ctx, opened, min(cmp.Or(request.MaxAge, defaultMaxAge)/pingsPerMaxAge, maxPingInterval))
			return replicationStream{opened}, nil
		}

		stream.Handle = func(m *internalpb.ReplicateResponse) error {
			part := ReplicateMessage{Token: m.GetConsistencyToken()}
			if s := m.GetSnapshot(); s != nil {
				part.First = s.GetFirst()
				part.Snapshot = s.GetData()
				if s.GetFirst() {
					part.Tuples = int64(s.GetTupleCount())
					// Until the new snapshot is complete, there is no token from which to resume.
					start.StartToken = ""
					start.ObjectTypes = s.GetObjectTypes()
				}
			}

			for _, r := range m.GetRevisions() {
				entry = append(entry, r.GetEntry()...)
				if r.GetComplete() {
					part.Revisions = append(part.Revisions, ReplicatedRevision{Revision: r.GetRevision(), Entry: entry})
					entry = nil
				}
			}

			if m.TupleCount != nil {
				part.Counted = true
				part.Tuples = int64(m.GetTupleCount())
			}
			if sentAt := pings.acknowledge(m.GetPing()); !sentAt.IsZero() {
				part.PingSentAt = sentAt
				part.Age = m.GetAge().AsDuration()
				part.Time = m.GetServerTime().AsTime()
				for _, s := range m.GetSyncs() {
					part.Syncs = append(part.Syncs, ReplicatedSync{Name: s.GetName(), Age: s.GetAge().AsDuration(), MaxAge: s.GetMaxAge().AsDuration(), Shapes: s.GetShapes()})
				}
			}

			if part.Token != "" {
				start.StartToken = part.Token
			}
			if !yield(part, nil) {
				return failover.ErrStop
			}
			return nil
		}

		if err := runStream(ctx, client, request.Tenant, stream, failover.Policy{Endless: true}); err != nil {
			yield(ReplicateMessage{}, err)
		}
	}
}

// errorDomain identifies error reasons that come from pemba, as opposed to a gateway.
const errorDomain = "pemba.v1"

// A replicationStream wraps a gRPC stream so that errors from proxies are retried. An error without a pemba
// reason, such as a 404 or a maintenance page, does not mean that the replicated data is invalid. The wrapper
// makes such errors temporary.
type replicationStream struct {
	grpc.ServerStreamingClient[internalpb.ReplicateResponse]
}

func (s replicationStream) Recv() (*internalpb.ReplicateResponse, error) {
	m, err := s.ServerStreamingClient.Recv()
	if err == nil {
		return m, nil
	}
	failure := failover.Status(err)
	if failure == nil || failover.IsTemporary(err) {
		return nil, err
	}
	for _, detail := range failure.Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok && info.GetDomain() == errorDomain {
			return nil, err
		}
	}
	return nil, status.Errorf(codes.Unavailable, "the response does not come from a pemba node (%v): %s", failure.Code(), failure.Message())
}

// ReadIndex returns a consistency token that covers all of the tenant's writes acknowledged before the call.
// A replica that has caught up to this token can serve reads at [Latest]. ReadIndex also returns the server's
// time.
//
// The key needs the same scopes as for Replicate.
func (in Internal) ReadIndex(ctx context.Context, tenant string) (token string, now time.Time, err error) {
	c := in.client
	request := &internalpb.ReadIndexRequest{Tenant: c.tenant(tenant)}
	reply, err := c.read(ctx, failover.Policy{}, internalpb.ReplicationService_ReadIndex_FullMethodName, request, &internalpb.ReadIndexResponse{})
	if err != nil {
		return "", now, err
	}
	index := reply.(*internalpb.ReadIndexResponse) // The reply has the type of the last argument.
	return index.GetConsistencyToken(), index.GetServerTime().AsTime(), nil
}

// A pinger sends the pings that measure a replica's staleness, with at most one outstanding.
//
// An ordinary message cannot prove that the data is fresh, because it may have waited in a buffer for
// arbitrarily long. The response to a ping proves that the data was current at some point after the ping was
// sent.
type pinger struct {
	// mu guards the fields below.
	mu sync.Mutex
	// number is the number of the last ping.
	number uint64
	// sent is when the last ping was sent. It is zero once that ping has been acknowledged.
	sent time.Time
}

// next returns the number for a new ping, or 0 if the last ping has not been acknowledged yet.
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

// acknowledge records the response to ping n and returns when the ping was sent. It returns the zero time if
// n is not the outstanding ping.
func (p *pinger) acknowledge(n uint64) (sent time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n == p.number {
		sent = p.sent
		p.sent = time.Time{}
	}
	return sent
}

// send sends pings until the stream's context ends.
func (p *pinger) send(ctx context.Context, stream grpc.BidiStreamingClient[internalpb.ReplicateRequest, internalpb.ReplicateResponse], interval time.Duration) {
	tick := time.NewTicker(max(interval, time.Millisecond))
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if n := p.next(); n != 0 && stream.Send(&internalpb.ReplicateRequest{Ping: n}) != nil {
			return
		}
	}
}
