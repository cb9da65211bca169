package iam

import (
	"testing"

	"github.com/pemba-authz/pemba/test/allocations"
	"github.com/pemba-authz/pemba/test/harness"
)

// The hot path allocates only the name of the resource.
func TestAuthorize_AllocatesLittle(t *testing.T) {
	if harness.UnderRace {
		t.Skip("pools lose items")
	}
	w := newSampleOrg(t, false)
	vm := Resource{"compute.instance", "vm"}
	w.below(vm, w.folder)
	w.commit(false)
	r := AuthorizeRequest{Token: w.as(w.editor).Token, Permission: "compute.instances.start", Path: []Resource{vm, w.folder}}
	ctx := t.Context()
	if n := allocations.PerRun(200, 1, func() {
		if a, err := w.Authorize(ctx, &r); err != nil || !a.Allowed {
			t.Fatal(a, err)
		}
	}); n > 1 {
		t.Errorf("Authorize made %v allocations, want at most 1", n)
	}
}
