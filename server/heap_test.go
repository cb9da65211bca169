package server

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/internal/api/guard"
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
