package cluster

import (
	"context"
	"testing"
	"time"
)

// A retried proposal can put a marker into the log twice, and a retried request can announce it twice.
func TestHash_IsTakenAtTheFirstWriteOfItsMarker(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		n := l.running(l.leaderOf(t, l.startThree(t, nil)...))
		s, ctx := &Service{n}, t.Context()
		var first uint64
		for i := range 2 {
			if err := s.Mark(ctx, "marker"); err != nil {
				t.Fatal(err)
			}
			if err := n.verifier.writeSystemRecord(ctx, markKey, "marker"); err != nil {
				t.Fatal(err)
			}
			if i == 0 {
				first = n.store.Revision()
			}
		}
		r, err := s.Hash(ctx, "marker")
		if err != nil || r.Problem != "" || r.Hash.Revision > first {
			t.Errorf("got %+v and the error %v, want a hash at revision %d or before", r, err, first)
		}
		if got := n.verifier.hashRounds.waiting.Load(); got != 0 {
			t.Errorf("the node waits for %d markers, want 0", got)
		}
	})
}

func TestHash_WorksAtTheNextFeatureLevel(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		l.startThree(t, func(c *Config) { setVersion(c, newLevel) })
		n := l.nodes["n1"]
		eventually(t, "the new level", func() bool { return n.FeatureLevel() == newLevel })
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		nodes, err := n.HashNodes(ctx)
		if err != nil || len(nodes) != 3 {
			t.Fatalf("got %d nodes and the error %v, want 3 nodes", len(nodes), err)
		}
		for _, s := range nodes {
			if s.Hash == nil {
				t.Errorf("%s has the problem %q, want a hash", s.ID, s.Problem)
			}
		}
	})
}
