package authz

import (
	"fmt"
	"slices"
	"testing"
)

func TestRedemptionLimits_AreByNetworkAndProvider(t *testing.T) {
	var r RedemptionLimits
	for i := 0; r.Admit(fmt.Sprintf("2001:db8::%x", i), "a") == nil; i++ {
		if i == 10000 {
			t.Fatal("there is no limit")
		}
	}
	// Try several providers, because one of them may hash to the same rate limit by chance.
	if !slices.ContainsFunc([]string{"b", "c", "d"}, func(id string) bool { return r.Admit("2001:db8::1", id) == nil }) {
		t.Error("other providers are refused")
	}
}
