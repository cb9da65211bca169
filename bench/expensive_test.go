//go:build linux

package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// BenchmarkBesideExpensive measures cheap Checks alone and while 64 other callers ask an expensive
// question. It reports the ratio of the throughputs, which should be at least 0.4, and the ratio of
// the 99th percentiles, which should be at most 10. It also reports the cheap Checks' share of
// processor time, which is meaningful even on a busy machine.
//
// go test -run '^$' -bench BesideExpensive -benchtime 1x -cpu 2 ./bench
func BenchmarkBesideExpensive(b *testing.B) {
	const cheap, expensive, length, rounds = 8, 64, 2 * time.Second, 3
	p := population(b, 100_000, 1)
	conns := serve(b, p, -1, 2)
	kinds := expensiveQuestions(b, conns[1])
	load := Load{Conns: conns[:1], Op: Check, Callers: cheap, Duration: length, Questions: p.Questions(1, 0)}
	for _, kind := range kinds {
		b.Run(kind.name, func(b *testing.B) {
			var alone, beside []Result
			var aloneUsed, besideUsed []float64 // processor time per check, nanoseconds
			var answered atomic.Int64
			run := func(to *[]Result, used *[]float64) {
				before := rusageOf(syscall.RUSAGE_SELF)
				r, err := load.Run(b.Context())
				if err != nil {
					b.Fatal(err)
				}
				*to = append(*to, r)
				*used = append(*used, float64(rusageOf(syscall.RUSAGE_SELF)-before)/float64(r.Requests))
			}
			run(&alone, &aloneUsed) // warm-up
			alone, aloneUsed = nil, nil
			alternate(b, rounds, 2, func(i int) {
				if i == 0 {
					run(&alone, &aloneUsed)
					return
				}
				ctx, cancel := context.WithCancel(b.Context())
				var callers sync.WaitGroup
				for range expensive {
					callers.Go(func() {
						for ctx.Err() == nil {
							err := kind.ask(ctx)
							if code := status.Code(err); err != nil && code != codes.Canceled && code != codes.ResourceExhausted && code != codes.FailedPrecondition {
								b.Error(err)
								return
							}
							answered.Add(1)
						}
					})
				}
				// Discard one run, during which the expensive callers are still starting.
				run(new([]Result), new([]float64))
				run(&beside, &besideUsed)
				cancel()
				callers.Wait()
			})
			p99 := func(r Result) float64 { return float64(r.P99) }
			b.ReportMetric(medianRatio(each(beside, perSecond), each(alone, perSecond)), "throughput-ratio")
			b.ReportMetric(medianRatio(each(beside, p99), each(alone, p99)), "p99-ratio")
			b.ReportMetric(medianRatio(aloneUsed, besideUsed), "processor-share")
			b.ReportMetric(median(each(alone, perSecond)), "alone/s")
			b.ReportMetric(median(each(alone, p99)), "alone-p99-us")
			b.ReportMetric(float64(answered.Load())/float64(max(b.N, rounds)), "expensive")
			b.ReportMetric(0, "ns/op")
		})
	}
}

// discardAnswers is a codec that does not decode answers, so that the clients use less of the
// shared processors.
type discardAnswers struct{ encoding.CodecV2 }

func (discardAnswers) Unmarshal(mem.BufferSlice, any) error { return nil }

type expensiveQuestion struct {
	name string
	ask  func(ctx context.Context) error
}

// expensiveQuestions creates a tenant where each question takes about as long as the
// limits allow.
func expensiveQuestions(b *testing.B, conn *grpc.ClientConn) []expensiveQuestion {
	const tenant, folders, permissions = "expensive", 10_000, 50
	var schema, folder, doc, all strings.Builder
	for i := range permissions {
		fmt.Fprintf(&folder, "\trelation banned%d: user\n\tpermission view%d = viewer - banned%d\n", i, i, i)
		fmt.Fprintf(&doc, "\tpermission view%d = parent->view%d\n", i, i)
		fmt.Fprintf(&all, " + view%d", i)
	}
	fmt.Fprintf(&schema, `caveat loops(l list<int>, n int) { l.all(x, l.all(y, x + y < n)) }
definition user {}
definition folder {
	relation viewer: user
%s}
definition doc {
	relation parent: folder
	relation reader: user with loops
	relation guest: user
	relation near: doc
%s	permission view = reader +%s
	permission else = guest - near->view
}
`, folder.String(), doc.String(), strings.TrimPrefix(all.String(), " +"))
	must := func(err error) {
		if err != nil {
			b.Helper()
			b.Fatal(err)
		}
	}
	ctx := b.Context()
	_, err := pb.NewTenantServiceClient(conn).CreateTenant(ctx, &pb.CreateTenantRequest{Name: tenant})
	must(err)
	schemas := pb.NewSchemaServiceClient(conn)
	_, err = schemas.WriteSchema(ctx, &pb.WriteSchemaRequest{Tenant: tenant, Schema: schema.String()})
	must(err)
	object := func(typ, id string) *pb.Object { return &pb.Object{Type: typ, Id: id} }
	subject := func(typ, id string) *pb.Subject { return &pb.Subject{Type: typ, Id: id} }
	var updates []*pb.Update
	touch := func(t *pb.Tuple) {
		updates = append(updates, &pb.Update{Operation: pb.Update_OPERATION_TOUCH, Tuple: t})
	}
	for i := range folders {
		id := fmt.Sprint(i)
		touch(&pb.Tuple{Object: object("doc", "a"), Relation: "parent", Subject: subject("folder", id)})
		touch(&pb.Tuple{Object: object("folder", id), Relation: "viewer", Subject: subject("user", "ann")})
	}
	// The caveat forces a full walk. The faster search from the subject cannot give a conditional answer.
	touch(&pb.Tuple{Object: object("doc", "a"), Relation: "reader", Subject: subject("user", "eve"), Caveat: &pb.Caveat{Name: "loops", ContextJson: `{"n":1}`}})
	for i := range 100 {
		touch(&pb.Tuple{Object: object("doc", fmt.Sprint(i)), Relation: "reader", Subject: subject("user", "eve"),
			Caveat: &pb.Caveat{Name: "loops", ContextJson: fmt.Sprintf(`{"n":%d}`, 10+i)}})
		touch(&pb.Tuple{Object: object("doc", fmt.Sprint(i)), Relation: "guest", Subject: subject("user", "eve")})
		touch(&pb.Tuple{Object: object("doc", fmt.Sprint(i)), Relation: "near", Subject: subject("doc", "a")})
	}
	touch(&pb.Tuple{Object: object("folder", "other"), Relation: "viewer", Subject: subject("user", "eve")})
	for part := range slices.Chunk(updates, 1000) {
		_, err := pb.NewTupleServiceClient(conn).Write(ctx, &pb.WriteRequest{Tenant: tenant, Updates: part})
		must(err)
	}
	unread := grpc.ForceCodecV2(discardAnswers{encoding.GetCodecV2("proto")})
	client := pb.NewPermissionServiceClient(conn)
	check := &pb.CheckRequest{Tenant: tenant, Object: object("doc", "a"), Permission: "view", Subject: subject("user", "eve")}
	item := &pb.BatchCheckItem{Object: check.Object, Permission: check.Permission, Subject: check.Subject}
	numbers := `{"l":[1` + strings.Repeat(",1", 300) + `]}`
	narrower := strings.Replace(schema.String(), "relation viewer: user", "relation viewer: user:*", 1)
	for i := 0; schema.Len() < 500_000; i++ {
		fmt.Fprintf(&schema, "definition d%d {\n\trelation viewer: user\n\tpermission view = viewer\n}\n", i)
	}
	large := schema.String()
	return []expensiveQuestion{
		{"Check", func(ctx context.Context) error { _, err := client.Check(ctx, check, unread); return err }},
		{"Batch", func(ctx context.Context) error {
			_, err := client.BatchCheck(ctx, &pb.BatchCheckRequest{Tenant: tenant, Items: slices.Repeat([]*pb.BatchCheckItem{item}, 1000)}, unread)
			return err
		}},
		{"ListObjects", func(ctx context.Context) error {
			stream, err := client.ListObjects(ctx, &pb.ListObjectsRequest{Tenant: tenant, Type: "doc", Permission: "else", Subject: check.Subject}, unread)
			if err != nil {
				return err
			}
			for err == nil {
				_, err = stream.Recv()
			}
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}},
		{"Expand", func(ctx context.Context) error {
			_, err := client.Expand(ctx, &pb.ExpandRequest{Tenant: tenant, Object: check.Object, Permission: "view1", Depth: -1, MaxNodes: 100_000}, unread)
			return err
		}},
		{"Explain", func(ctx context.Context) error {
			_, err := client.Explain(ctx, &pb.ExplainRequest{Check: check}, unread)
			return err
		}},
		{"Caveat", func(ctx context.Context) error {
			_, err := client.Check(ctx, &pb.CheckRequest{Tenant: tenant, Object: object("doc", "1"), Permission: "reader", Subject: check.Subject, ContextJson: numbers})
			return err
		}},
		{"DiffSchema", func(ctx context.Context) error {
			_, err := schemas.DiffSchema(ctx, &pb.DiffSchemaRequest{Tenant: tenant, Schema: large}, unread)
			return err
		}},
		{"Impact", func(ctx context.Context) error {
			_, err := schemas.DiffSchema(ctx, &pb.DiffSchemaRequest{Tenant: tenant, Schema: narrower, Impact: true}, unread)
			return err
		}},
	}
}
