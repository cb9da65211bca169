//go:build linux

package histories

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	pemba "github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/replica"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// replicaStaleness is the maximum age of answers from a replica. Many faults last longer.
const replicaStaleness = time.Second

// decisions translates those of package client.
var decisions = map[pemba.Decision]pb.Decision{
	pemba.Allowed: pb.Decision_DECISION_ALLOWED, pemba.Denied: pb.Decision_DECISION_DENIED, pemba.Conditional: pb.Decision_DECISION_CONDITIONAL,
}

// askReplica changes the world and asks a replica, whose copy starts on the node home. If the copy
// moves to other nodes, it must not need another snapshot.
func (c *client) askReplica(ctx context.Context, home *node) {
	var copies snapshotCount
	to, err := c.connect(home, grpc.WithChainStreamInterceptor(copies.intercept))
	if err != nil {
		c.history.violation("replica: %v", err)
		return
	}
	defer to.Close()
	config := replica.Config{MaxStaleness: replicaStaleness}
	if c.number%2 == 0 {
		config.Permissions = []string{"doc#view"}
	}
	r, err := replica.Open(ctx, to, config)
	if err != nil {
		c.history.violation("replica: %v", err)
		return
	}
	defer r.Close()
	for c.think(ctx) {
		if c.rand.IntN(20) == 0 {
			c.write(ctx, randomUpdates(c.rand)...) // the next question may have its token
		}
		c.askOneReplica(ctx, r)
	}
	resumes := c.cluster.horizon == 0
	if s := r.Status(); s.Lost > 0 || resumes && copies.repeated.Load() > 0 {
		c.history.violation("replica from %s has received %d more snapshots: %+v", home.name(), copies.repeated.Load(), s)
	}
}

func (c *client) askOneReplica(ctx context.Context, r *replica.Replica) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	l, t := c.randomLevel()
	if l == latest {
		l = anyLevel // only nodes answer at latest
	}
	a := &checkResult{level: l, at: t.rev, question: randomQuestion(c.rand)}
	a.client, a.node, a.call = c.number, "a replica", c.history.now()
	q := pemba.CheckRequest{Object: a.question.Object, Permission: a.question.Permission, Subject: a.question.Subjects[0]}
	switch l {
	case atLeast:
		q.Consistency = pemba.AtLeast(t.text)
	case exactly:
		q.Consistency = pemba.Exactly(t.text)
	}
	before := r.Status().Local
	answer, err := r.Check(ctx, q)
	a.ret = c.history.now()
	if err != nil {
		return // the clients of the nodes check the errors
	}
	if r.Status().Local > before {
		a.stale = replicaStaleness
	}
	a.decision, a.question.Now = decisions[answer.Decision], answer.Time.UnixNano()
	if rev, ok := c.noteToken(answer.Token); ok {
		a.rev = rev
		c.history.addCheck(a)
	}
}

// snapshotCount counts the snapshots that a replica receives although it has a complete one.
type snapshotCount struct {
	complete bool // only the goroutine that receives uses it
	repeated atomic.Int64
}

func (n *snapshotCount) intercept(ctx context.Context, d *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	s, err := open(ctx, d, conn, method, opts...)
	return countedStream{s, n}, err
}

type countedStream struct {
	grpc.ClientStream
	count *snapshotCount
}

func (s countedStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if r, ok := m.(*pb.ReplicateResponse); ok && err == nil {
		if r.GetSnapshot().GetFirst() && s.count.complete {
			s.count.repeated.Add(1)
		}
		s.count.complete = s.count.complete || r.GetToken() != ""
	}
	return err
}
