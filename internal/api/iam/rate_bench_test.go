package iam

import (
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"

	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
)

// BenchmarkCreateAccount measures the throughput of writes over gRPC with 64 concurrent callers. To
// compare two versions of pemba, run it on each of them alternately.
func BenchmarkCreateAccount(b *testing.B) {
	const callers = 64
	a := newAsked(b)
	conn, err := grpc.NewClient(serveAdmin(b, a.engine, Vendor(Config{Service: a.iam, Log: discard})), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	accounts, folder := iamv1.NewServiceAccountServiceClient(conn), a.message.GetResourcePath()[1].GetId()
	ctx := metadata.AppendToOutgoingContext(b.Context(), "authorization", "Bearer "+a.message.GetIamToken())
	var names atomic.Int64
	b.SetParallelism((callers + runtime.GOMAXPROCS(0) - 1) / runtime.GOMAXPROCS(0))
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if _, err := accounts.Create(ctx, &iamv1.CreateServiceAccountRequest{FolderId: folder, Name: fmt.Sprint("a", names.Add(1))}); err != nil {
				b.Error(err)
				return
			}
		}
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "changes/s")
}
