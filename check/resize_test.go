package check

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
)

func TestResize_DiscardsEntriesOnlyWhenItShrinks(t *testing.T) {
	c, err := New(Options{MaxCost: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.cache.Set(1, &entry{}, EntryCost)
	c.Wait()
	for _, step := range []struct {
		maxCost int64
		isKept  bool
	}{{2 << 20, true}, {1 << 20, false}} {
		c.Resize(step.maxCost)
		_, isKept := c.cache.Get(1)
		if isKept != step.isKept || c.cache.MaxCost() != step.maxCost {
			t.Errorf("got kept %v and a limit of %d, want %+v", isKept, c.cache.MaxCost(), step)
		}
	}
}

func TestResize_DuringQuestions(t *testing.T) {
	w := newWorld(t, Options{MaxCost: 1 << 20, Eager: true})
	w.change(store.OpTouch, "doc:a#viewer@user:ann")
	v := w.view(0)
	var isDone atomic.Bool
	var askers sync.WaitGroup
	for text, want := range map[string]graph.Decision{"doc:a#see@user:ann": graph.Allowed, "doc:a#see@user:bob": graph.Denied} {
		q := w.question(text)
		askers.Go(func() {
			for !isDone.Load() {
				if a, err := w.checker.Check(t.Context(), w.graph, v, q); err != nil || a.Decision != want {
					t.Errorf("%s: got %v and %v, want %v", text, a.Decision, err, want)
					return
				}
				runtime.Gosched()
			}
		})
	}
	for range 20 {
		w.checker.Resize(1 << 18)
		w.checker.Resize(1 << 20)
	}
	isDone.Store(true)
	askers.Wait()
}
