package authz

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// A cutOffNode is a node that cannot reach its leader. Its ReadIndex fails when the context ends, or
// immediately if givesUp is set.
type cutOffNode struct {
	Node
	age       time.Duration
	hasLeader atomic.Bool
	givesUp   bool
	// waiting is called when a round begins.
	waiting func()
}

func (n *cutOffNode) LastContact() time.Duration { return n.age }
func (n *cutOffNode) HasLeader() bool            { return n.hasLeader.Load() }

func (n *cutOffNode) ReadIndex(ctx context.Context) (uint64, error) {
	if n.givesUp {
		return 0, commitlog.ErrNotLeader
	}
	n.waiting()
	<-ctx.Done()
	return 0, context.Cause(ctx)
}

// In this test, a request that waits for a leader is canceled, unless the leader is lost during that wait.
func TestDefaultMode_FallsBackOnlyWithoutALeader(t *testing.T) {
	w := newOpenFGAWorld(t)
	w.model(firstModel)
	w.put("doc:a#viewer@user:ann")
	const waits = string(apierr.Canceled)
	for name, c := range map[string]struct {
		isOff, hasLeader, losesLeader, givesUp, hasNoHeaders, isLatest bool
		age                                                            time.Duration
		store, model, want                                             string
	}{
		"no leader":               {age: 3 * time.Second, want: "ok [3s]"},
		"no leader for long":      {age: time.Minute, want: "ok [1m0s]"},
		"lost during the wait":    {age: 3 * time.Second, hasLeader: true, losesLeader: true, want: "ok [3s]"},
		"beyond the limit":        {age: 2 * time.Hour, want: "NODE_STALE []"},
		"the age cannot be told":  {age: 3 * time.Second, hasNoHeaders: true, want: "NO_LEADER [3s]"},
		"the setting is off":      {age: 3 * time.Second, isOff: true, want: waits + " []"},
		"latest":                  {age: 3 * time.Second, isLatest: true, want: waits + " []"},
		"a slow leader":           {age: 3 * time.Second, hasLeader: true, want: waits + " []"},
		"the search gives up":     {age: 6 * time.Second, hasLeader: true, givesUp: true, want: "NO_LEADER []"},
		"a transfer":              {age: fallBackAfter / 2, want: waits + " []"},
		"a store that may be new": {age: 3 * time.Second, store: DeriveOpenFGAStoreID("new"), want: waits + " [3s]"},
		"a model that may be new": {age: 3 * time.Second, model: DeriveOpenFGAStoreID("new"), want: waits + " [3s]"},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			node := &cutOffNode{Node: w.cluster, age: c.age, givesUp: c.givesUp, waiting: cancel}
			node.hasLeader.Store(c.hasLeader)
			if c.losesLeader {
				node.waiting = func() { node.hasLeader.Store(false) }
			}

			var told []time.Duration
			mode := DefaultLatestOrAny
			if c.isOff {
				mode = DefaultLatest
			}
			s := New(node, w.checker, Options{DefaultConsistency: mode, MaxStaleness: time.Hour, ReportAge: func(_ context.Context, age time.Duration) bool {
				told = append(told, age)
				return !c.hasNoHeaders
			}})

			r := newCheckRequest("doc:a", "view", "user:ann")
			r.Model, r.Consistency = ModelSelector{ID: c.model, RequireOpenFGAStore: true}, Consistency{Mode: s.DefaultMode()}
			if c.isLatest {
				r.Consistency.Mode = Latest
			}
			_, err := s.Check(ctx, cmp.Or(c.store, w.id), r)
			if got := fmt.Sprint(outcomeOf(t, err), " ", told); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}
