package server

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

var question = &pembav1.CheckRequest{Object: &pembav1.Object{Type: "doc", Id: "a"}, Permission: "view", Subject: &pembav1.Subject{Type: "user", Id: "ann"}}

// checks returns the checks per second that several clients achieve with 64 requests in flight each.
func checks(b *testing.B, addr, key string) float64 {
	b.Helper()
	var clients []*flood
	for range 4 {
		c := newFlood(b, addr, key, pembav1.PermissionService_Check_FullMethodName, question, (*flood).send)
		c.send(16)
		clients = append(clients, c)
	}
	begun, answered := time.Now(), int64(0)
	<-time.After(200 * time.Millisecond)
	for _, c := range clients {
		answered += c.answered.Load()
	}
	took := time.Since(begun)
	for _, c := range clients {
		c.close()
	}
	return float64(answered) / took.Seconds()
}

// limitedServer serves three keys: "plain", "scoped" with every kind of restriction, and "greedy"
// with a limit of requests per second.
func limitedServer(b *testing.B, greedy int) (addr string, keys map[string]string) {
	b.Helper()
	keys = map[string]string{}
	var lines []string
	for name, restrictions := range map[string][]string{
		"plain": nil, "greedy": {"may=check", fmt.Sprint("rate=", greedy)},
		"scoped": {"may=check", "tenants=shop,default", "expires=2099-01-01", "rate=1000000000"},
	} {
		key, line, err := NewKey(name, restrictions...)
		if err != nil {
			b.Fatal(err)
		}
		keys[name], lines = key, append(lines, line)
	}
	s, err := Open(b.Context(), Config{DataDir: b.TempDir(), Log: discard, KeysFile: writeFile(b, lines...)})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { s.Close() })
	conn, err := grpc.NewClient(s.Addr(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	ctx := metadata.AppendToOutgoingContext(b.Context(), "authorization", "Bearer "+keys["plain"])
	if _, err := pembav1.NewSchemaServiceClient(conn).WriteSchema(ctx,
		&pembav1.WriteSchemaRequest{Schema: "definition user {}\ndefinition doc { relation view: user }"}); err != nil {
		b.Fatal(err)
	}
	return s.Addr(), keys
}

// compare runs two measurements in turn and reports the median of their ratios.
func compare(b *testing.B, one, other func() float64) {
	b.Helper()
	var ratios []float64
	for b.Loop() {
		a, c := one(), other()
		d, e := other(), one()
		ratios = append(ratios, (c+d)/(a+e))
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[len(ratios)/2], "ratio")
}

// BenchmarkLimits_Check measures the throughput of checks with a key that has scopes and limits,
// relative to the throughput with a plain key. Run it with -benchtime 20x.
func BenchmarkLimits_Check(b *testing.B) {
	addr, keys := limitedServer(b, 1)
	with := func(key string) func() float64 {
		return func() float64 { return checks(b, addr, keys[key]) }
	}
	with("plain")()
	compare(b, with("plain"), with("scoped"))
}

// BenchmarkLimits_GreedyCaller measures the throughput of other callers while one key sends ten times
// its limit, relative to their throughput while the key sends exactly its limit. The clients cost
// little, so the ratio shows the capacity that the server has left. A refused call costs about as
// much as a check, so a higher limit lowers the ratio. Two processors can answer about 50,000 calls
// per second. Run it with -benchtime 15x on an idle machine.
func BenchmarkLimits_GreedyCaller(b *testing.B) {
	for _, limit := range []int{200, 1000, 5000} {
		b.Run(fmt.Sprint("limit=", limit), func(b *testing.B) {
			addr, keys := limitedServer(b, limit)
			beside := func(perSecond int) func() float64 {
				return func() float64 {
					greedy := newFlood(b, addr, keys["greedy"], pembav1.PermissionService_Check_FullMethodName, question, func(*flood, int) {})
					defer greedy.close()
					tick, done := time.NewTicker(5*time.Millisecond), make(chan struct{})
					defer tick.Stop()
					defer close(done)
					begun, sent := time.Now(), 0
					go func() {
						for {
							select {
							case now := <-tick.C: // some are left out if the processors are busy
								due := int(now.Sub(begun).Seconds() * float64(perSecond))
								greedy.send(due - sent)
								sent = due
							case <-done:
								return
							}
						}
					}()
					return checks(b, addr, keys["plain"])
				}
			}
			beside(0)()
			compare(b, beside(limit), beside(10*limit))
		})
	}
}

// BenchmarkLimits_Watches is the time that a write and a check take together while one caller watches
// with many streams: each write wakes all of them.
func BenchmarkLimits_Watches(b *testing.B) {
	for _, watches := range []int{0, 1000, 3000} {
		b.Run(fmt.Sprint("watches=", watches), func(b *testing.B) {
			addr, keys := limitedServer(b, 1)
			for range watches / 1000 {
				f := newFlood(b, addr, keys["plain"], pembav1.TupleService_Watch_FullMethodName, &pembav1.WatchRequest{}, func(*flood, int) {})
				defer f.close()
				f.send(1000)
				for f.answered.Load() < 1000 {
					<-time.After(time.Millisecond)
				}
			}
			conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
			if err != nil {
				b.Fatal(err)
			}
			defer conn.Close()
			ctx := metadata.AppendToOutgoingContext(b.Context(), "authorization", "Bearer "+keys["plain"])
			written := &pembav1.Tuple{Object: &pembav1.Object{Type: "doc"}, Relation: "view", Subject: question.Subject}
			for n := 0; b.Loop(); n++ {
				written.Object.Id = fmt.Sprint(n)
				_, err := pembav1.NewTupleServiceClient(conn).Write(ctx,
					&pembav1.WriteRequest{Updates: []*pembav1.Update{{Operation: pembav1.Update_OPERATION_TOUCH, Tuple: written}}})
				if err == nil {
					_, err = pembav1.NewPermissionServiceClient(conn).Check(ctx, question)
				}
				if err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
