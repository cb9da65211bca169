package main

import (
	"slices"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/chart"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestSnapshots_CountOnlyWithinTheRun(t *testing.T) {
	run := &bench.Result{Start: time.Unix(0, 0), Seconds: 600}
	sample := func(second int64, node string, last, snapshot uint64) statusSample {
		return statusSample{time.Unix(second, 0), &pb.GetStatusResponse{NodeId: node, LastLogIndex: last, SnapshotIndex: snapshot}}
	}
	got := snapshotsDuring(run, []statusSample{
		sample(-9, "n1", 10, 0),
		sample(-5, "n1", 90, 80),
		sample(1, "n1", 100, 80),
		sample(1, "n2", 100, 0),
		sample(2, "n2", 110, 95), // This snapshot began before the run.
		sample(300, "n1", 510, 500),
		sample(301, "n1", 520, 500),
		sample(301, "n2", 520, 490),
		sample(601, "n1", 990, 980),
	})
	if want := []chart.Tick{{At: 300, Text: "n1"}, {At: 301, Text: "n2"}}; !slices.Equal(got, want) {
		t.Errorf("got the snapshots %v, want %v", got, want)
	}
}
