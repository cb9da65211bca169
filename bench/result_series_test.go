package bench

import (
	"context"
	"errors"
	"math"
	"testing"
	"time"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// freezing returns a server that answers in a millisecond, except that it freezes once, after the given delay.
func freezing(t *testing.T, after, length time.Duration) *faultyServer {
	start := time.Now()
	return &faultyServer{check: func(*pb.CheckRequest) (*pb.CheckResponse, error) {
		delay := time.Millisecond
		if now := time.Since(start); now >= after {
			delay = max(delay, after+length-now)
		}
		select {
		case <-time.After(delay):
		case <-t.Context().Done():
		}
		return &pb.CheckResponse{}, nil
	}}
}

// cancelAfter returns a context that is canceled after d, as if by a signal.
func cancelAfter(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(d, cancel)
	return ctx
}

func requireNear(t *testing.T, what string, got, want float64) {
	t.Helper()
	if !(math.Abs(got/want-1) <= 0.05) {
		t.Errorf("%s: got %.0f, want %.0f within 5 %%", what, got, want)
	}
}

func TestMeasure_PercentilesIncludeAStallInOneRound(t *testing.T) {
	// The warm-up and each round take a second. The second stall outlasts its round, so most of its requests
	// are never sent.
	for _, at := range []time.Duration{2100 * time.Millisecond, 2600 * time.Millisecond} {
		inVirtualTime(t, func(t *testing.T) {
			load := freezing(t, at, 800*time.Millisecond).load(t, Mixed, 0)
			load.Callers, load.Rate, load.Duration, load.Mix = 4, 300, time.Second, Mix{{Check, 1}, {Echo, 1}}
			s := harness.Must(Measure(t.Context(), load, []Op{Mixed}, 5))[0]
			// The slowest 1 % of five seconds of requests were due in the first 50 ms of the stall.
			requireNear(t, "p99", s.P99, 750_000)
			requireNear(t, "p99.9", s.P999, 795_000)
			for _, part := range s.Parts {
				if part.P99 < 500_000 {
					t.Errorf("got a p99 of %.0f µs for %s, want it to show the stall", part.P99, part.Op)
				}
			}
		})
	}
}

func TestMeasure_KeepsTheResultsOfAnInterruptedRun(t *testing.T) {
	for _, callers := range []int{1, 64} {
		inVirtualTime(t, func(t *testing.T) {
			// The server freezes in the second round, half a second before the interruption.
			load := freezing(t, 2200*time.Millisecond, time.Hour).load(t, Check, 0)
			load.Callers, load.Rate, load.Duration = callers, 100, time.Second
			series, err := Measure(cancelAfter(t, 2705*time.Millisecond), load, []Op{Check}, 5)
			if !errors.Is(err, context.Canceled) || len(series) != 1 || len(series[0].Rounds) != 2 {
				t.Fatalf("got %+v and the error %v, want two rounds and a cancellation", series, err)
			}
			s := series[0]
			if !s.Rounds[1].Partial || s.Unsent > 51 || s.Errors() > 0 {
				t.Errorf("got the last round %+v, want it partial, without errors or requests that were not due yet", s.Rounds[1])
			}
			requireNear(t, "throughput", s.PerSecond, 100)
			requireNear(t, "p99", s.P99, 490_000)
		})
	}
}

func TestFindCapacity_KeepsTheStepsOfAnInterruptedSearch(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		load := freezing(t, time.Hour, 0).load(t, Check, 0)
		load.Rate, load.Duration = 50, time.Second
		c, err := FindCapacity(cancelAfter(t, 3500*time.Millisecond), load, Bound{P99: time.Second})
		if !errors.Is(err, context.Canceled) || c == nil || len(c.Steps) != 3 || c.Rate != 100 {
			t.Errorf("got %+v and the error %v, want three steps, the rate 100 and a cancellation", c, err)
		}
	})
}

func TestLoad_ProgressShowsTheCurrentFigures(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		load := freezing(t, 1200*time.Millisecond, 500*time.Millisecond).load(t, Check, 0)
		load.Rate, load.Duration, load.ProgressInterval = 100, 3500*time.Millisecond, time.Second
		var got []Progress
		load.OnProgress = func(p Progress) { got = append(got, p) }
		harness.Must(load.Run(t.Context()))
		for i, p99 := range []float64{1000, 490_000, 1000} {
			requireNear(t, "throughput", got[i].PerSecond, 100)
			requireNear(t, "p99", float64(got[i].P99), p99)
		}
	})
}
