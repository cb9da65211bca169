package goclient

import (
	"testing"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/api/iam"
	"github.com/pemba-authz/pemba/client/failover"
)

// Clients hedge and retry a method if its name says that it only reads.
func TestIsReadOnly_AgreesWithTheRulesOfTheIAM(t *testing.T) {
	for _, service := range iam.Own(iam.Config{}) {
		for name, rule := range service.Rules {
			want := rule.Kind == guard.KindCheck || rule.Kind == guard.KindRead
			if got := failover.IsReadOnly(name); got != want {
				t.Errorf("IsReadOnly(%q) = %t, want %t", name, got, want)
			}
		}
	}
}
