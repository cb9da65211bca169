package check

import "testing"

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
