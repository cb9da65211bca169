package native

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const (
	benchCallers = 64
	benchDocs    = 5000
	benchUsers   = 2000
	benchGroups  = 200
)

// BenchmarkEchoUnary measures the cost of gRPC alone on this server. BenchmarkCheckUnary sends the same
// number of bytes from the same callers, but answers random checks over 20,000 tuples. Compare the two
// only within one run.
func BenchmarkEchoUnary(b *testing.B)  { benchmarkUnary(b, (*fixture).echo) }
func BenchmarkCheckUnary(b *testing.B) { benchmarkUnary(b, (*fixture).check) }

// BenchmarkCheckJSON compares the throughput of Check over JSON and over gRPC. The two take turns in
// short bursts, so that other load affects them equally.
func BenchmarkCheckJSON(b *testing.B) {
	const calls = 100 * benchCallers
	f := openWith(b)
	populate(b, f)
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: benchCallers}}
	defer client.CloseIdleConnections()
	asJSON := func(f *fixture, ctx context.Context, r *pembav1.CheckRequest, _ ...grpc.CallOption) (*pembav1.CheckResponse, error) {
		return checkJSON(ctx, client, "http://"+f.conn.Target()+pembav1.PermissionService_Check_FullMethodName, r)
	}
	burst := func(call unary) time.Duration {
		begin := time.Now()
		var all sync.WaitGroup
		for caller := range benchCallers {
			all.Go(func() {
				random := rand.New(rand.NewPCG(1, uint64(caller)))
				for range calls / benchCallers {
					if _, err := call(f, context.Background(), randomQuestion(random)); err != nil {
						b.Error(err)
						return
					}
				}
			})
		}
		all.Wait()
		return time.Since(begin)
	}
	var overGRPC, overHTTP time.Duration
	for b.Loop() {
		overGRPC += burst((*fixture).check)
		overHTTP += burst(asJSON)
	}
	b.ReportMetric(float64(calls*b.N)/overGRPC.Seconds(), "grpc/s")
	b.ReportMetric(float64(calls*b.N)/overHTTP.Seconds(), "json/s")
	b.ReportMetric(overGRPC.Seconds()/overHTTP.Seconds(), "json/grpc")
}

func checkJSON(ctx context.Context, client *http.Client, url string, r *pembav1.CheckRequest) (*pembav1.CheckResponse, error) {
	body := fmt.Sprintf(`{"object":{"type":"doc","id":%q},"permission":"view","subject":{"type":"user","id":%q}}`, r.GetObject().GetId(), r.GetSubject().GetId())
	request, err := http.NewRequestWithContext(ctx, "POST", url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	reply, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer reply.Body.Close()
	var answer struct{ Decision string }
	if err := json.NewDecoder(reply.Body).Decode(&answer); err != nil {
		return nil, err
	}
	if answer.Decision == "" {
		return nil, errors.New(reply.Status)
	}
	// Read the trailing newline, so that the connection can be reused.
	_, err = io.Copy(io.Discard, reply.Body)
	return nil, err
}

type unary func(f *fixture, ctx context.Context, r *pembav1.CheckRequest, o ...grpc.CallOption) (*pembav1.CheckResponse, error)

func (f *fixture) echo(ctx context.Context, r *pembav1.CheckRequest, o ...grpc.CallOption) (*pembav1.CheckResponse, error) {
	return f.bench.Echo(ctx, r, o...)
}

func (f *fixture) check(ctx context.Context, r *pembav1.CheckRequest, o ...grpc.CallOption) (*pembav1.CheckResponse, error) {
	return f.permissions.Check(ctx, r, o...)
}

func benchmarkUnary(b *testing.B, call unary) {
	f := openWith(b)
	populate(b, f)
	b.ReportAllocs()
	b.SetParallelism((benchCallers + runtime.GOMAXPROCS(0) - 1) / runtime.GOMAXPROCS(0))
	var seed atomic.Uint64
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		random := rand.New(rand.NewPCG(1, seed.Add(1)))
		for pb.Next() {
			if _, err := call(f, context.Background(), randomQuestion(random)); err != nil {
				b.Error(err)
				return
			}
		}
	})
}

func randomQuestion(random *rand.Rand) *pembav1.CheckRequest {
	return &pembav1.CheckRequest{
		Object:     &pembav1.Object{Type: "doc", Id: fmt.Sprint("d", random.IntN(benchDocs))},
		Permission: "view",
		Subject:    &pembav1.Subject{Type: "user", Id: fmt.Sprint("u", random.IntN(benchUsers))},
	}
}

// populate writes nested groups of users, and documents that the groups may view.
func populate(b testing.TB, f *fixture) {
	random := rand.New(rand.NewPCG(1, 2))
	var batch []string
	flush := func() {
		f.touch(b, batch...)
		batch = batch[:0]
	}
	add := func(format string, args ...any) {
		batch = append(batch, fmt.Sprintf(format, args...))
		if len(batch) == 1000 {
			flush()
		}
	}
	for u := range benchUsers {
		add("group:g%d#member@user:u%d", u%benchGroups, u)
	}
	for g := range benchGroups {
		add("group:top%d#member@group:g%d#member", g%20, g)
	}
	for d := range benchDocs {
		add("doc:d%d#owner@user:u%d", d, random.IntN(benchUsers))
		add("doc:d%d#viewer@group:g%d#member", d, random.IntN(benchGroups))
		add("doc:d%d#viewer@group:top%d#member", d, random.IntN(20))
	}
	flush()
}
