//go:build linux && external

package histories

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
	"github.com/pemba-authz/pemba/tuple"
)

// Eve's groups cancel each other out, so she gains access to the payroll if she leaves only the banned one.
const deletionSchema = `definition user {}
definition group { relation member: user }
definition doc {
	relation viewer: user | group#member
	relation banned: user | group#member
	permission view = viewer - banned
}`

// TestDatabase_InterruptedDeletion kills a node after the first write of a large deletion, and retries the
// deletion on another node. It does the same with the leader of a Raft cluster. The nodes are too small to hold
// a list of the tuples.
func TestDatabase_InterruptedDeletion(t *testing.T) {
	t.Parallel()
	s := setup{program: buildProgram(t, false), flags: []string{"--memory-limit", "256MiB"}}
	t.Run("database", func(t *testing.T) {
		s := s
		s.nodes = 2
		newDatabaseRoute(t, pgtest.Start(t), &s)
		site := newDatabaseSite(t, s)
		interruptDeletion(site, site.nodes[0])
	})
	t.Run("raft", func(t *testing.T) {
		s := s
		s.nodes = 3
		site := newDatabaseSite(t, s)
		var leader *node
		harness.NoError(t, retryUntil(harness.Within(t, nodeTimeout), func() error {
			if leader = site.leader(t.Context()); leader == nil {
				return errors.New("there is no leader")
			}
			return nil
		}))
		interruptDeletion(site, leader)
	})
}

func interruptDeletion(s *databaseSite, victim *node) {
	const tenant, writes, perWrite = "shop", 10, 5000
	t, survivor := s.t, (victim.index+1)%len(s.nodes)
	harness.NoError(t, s.createTenant(victim.index, tenant))
	s.retry(func(ctx context.Context) error {
		_, err := pb.NewSchemaServiceClient(s.conns[victim.index]).WriteSchema(ctx, &pb.WriteSchemaRequest{Tenant: tenant, Schema: deletionSchema})
		return err
	})

	write := func(texts ...string) string {
		request := newWrite(tenant)
		for _, text := range texts {
			request.Updates = append(request.Updates, touch(harness.Must(tuple.ParseTuple(text))))
		}
		return s.write(victim.index, request)
	}
	for w := range writes {
		texts := make([]string, perWrite)
		for i := range texts {
			texts[i] = fmt.Sprintf("doc:%d-%d#viewer@user:eve", w, i)
		}
		write(texts...)
	}
	start := write("doc:memo#banned@user:eve", "group:a#member@user:eve", "group:b#member@user:eve",
		"doc:payroll#viewer@group:b#member", "doc:payroll#banned@group:a#member")

	eve := &pb.DeleteObjectRequest{Tenant: tenant, Object: &pb.Object{Type: "user", Id: "eve"}}
	tuples := pb.NewTupleServiceClient(s.conns[victim.index])
	watch := harness.Must(tuples.Watch(harness.Within(t, nodeTimeout), &pb.WatchRequest{Tenant: tenant, StartToken: start}))
	harness.Must(tuples.DeleteObject(t.Context(), eve))
	for hasDeleted := false; !hasDeleted; {
		hasDeleted = len(harness.Must(watch.Recv()).GetChanges()) > 0
	}
	harness.NoError(t, victim.kill())

	s.retry(func(ctx context.Context) error {
		reply, err := pb.NewPermissionServiceClient(s.conns[survivor]).Check(ctx, &pb.CheckRequest{
			Tenant: tenant, Object: &pb.Object{Type: "doc", Id: "payroll"}, Permission: "view", Subject: &pb.Subject{Type: "user", Id: "eve"},
			Consistency: consistency(latest, ""),
		})
		if reply.GetDecision() == pb.Decision_DECISION_ALLOWED {
			t.Error("Eve has gained access through the interrupted deletion")
		}
		return err
	})

	// The first retry deletes the rest, so the second finds only the ban.
	for attempt := range 2 {
		var last *pb.DeleteObjectResponse
		listed := 0
		harness.NoError(t, retryUntil(harness.Within(t, nodeTimeout), func() error {
			stream, err := pb.NewTupleServiceClient(s.conns[survivor]).DeleteObject(t.Context(), eve)
			for listed = 0; err == nil; {
				var part *pb.DeleteObjectResponse
				if part, err = stream.Recv(); err == nil {
					last = part
					listed += len(part.GetDeletedTuples())
				}
			}
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}))

		t.Logf("retry %d has deleted %d tuples", attempt+1, listed)
		if uint64(listed) != last.GetDeletedCount() || listed >= writes*perWrite || (attempt == 1 && listed > 0) || last.GetKeptCount() != 1 {
			t.Errorf("retry %d: got %d tuples and %v, want all that remain, except the ban", attempt+1, listed, last)
		}
	}
}
