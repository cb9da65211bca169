//go:build linux

package histories

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	pemba "github.com/pemba-authz/pemba/client"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/replica"
)

// replicaStaleness is the staleness limit of the replicas. It is shorter than many faults, so the
// replicas often reach it.
const replicaStaleness = time.Second

// decisions maps the decisions of package client to their protobuf values.
var decisions = map[pemba.Decision]pb.Decision{
	pemba.Allowed:     pb.Decision_DECISION_ALLOWED,
	pemba.Denied:      pb.Decision_DECISION_DENIED,
	pemba.Conditional: pb.Decision_DECISION_CONDITIONAL,
}

// queryReplica opens an in-process replica, which initially connects to the given node. Until ctx ends, it
// sends random checks to the replica and occasionally writes to the cluster. A replica must be able to resume
// on any node, so downloading a second snapshot is a violation.
func (c *client) queryReplica(ctx context.Context, home *node) {
	var snapshots snapshotCount
	conn, err := c.connect(home, grpc.WithChainStreamInterceptor(snapshots.intercept))
	if err != nil {
		c.history.violation("replica: %v", err)
		return
	}
	defer conn.Close()

	config := replica.Config{MaxStaleness: replicaStaleness}
	// Every second replica holds only the data for one permission.
	if c.number%2 == 0 {
		config.Permissions = []string{"doc#view"}
	}
	r, err := replica.Open(ctx, conn, config)
	if err != nil {
		c.history.violation("replica: %v", err)
		return
	}
	defer r.Close()

	for c.think(ctx) {
		if c.rand.IntN(20) == 0 {
			// The next check may carry the token of this write.
			c.write(ctx, randomUpdates(c.rand)...)
		}
		c.checkOnReplica(ctx, r)
	}

	// A second snapshot is legitimate in two cases: the history retention is short, or a member was removed.
	// Removing a member makes all replicas reload.
	resumes := c.cluster.retention == 0 && !c.cluster.hasRemoved.Load()
	if s := r.Status(); s.Lost > 0 || (resumes && snapshots.extra.Load() > 0) {
		c.history.violation("replica from %s has received %d more snapshots: %+v", home.name(), snapshots.extra.Load(), s)
	}
}

// checkOnReplica sends one random check to r and records the result.
func (c *client) checkOnReplica(ctx context.Context, r *replica.Replica) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()

	l, t := c.randomLevel()
	if l == latest {
		l = anyLevel // a replica would forward the check to a node
	}
	a := &checkResult{level: l, tokenRev: t.rev, query: randomQuery(c.rand)}
	a.operation = operation{client: c.number, node: "a replica", call: c.history.now()}

	q := pemba.Check{Object: a.query.Object, Permission: a.query.Permission, Subject: a.query.Subjects[0]}
	switch l {
	case atLeast:
		q.Consistency = pemba.AtLeast(t.text)
	case exactly:
		q.Consistency = pemba.Exactly(t.text)
	}

	before := r.Status().Local
	result, err := r.Decide(ctx, q)
	a.ret = c.history.now()
	if err != nil {
		// Ignore the error. The clients that query the nodes directly detect unexpected errors.
		return
	}

	// The replica's staleness limit applies only if it served the check from its local data.
	if r.Status().Local > before {
		a.stale = replicaStaleness
	}
	a.decision = decisions[result.Decision]
	a.query.Now = result.DecisionTime.UnixNano()
	if rev, ok := c.noteToken(result.ConsistencyToken); ok {
		a.rev = rev
		c.history.addCheck(a)
	}
}

// snapshotCount counts the snapshots that a replica receives after its first complete snapshot.
type snapshotCount struct {
	complete bool // accessed only by the goroutine that reads the stream
	extra    atomic.Int64
}

// intercept is a gRPC stream interceptor that counts the snapshots on each stream.
func (c *snapshotCount) intercept(
	ctx context.Context, d *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	s, err := open(ctx, d, conn, method, opts...)
	return countedStream{s, c}, err
}

type countedStream struct {
	grpc.ClientStream
	count *snapshotCount
}

func (s countedStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if r, ok := m.(*internalpb.ReplicateResponse); ok && err == nil {
		if r.GetSnapshot().GetFirst() && s.count.complete {
			s.count.extra.Add(1)
		}
		s.count.complete = s.count.complete || r.GetConsistencyToken() != ""
	}
	return err
}
