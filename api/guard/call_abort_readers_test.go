package guard

import (
	"testing"
	"time"

	"github.com/pemba-authz/pemba/authz"
)

func TestEndReadersOf_SparesStreamsThatCannotHoldTheTenants(t *testing.T) {
	for _, tc := range []struct {
		name       string
		kind       Kind
		privileges *authz.Privileges
		isSending  bool
		wantEnded  bool
	}{
		{name: "read of the tenant's key", kind: KindRead, privileges: &authz.Privileges{Tenants: []string{"shop-*"}}, wantEnded: true},
		{name: "read without a key", kind: KindRead, wantEnded: true},
		{name: "read of another tenant's key", kind: KindRead, privileges: &authz.Privileges{Tenants: []string{"bank"}}, isSending: true},
		{name: "stalled watch", kind: KindLongStream, isSending: true, wantEnded: true},
		{name: "idle watch", kind: KindLongStream},
	} {
		var s Server
		c := &call{method: &method{}, caller: authz.Caller{Privileges: tc.privileges}, protocol: protocolGRPC, hasEnded: true}
		c.method.Kind = tc.kind
		if tc.isSending {
			c.sends.Add(1)
		}
		s.addReader(c)
		s.EndReadersOf([]string{"shop-1"}, time.Now().Add(time.Second))
		if isEnded := c.aborted.Load() != nil; isEnded != tc.wantEnded {
			t.Errorf("%s: got ended = %v, want %v", tc.name, isEnded, tc.wantEnded)
		}
	}
}
