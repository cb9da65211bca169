package authz

import (
	"fmt"
	"sync"
	"testing"
)

func TestTenantLimit_CountsWritesInFlight(t *testing.T) {
	w := newWorld(t)
	const limit = 500 << 10
	w.setLimit(DefaultTenant, limit)
	var writers sync.WaitGroup
	for writer := range 32 {
		var texts []string
		for i := range 100 {
			texts = append(texts, fmt.Sprintf("doc:%01000d#viewer@user:ann", 100*writer+i))
		}
		r := WriteRequest{Updates: updates(t, Touch, texts...)}
		writers.Go(func() {
			if _, err := w.Write(t.Context(), ann, r); err != nil && !hasReason(err, "TENANT_FULL") {
				t.Error(err)
			}
		})
	}
	writers.Wait()
	if got := w.tenantSize(DefaultTenant); got > limit*11/10 || got < 100<<10 || len(w.growing.byTenant) != 0 {
		t.Errorf("got %d bytes, and %d tenants still counted, want one write or more, at most about %d bytes, and 0", got, len(w.growing.byTenant), limit)
	}
}
