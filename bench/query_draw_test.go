package bench

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/bench/workload"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// A meteredConn adds up the cost of the requests that pass through it, in checks.
type meteredConn struct {
	*grpc.ClientConn
	cost float64
}

func (c *meteredConn) Invoke(ctx context.Context, method string, request, reply any, options ...grpc.CallOption) error {
	if batch, ok := request.(*pb.BatchCheckRequest); ok {
		c.cost += float64(len(batch.GetItems()))
	}
	return c.ClientConn.Invoke(ctx, method, request, reply, options...)
}

func (c *meteredConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	if strings.HasSuffix(method, "ListSubjects") {
		c.cost++
	}
	stream, err := c.ClientConn.NewStream(ctx, desc, method, options...)
	return meteredStream{stream, c}, err
}

type meteredStream struct {
	grpc.ClientStream
	conn *meteredConn
}

func (s meteredStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	switch m := m.(type) {
	case *pb.ReadResponse:
		s.conn.cost += float64(len(m.GetTuples())) / resultsPerCheck
	case *pb.ListSubjectsResponse:
		s.conn.cost += float64(len(m.GetSubjects())) / resultsPerCheck
	}
	return err
}

func TestDraw_MeetsTheShareAndCostsNoMoreThanTheRun(t *testing.T) {
	// Some lists are complete and some are too long, so that their pairs need checks.
	for _, name := range []string{workload.Docs, workload.Social, workload.Nested} {
		p, err := NewPopulation(workload.Plan{Workload: name, Tuples: 10_000, Seed: 1})
		harness.NoError(t, err)
		conn := serve(t, p, 0, 1)[0]
		q := p.Queries(1, 0).Source().Next()
		for _, run := range []struct {
			checks  int
			time    time.Duration
			maxCost float64
		}{
			{checks: 400, time: time.Hour, maxCost: 400},
			// The time budget is used up immediately, so only the first read may exceed the minimum budget.
			{time: time.Nanosecond, maxCost: minDrawn + minSample + 200},
		} {
			t.Run(fmt.Sprint(name, run), func(t *testing.T) {
				metered := &meteredConn{ClientConn: conn}
				d := Draw{Conn: metered, Type: q.Object.Type, Permission: q.Permission, Allowed: 0.4, Seed: 1, Checks: run.checks, Time: run.time}
				lines, _, err := d.Lines(t.Context())
				harness.NoError(t, err)
				if metered.cost > run.maxCost+1 {
					t.Errorf("the draw cost %.0f checks, want at most %.0f", metered.cost, run.maxCost)
				}
				if run.checks == 0 {
					return
				}
				queries, err := NewTraffic(lines)
				harness.NoError(t, err)
				load := Load{Conns: []*grpc.ClientConn{conn}, Op: Check, Callers: 1, Requests: int64(len(lines)), Queries: queries}
				r, err := load.Run(t.Context())
				harness.NoError(t, err)
				if math.Abs(r.AllowedShare-0.4) > 0.08 || queries.traffic.distinct < 200 {
					t.Errorf("%.2f of %d distinct questions are allowed, want about 0.40 of at least 200", r.AllowedShare, queries.traffic.distinct)
				}
			})
		}
	}
}

func TestDraw_ReadsAllTuplesOrSaysHowMany(t *testing.T) {
	p := planned(t, workload.Plan{Workload: workload.Docs, Tuples: 5000})
	q := p.Queries(1, 0).Source().Next()
	all := map[string]bool{}
	for stored := range p.Tuples() {
		if stored.Object.Type == q.Object.Type {
			all[stored.Object.ID] = true
		}
	}
	conn := serve(t, p, 0, 1)[0]
	for readsAll, want := range map[bool]string{true: "", false: "the oldest 200 tuples with an object of type " + q.Object.Type} {
		var got string
		d := Draw{Conn: conn, Checks: 10, Time: time.Hour, ReadsAll: readsAll, OnTruncated: func(read string) { got = read }}
		w := drawing{Draw: d, start: time.Now()}
		ids := harness.Must(w.readIDs(t.Context(), &pb.TupleFilter{Type: q.Object.Type}, 1, func(t *pb.Tuple) string { return t.GetObject().GetId() }))
		if got != want || (len(ids) == len(all)) != readsAll {
			t.Errorf("ReadsAll %t: got %d of %d objects and the warning %q, want %q", readsAll, len(ids), len(all), got, want)
		}
	}
}

func TestIDSample_IsBoundedAndPrefersNoAge(t *testing.T) {
	s := idSample{ids: map[string]uint32{}}
	for _, age := range []string{"old", "new"} {
		for i := range 3 * maxDrawn / 2 {
			s.add(fmt.Sprint(age, i))
		}
	}
	counts := map[string]float64{}
	for id := range s.ids {
		counts[id[:3]]++
	}
	requireNear(t, "new IDs", counts["new"], counts["old"])
	if len(s.ids) > maxDrawn {
		t.Errorf("got %d IDs, want at most %d", len(s.ids), maxDrawn)
	}
}
