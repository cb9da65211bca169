package store

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/tuple"
)

// A history is one random log that has been applied to four stores and to the model.
type history struct {
	seed uint64
	r    *rand.Rand
	// stores has the keys "plain", "collecting", "copying" and "restored". See play.
	stores map[string]*Store
	// models holds the model of each tenant.
	models map[string]*model
	last   uint64
}

// play applies a random log to four stores: one that never compacts, one that
// compacts whenever it can, one that compacts in small steps, and one that is
// restored from a snapshot after random entries.
func play(t *testing.T, seed uint64, entries int) *history {
	t.Helper()
	src := &source{r: rand.New(rand.NewPCG(seed, 3)), now: int64(time.Hour)}
	h := &history{seed: seed, r: src.r, last: 1, models: map[string]*model{"default": newModel(), "other": newModel()}}
	h.stores = map[string]*Store{
		"plain":      New(Options{CollectMin: 1 << 30}),
		"collecting": New(Options{CollectMin: 1, CollectPercent: 1}),
		"copying":    New(Options{CollectMin: 1, CollectPercent: 1, copyStep: 2}),
		"restored":   New(Options{CollectMin: 1 << 30}),
	}
	h.apply(t, Command{Kind: KindInit, ClusterID: "c", ClusterSecret: secret, Tenant: "default"},
		Command{Kind: KindCreateTenant, Tenant: "other"})
	for range entries {
		h.last += 1 + uint64(src.r.IntN(2))
		cmds := entry(src, h.last)
		for i, out := range h.apply(t, cmds...) {
			if c := cmds[i]; c.Kind == KindWrite && out.Code == OK && !out.Replayed {
				h.models[c.Tenant].apply(h.last, c)
			}
		}
		for _, m := range h.models {
			m.at[h.last] = maps.Clone(m.now)
		}
		if src.r.IntN(15) == 0 {
			h.stores["restored"] = restored(t, h.stores["restored"])
		}
	}
	return h
}

func (h *history) apply(t *testing.T, cmds ...Command) (out []Outcome) {
	t.Helper()
	for _, s := range h.stores {
		out = apply(t, s, h.last, cmds...)
	}
	return out
}

// horizon returns the horizon, which is the same in all stores.
func (h *history) horizon() uint64 { return h.stores["plain"].Horizon() }

// eachSeed runs a test on several histories. Use -run .../seed=N to repeat one.
func eachSeed(t *testing.T, entries int, test func(t *testing.T, h *history)) {
	seeds := uint64(6)
	if testing.Short() {
		seeds = 1
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { test(t, play(t, seed, entries)) })
	}
}

// someFilters contains at least one filter for each kind of scan.
var someFilters = []tuple.Filter{
	{},
	{Type: "doc"},
	{Type: "folder", Relation: "viewer"},
	{Type: "doc", SubjectType: "user", SubjectRelation: tuple.NonUserset},
	{Type: "doc", SubjectType: "group", SubjectRelation: "member"},
	{Type: "doc", ID: "1"},
	{Type: "folder", ID: "2", Relation: "viewer"},
	{Type: "folder", ID: "2", SubjectType: "user", SubjectID: "3"},
	{Type: "doc", SubjectType: "user", SubjectID: "3"},
	{Type: "doc", SubjectType: "user", SubjectID: tuple.Wildcard},
	{Type: "nothing"},
}
