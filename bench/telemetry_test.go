//go:build linux

package bench

import (
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/pemba-authz/pemba/internal/testing/testserver"
)

// BenchmarkTelemetry measures the cost of telemetry by comparing four single nodes, each with 64
// callers. Two have no metrics, and their difference shows the noise. The third has metrics that are
// read every second. The fourth also traces one request in a thousand, which is the default. Throughput
// and processor time per check are reported relative to the first. Compare only the medians of one run:
//
// go test -run '^$' -bench Telemetry ./bench (-benchtime 100x: 100 rounds, not 30)
func BenchmarkTelemetry(b *testing.B) {
	f, p := newFleet(b), population(b, 100_000, 1)
	spans := newSpanSink(b)
	trials := []*telemetryTrial{
		{name: "off", server: f.single(p, "off")},
		{name: "off-again", server: f.single(p, "off-again")},
		{name: "metrics", server: f.single(p, "metrics", "--admin-addr", readEvery(b, time.Second))},
		{name: "metrics-and-traces", server: f.single(p, "traces", "--admin-addr", readEvery(b, time.Second), "--otlp-endpoint", "http://"+spans.addr)},
	}
	for _, t := range trials {
		t.load = Load{Conns: []*grpc.ClientConn{t.server.dial(nil)}, Op: Check, Callers: 64, Duration: 300 * time.Millisecond, Questions: p.Questions(1, 0),
			Verify: 64}
		t.run(b) // warm-up
		t.results, t.used = nil, 0
	}
	const rounds = 30
	alternate(b, rounds, len(trials), func(i int) { trials[i].run(b) })
	for _, t := range trials {
		verifySampled(b, p, t.results)
	}
	b.ReportMetric(median(each(trials[0].results, perSecond)), "off/s")
	b.ReportMetric(perCheck(trials[0].used, trials[0].results), "off-cpu-us/check")
	for _, t := range trials[1:] {
		b.ReportMetric(medianRatio(each(t.results, perSecond), each(trials[0].results, perSecond)), t.name+"-ratio")
		b.ReportMetric(perCheck(t.used, t.results)/perCheck(trials[0].used, trials[0].results), t.name+"-cpu-ratio")
	}
	b.ReportMetric(0, "ns/op")
	if spans.bytes.Load() == 0 {
		b.Error("the collector got no traces")
	}
}

// telemetryTrial is a node with one telemetry configuration.
type telemetryTrial struct {
	name    string
	server  *process
	load    Load
	results []Result
	used    time.Duration // processor time in all rounds
}

func (t *telemetryTrial) run(b *testing.B) {
	b.Helper()
	before := t.server.processorTime()
	r, err := t.load.Run(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	t.used += t.server.processorTime() - before
	t.results = append(t.results, r)
}

// readEvery returns an address for a node's metrics and reads them at an interval.
func readEvery(b *testing.B, interval time.Duration) string {
	b.Helper()
	addr := freeAddr(b)
	go func() {
		tick := time.NewTicker(interval)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
			case <-b.Context().Done():
				return
			}
			if answer, err := http.Get("http://" + addr + "/metrics"); err == nil {
				_, _ = io.Copy(io.Discard, answer.Body)
				answer.Body.Close()
			}
		}
	}()
	return addr
}

// spanSink receives traces and counts their bytes.
type spanSink struct {
	addr  string
	bytes atomic.Int64
}

func newSpanSink(b *testing.B) *spanSink {
	b.Helper()
	listener := testserver.Listen(b)
	c := &spanSink{addr: listener.Addr().String()}
	// The types of OTLP are not needed: every message can be parsed as an empty one
	// with unknown fields, and an empty answer is valid.
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		var m emptypb.Empty
		if err := stream.RecvMsg(&m); err != nil {
			return fmt.Errorf("receive traces: %w", err)
		}
		c.bytes.Add(int64(len(m.ProtoReflect().GetUnknown())))
		return stream.SendMsg(&emptypb.Empty{})
	}))
	go func() { _ = server.Serve(listener) }()
	b.Cleanup(server.Stop)
	return c
}
