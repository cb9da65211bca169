package server

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/testing/harness"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestHeap_AFullHeapEndsReadersAndRefusesLargeRequests(t *testing.T) {
	n := openConformance(t, func(c *guard.Config) { c.MaxStall = time.Hour })
	n.createTenant("bank")
	n.createTenant("shop")
	key := n.keys.of["admin"]
	writeSchema := func(lines int) error {
		request := &pb.WriteSchemaRequest{Tenant: "shop", Schema: "definition user {}\n" + strings.Repeat("// padding\n", lines)}
		_, err := pb.NewSchemaServiceClient(n.conn).WriteSchema(n.as(key), request)
		return err
	}
	if err := writeSchema(30_000); err != nil {
		t.Fatal(err)
	}
	watch, err := pb.NewTupleServiceClient(n.conn).Watch(n.as(key), &pb.WatchRequest{Tenant: "shop"})
	if err != nil {
		t.Fatal(err)
	}
	n.eventually("the watch is open", func() bool { return n.used(guard.LimitStreams) == 1 })

	n.heap.Store(n.config.MemoryLimit)
	for err == nil {
		_, err = watch.Recv()
	}
	if status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "out of memory") {
		t.Errorf("watch: got %v, want an end for lack of memory", err)
	}
	if err := writeSchema(30_001); status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "little free memory") {
		t.Errorf("large request: got %v, want a refusal for lack of memory", err)
	}
	if err := writeSchema(1000); err != nil {
		t.Errorf("ordinary request: got %v, want success", err)
	}
	n.expectService("a full heap")

	n.heap.Store(0)
	n.eventually("large requests are served again", func() bool { return writeSchema(30_002) == nil })
}

func TestHeap_CachesAndLimitsFollowTheRoom(t *testing.T) {
	const limit = 4 << 30
	var heap atomic.Int64
	s := open(t, Config{MemoryLimit: limit, liveHeap: heap.Load})
	conn := dial(t, s).conn
	// Answers that evaluate a caveat are cached.
	const schema = "caveat c(a int) { a > 0 }\ndefinition user {}\ndefinition doc { relation viewer: user with c }"
	if _, err := pb.NewSchemaServiceClient(conn).WriteSchema(t.Context(), &pb.WriteSchemaRequest{Schema: schema}); err != nil {
		t.Fatal(err)
	}
	viewer := &pb.Tuple{Object: question.GetObject(), Relation: "viewer", Subject: question.GetSubject(), Caveat: &pb.Caveat{Name: "c", ContextJson: `{"a":1}`}}
	write := &pb.WriteRequest{Updates: []*pb.Update{{Operation: pb.Update_OPERATION_TOUCH, Tuple: viewer}}}
	if _, err := pb.NewTupleServiceClient(conn).Write(t.Context(), write); err != nil {
		t.Fatal(err)
	}
	isCached := func() bool {
		const hits = `pemba_cache_lookups_total{result="hit"}`
		before := s.metrics(t)[hits]
		request := &pb.CheckRequest{Object: viewer.GetObject(), Permission: "viewer", Subject: viewer.GetSubject()}
		if got, err := pb.NewPermissionServiceClient(conn).Check(t.Context(), request); got.GetDecision() != pb.Decision_DECISION_ALLOWED {
			t.Fatalf("got %v and %v, want allowed", got, err)
		}
		return s.metrics(t)[hits] > before
	}
	await := func(live int64, isShrunk, streams float64) {
		t.Helper()
		heap.Store(live)
		harness.Eventually(t, fmt.Sprintf("a heap of %d bytes leaves %v streams", live, streams), func() bool {
			got := s.metrics(t)
			return got["pemba_heap_live_bytes"] == float64(live) && got["pemba_heap_caches_shrunk"] == isShrunk && got[`pemba_streams_limit{kind="lasting"}`] == streams
		})
	}
	harness.Eventually(t, "the answer is cached", isCached)
	// The room ends at 95 % of the limit. The caches have 320 MiB, and a stream needs 128 KiB.
	const top = limit / 100 * roomPercent
	await(top-256<<20, 1, 2048)
	if isCached() {
		t.Error("got a cached answer after the caches have shrunk, want none")
	}
	harness.Eventually(t, "the smaller cache works", isCached)
	// The caches would not fit into this room.
	await(top-384<<20, 1, 3072)
	await(0, 0, 4096)
}

func TestBackup_ACallerWritesOneAtATime(t *testing.T) {
	n := openConformance(t, func(c *guard.Config) { c.MaxStall = time.Hour })
	n.createTenant("shop")
	// Random IDs cannot be compressed, so the archive is larger than what gRPC queues.
	write := &pb.WriteRequest{Tenant: "shop"}
	for range 9000 {
		object := &pb.Object{Type: "doc", Id: rand.Text() + rand.Text() + rand.Text() + rand.Text()}
		viewer := &pb.Tuple{Object: object, Relation: "viewer", Subject: question.GetSubject()}
		write.Updates = append(write.Updates, &pb.Update{Operation: pb.Update_OPERATION_TOUCH, Tuple: viewer})
	}
	if _, err := n.send(n.keys.of["admin"], pb.TupleService_Write_FullMethodName, write); err != nil {
		t.Fatal(err)
	}
	const method = pb.ClusterService_Backup_FullMethodName
	a := n.newAttacker()
	a.flood(method[1:], n.keys.of["admin"], 1, completeAttack(t, &pb.BackupRequest{}, false))
	n.eventually("the first backup waits for its client", func() bool { return n.used("response_bytes") > 0 })
	ctx, cancel := context.WithTimeout(n.as(n.keys.of["admin"]), 100*time.Millisecond)
	defer cancel()
	if _, err := n.sendIn(ctx, method, &pb.BackupRequest{}); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("a second backup: got %v, want it to wait", err)
	}
	if _, err := n.send(n.keys.of["other"], method, &pb.BackupRequest{}); err != nil {
		t.Errorf("the backup of another caller: got %v, want success", err)
	}
	a.conn.Close()
	n.awaitIdle()
}
