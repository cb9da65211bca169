package bench

import (
	"math"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/virtualnet"
)

// inVirtualTime runs f under a fake clock, in which the load generator itself takes no time.
func inVirtualTime(t *testing.T, f func(*testing.T)) {
	defer func() { newSleep, usedCPU = preciseSleep, processCPU }()
	newSleep = func() func(time.Duration) { return func(d time.Duration) { <-time.After(d) } }
	usedCPU = func() time.Duration { return 0 }
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		// The schedule of a run that has stopped early exits only when its next request is due.
		defer func() { <-time.After(time.Second) }()
		f(t)
	})
}

// queue returns a server that handles one request at a time, at a rate of perSecond. Request number stallAt
// is delayed by stall.
func queue(perSecond, stallAt int, stall time.Duration) *faultyServer {
	var mu sync.Mutex
	var free time.Time
	return &faultyServer{check: func(*pb.CheckRequest) (*pb.CheckResponse, error) {
		mu.Lock()
		wait := max(time.Until(free), 0) + time.Second/time.Duration(perSecond)
		stallAt--
		if stallAt == 0 {
			wait += stall
		}
		free = time.Now().Add(wait)
		mu.Unlock()
		<-time.After(wait)
		return &pb.CheckResponse{}, nil
	}}
}

func search(t *testing.T, s *faultyServer, callers int, p99 time.Duration) *Capacity {
	t.Helper()
	load := s.load(t, Check, 0)
	load.Callers, load.Duration, load.Rate = callers, time.Second, 100
	c, err := FindCapacity(t.Context(), load, Bound{P99: p99, MaxErrors: 0.001})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestFindCapacity_FindsItDespiteAStallAndReportsTheStall(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		const capacity, stall = 550, 300 * time.Millisecond
		// Request 250, which stalls, falls into the run at 200 requests per second.
		c := search(t, queue(capacity, 250, stall), 8, 5*time.Millisecond)
		if math.Abs(c.Rate/capacity-1) > 0.15 || c.Limit != "" {
			t.Errorf("found %.0f/s, limit %q", c.Rate, c.Limit)
		}
		for i, step := range c.Steps {
			if (step.Stall != nil) != (i == 1) {
				t.Fatalf("run %d at %.0f/s: stall %+v", i, step.Offered, step.Stall)
			}
		}
		s := c.Steps[1]
		if s.Exceeded != "latency" || math.Abs(s.Stall.Seconds-stall.Seconds()) > 0.01 || math.Abs(s.Stall.At-0.245) > 0.01 {
			t.Errorf("exceeded %q, stall %+v", s.Exceeded, s.Stall)
		}
		if before, during := s.Timeline[10], s.Timeline[40]; before.PerSecond != 200 || before.P99 != before.Max || during.PerSecond != 0 {
			t.Errorf("the timeline has %+v before the stall and %+v during it", before, during)
		}
	})
}

func TestFindCapacity_SaysWhenTheGeneratorIsTheLimit(t *testing.T) {
	slow := &faultyServer{check: func(*pb.CheckRequest) (*pb.CheckResponse, error) {
		// The server handles any number of requests concurrently.
		<-time.After(10 * time.Millisecond)
		return &pb.CheckResponse{}, nil
	}}
	for want, prepare := range map[string]func(){
		"more callers": func() {},
		"late": func() {
			newSleep = func() func(time.Duration) { return func(d time.Duration) { <-time.After(d + 30*time.Millisecond) } }
		},
		"CPUs": func() {
			start := time.Now()
			usedCPU = func() time.Duration { return time.Since(start) }
		},
	} {
		inVirtualTime(t, func(t *testing.T) {
			prepare()
			if c := search(t, slow, 1, 20*time.Millisecond); !strings.Contains(c.Limit, want) {
				t.Errorf("%s: at %.0f/s the limit is %q", want, c.Rate, c.Limit)
			}
		})
	}
}

func TestFindCapacity_EndsAtErrors(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		// last needs no lock, because there is only one caller.
		var last time.Time
		c := search(t, &faultyServer{check: func(*pb.CheckRequest) (*pb.CheckResponse, error) {
			if time.Since(last) < time.Second/150 {
				return nil, status.Error(codes.ResourceExhausted, "overloaded")
			}
			last = time.Now()
			return &pb.CheckResponse{}, nil
		}}, 1, time.Second)
		if c.Steps[len(c.Steps)-1].Overloaded+c.Steps[1].Overloaded == 0 || c.Rate > 150 {
			t.Errorf("found %.0f/s", c.Rate)
		}
	})
}

func TestFindCapacity_IsNotMisledByABurst(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		// The server is a token bucket whose burst equals its rate, like the rate limit of a key.
		const capacity = 130
		tokens, last := float64(capacity), time.Now()
		// The bucket needs no lock, because there is only one caller.
		c := search(t, &faultyServer{check: func(*pb.CheckRequest) (*pb.CheckResponse, error) {
			tokens = min(tokens+capacity*time.Since(last).Seconds(), capacity)
			last = time.Now()
			if tokens < 1 {
				return nil, status.Error(codes.ResourceExhausted, "too many")
			}
			tokens--
			return &pb.CheckResponse{}, nil
		}}, 1, time.Second)
		if c.Steps[1].Offered != 200 || c.Steps[1].Exceeded != "" || math.Abs(c.Rate/capacity-1) > 0.15 {
			t.Errorf("found %.0f/s; the second run exceeded %q", c.Rate, c.Steps[1].Exceeded)
		}
	})
}

func TestLoad_RetriesOnTheNextNodeAndGivesUp(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		down := &faultyServer{check: func(*pb.CheckRequest) (*pb.CheckResponse, error) { return nil, status.Error(codes.Unavailable, "down") }}
		load := down.load(t, Check, 10)
		load.Retry, load.Duration, load.Timeout = true, time.Second, time.Second
		if _, err := load.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "no response") {
			t.Errorf("without a node: %v", err)
		}
		latest := &pb.Consistency{Mode: &pb.Consistency_Latest{Latest: &pb.Consistency_LatestMode{}}}
		up := &faultyServer{check: func(r *pb.CheckRequest) (*pb.CheckResponse, error) {
			if r.GetConsistency().GetLatest() == nil {
				t.Errorf("consistency %v", r.GetConsistency())
			}
			return &pb.CheckResponse{}, nil
		}}
		load.Conns, load.Consistency = append(load.Conns, up.load(t, Check, 0).Conns...), latest
		if r, err := load.Run(t.Context()); err != nil || r.Requests != 10 || r.Failed != 1 {
			t.Errorf("%d answered, %d failed, %v", r.Requests, r.Failed, err)
		}
	})
}
