package client

import (
	"testing"
)

func TestEffective_NamesTheDefaultTenant(t *testing.T) {
	c := dial(t, Config{Addrs: []string{"127.0.0.1:1"}, Tenant: "shop", InOrder: true})
	// An empty result would mean "shop" in a later request.
	for named, want := range map[string]string{"": "shop", "default": "default", "other": "other"} {
		if got, _ := InternalOf(c).Effective(named, Any()); got != want {
			t.Errorf("Effective(%q) returned the tenant %q, want %q", named, got, want)
		}
	}
}
