package datacmd

import (
	"testing"
)

// A position counts tuples in their order, so it must not be used with another one.
func TestImport_HasAnotherIDForAnotherOrder(t *testing.T) {
	bans, grants := updateKind{typ: "doc", relation: "banned"}, updateKind{typ: "doc", relation: "viewer"}
	id := func(banStep uint32, banCount uint64) string {
		p := &plan{steps: map[updateKind]uint32{bans: banStep, grants: 2}, counts: map[updateKind]uint64{bans: banCount, grants: 5}}
		return withLayout("night", p.layout())
	}
	if id(2, 1) != "night" || id(0, 1) == "night" || id(0, 1) == id(0, 2) {
		t.Error(id(2, 1), id(0, 1), id(0, 2))
	}
}
