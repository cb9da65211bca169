package server

import (
	"context"
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/api/guard"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestHeap_AFullHeapEndsReaders(t *testing.T) {
	n := openConformance(t, func(c *guard.Config) { c.MaxStall = time.Hour })
	n.createTenant("bank")
	n.createTenant("shop")
	key := n.keys.of["admin"]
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
	n.expectService("a full heap")
}

func TestBackup_ACallerWritesOneAtATime(t *testing.T) {
	n := openConformance(t, func(c *guard.Config) { c.MaxStall = time.Hour })
	n.createTenant("shop")
	// Random IDs cannot be compressed, so the archive is larger than what gRPC queues.
	write := &pb.WriteRequest{Tenant: "shop"}
	for range 9000 {
		object := &pb.Object{Type: "doc", Id: rand.Text() + rand.Text() + rand.Text() + rand.Text()}
		viewer := &pb.Tuple{Object: object, Relation: "viewer", Subject: query.GetSubject()}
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
