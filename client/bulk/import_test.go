package bulk

import (
	"errors"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

func TestImport_WritesBansFirst(t *testing.T) {
	c := openNode(t)
	from := checkpoint(t, c)
	p := newPlan(t, c, Config{BatchSize: 1}, "doc:a#viewer@user:eve", "doc:b#viewer@user:eve", "doc:a#banned@user:eve")
	result, err := p.Import(t.Context(), ImportConfig{})
	if err != nil || result.Written != 3 || result.Created != 3 || result.Token == "" {
		t.Fatalf("got %+v, %v; want 3 created tuples and a token", result, err)
	}
	wantHistory(t, c, from, "doc:a#banned@user:eve", "doc:a#viewer@user:eve", "doc:b#viewer@user:eve")
}

// importUntil imports the first n of the given tuples, and then fails because its source does.
func importUntil(t *testing.T, c *client.Client, n int, lines []string) {
	t.Helper()
	errBroken := errors.New("the source is broken")
	updates := parseUpdates(t, lines...)
	readings := 0
	source := func(yield func(Update, error) bool) {
		readings++
		// The first reading makes the plan, and the second one derives the ID.
		if readings <= 2 {
			Updates(updates...)(yield)
			return
		}
		Updates(updates[:n]...)(yield)
		yield(Update{}, errBroken)
	}
	p, err := NewPlan(t.Context(), c, source, Config{BatchSize: 1})
	if err != nil {
		t.Fatal(err)
	}
	if result, err := p.Import(t.Context(), ImportConfig{}); !errors.Is(err, errBroken) || int(result.Written) != n {
		t.Fatalf("got %+v, %v; want %d written tuples and the error of the source", result, err, n)
	}
}

func TestImport_ResumesOnlyWithTheSameTuples(t *testing.T) {
	lines := []string{"doc:a#viewer@user:ann", "doc:b#viewer@user:ann", "doc:c#viewer@user:ann"}
	reversed := slices.Clone(lines)
	slices.Reverse(reversed)
	for name, test := range map[string]struct {
		lines       []string
		resume      bool
		wantResumed uint64
	}{
		"the same tuples": {lines, true, 2},
		"another order":   {reversed, true, 0},
		"without Resume":  {lines, false, 0},
	} {
		t.Run(name, func(t *testing.T) {
			c := openNode(t)
			importUntil(t, c, 2, lines)
			result, err := newPlan(t, c, Config{BatchSize: 2}, test.lines...).Import(t.Context(), ImportConfig{Resume: test.resume})
			if err != nil || result.Resumed != test.wantResumed || result.Written != 3 {
				t.Errorf("got %+v, %v; want 3 written tuples, %d of them resumed", result, err, test.wantResumed)
			}
			wantStored(t, c, lines...)
		})
	}
}

func TestImport_NamesTheBatchThatWasRefused(t *testing.T) {
	c := openNode(t)
	source := Updates(parseUpdates(t, "doc:a#viewer@user:ann", "doc:a#owner@user:ann", "doc:b#viewer@user:ann")...)
	p, err := NewUnorderedPlan(c, source, Config{BatchSize: 1, AllowUnsafe: true})
	if err != nil {
		t.Fatal(err)
	}
	result, err := p.Import(t.Context(), ImportConfig{})
	var refused *BatchError
	if !errors.As(err, &refused) || refused.Batch[0].Origin != 1 || result.Written != 1 {
		t.Fatalf("got %+v, %#v; want one written tuple and an error about the second", result, err)
	}
}

func TestImport_RefusesWhatItWouldIgnore(t *testing.T) {
	c := openNode(t)
	conditional := Config{Preconditions: []client.Precondition{client.TuplesMatch(tuple.Filter{Type: "group"})}}
	unordered, err := NewUnorderedPlan(c, Updates(parseUpdates(t, "-doc:a#viewer@user:ann")...), Config{AllowUnsafe: true})
	if err != nil {
		t.Fatal(err)
	}
	for name, p := range map[string]*Plan{
		"a deletion":            newPlan(t, c, Config{}, "-doc:a#viewer@user:ann"),
		"an unordered deletion": unordered,
		"a precondition":        newPlan(t, c, conditional, "doc:a#viewer@user:ann"),
	} {
		if _, err := p.Import(t.Context(), ImportConfig{}); !errors.Is(err, errNotImportable) {
			t.Errorf("%s: got %v, want %v", name, err, errNotImportable)
		}
	}
	wantStored(t, c)
}

// The progress of an import counts tuples in their order, so it must not be used with another order.
func TestImport_HasAnotherIDForAnotherOrder(t *testing.T) {
	bans, grants := updateKind{objectType: "doc", relation: "banned"}, updateKind{objectType: "doc", relation: "viewer"}
	id := func(banStep int, banCount uint64) string {
		p := &Plan{steps: map[updateKind]int{bans: banStep, grants: 2}}
		p.counts = map[updateKind]uint64{bans: banCount, grants: 5}
		return withLayout("night", p.layout())
	}
	if got := id(2, 1); got != "night" {
		t.Errorf("in the order of the source, the ID is %q, want it unchanged", got)
	}
	if one, two := id(0, 1), id(0, 2); one == "night" || one == two {
		t.Errorf("with one and two bans first, the IDs are %q and %q, want two new ones", one, two)
	}
}
