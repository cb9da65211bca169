package bulk

import (
	"testing"
)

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
