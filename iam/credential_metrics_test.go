package iam

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// countUses reopens the service. The function that it returns counts the uses of credentials since then,
// by credential, code, account and key.
func (ti *testIAM) countUses() (counts func(CredentialEvent) map[string]int) {
	var mu sync.Mutex
	all := map[CredentialEvent]map[string]int{Authenticated: {}, TokenCreated: {}}
	ti.Service = ti.open(Config{Master: ti.config.Master, OnCredentialUse: func(u CredentialUse) {
		mu.Lock()
		defer mu.Unlock()
		all[u.Event][fmt.Sprint(u.Credential, " ", u.Code, " ", u.AccountID, " ", u.KeyID)]++
	}})
	return func(event CredentialEvent) map[string]int {
		mu.Lock()
		defer mu.Unlock()
		return maps.Clone(all[event])
	}
}

// The service provides the six credential counters that Yandex Cloud's monitoring has.
func TestFacts_CountersOfCredentials(t *testing.T) {
	s := newTestIAM(t)
	counts := s.countUses()
	ctx := t.Context()

	robot := s.newAccount("robot", s.folder())
	authorized, err := s.AddKey(ctx, s.owner, robot.ID, "", otherKeys().public)
	if err != nil {
		t.Fatal(err)
	}
	apiKey, apiSecret := s.newAPIKey(robot)
	accessKey, accessSecret := s.newAccessKey(robot)
	if err := s.maintain(ctx); err != nil {
		t.Fatal(err)
	}

	for _, row := range []struct {
		name  string // the metric's name without the prefix "service_account."
		event CredentialEvent
		want  string
		do    func()
	}{
		{"authorized_key.create_token_events_count", TokenCreated, fmt.Sprint("authorized_key OK ", robot.ID, " ", authorized.ID), func() {
			s.withKey(authorized.ID, robot.ID, otherKeys())
		}},
		{"authorized_key.create_token_failed_events_count", TokenCreated, fmt.Sprint("authorized_key ", apierr.CodeUnauthenticated, "  "), func() {
			_, _, err := s.CreateToken(ctx, &Call{}, s.assertion(authorized.ID, robot.ID, rootKeys()))
			s.rejects("INVALID_CREDENTIALS/invalid_assertion", err)
		}},
		{"authorized_key.authentication_events_count", Authenticated, fmt.Sprint("authorized_key OK ", robot.ID, " ", authorized.ID), func() {
			if _, err := s.Authenticate(ctx, s.withKey(authorized.ID, robot.ID, otherKeys()).Token, authz.Consistency{}); err != nil {
				t.Fatal(err)
			}
		}},
		{"api_key.authentication_events_count", Authenticated, fmt.Sprint("api_key OK ", robot.ID, " ", apiKey.ID), func() {
			if _, err := s.AuthenticateAPIKey(ctx, apiSecret, authz.Consistency{}); err != nil {
				t.Fatal(err)
			}
		}},
		{"access_key.authentication_events_count", Authenticated, fmt.Sprint("access_key OK ", robot.ID, " ", accessKey.ID), func() {
			if _, err := s.signer(s.sign(accessKey.KeyID(), accessSecret, "")); err != nil {
				t.Fatal(err)
			}
		}},
		{"api_key.authentication_failed_events_count", Authenticated, fmt.Sprint("api_key ", apierr.CodeUnauthenticated, " ", robot.ID, " ", apiKey.ID), func() {
			s.done(s.SuspendAccount(ctx, s.owner, robot.ID))
			_, err := s.AuthenticateAPIKey(ctx, apiSecret, authz.Consistency{Mode: authz.Latest})
			s.rejects("ACCOUNT_NOT_ACTIVE/account_suspended", err)
		}},
	} {
		before := counts(row.event)
		row.do()
		after := counts(row.event)
		if after[row.want] != before[row.want]+1 {
			t.Errorf("%s: %q is %d, was %d; all: %v", row.name, row.want, after[row.want], before[row.want], slices.Sorted(maps.Keys(after)))
		}
	}
}

// A change that is retried counts as one authentication.
func TestCredentialUse_IsReportedOnceForEachCall(t *testing.T) {
	s := newTestIAM(t)
	call := *s.owner
	counts := s.countUses()
	for range 3 {
		if _, err := s.begin(t.Context(), &call); err != nil {
			t.Fatal(err)
		}
	}
	if got := counts(Authenticated)[fmt.Sprint("authorized_key OK ", s.AccountID, " ", s.KeyID)]; got != 1 {
		t.Errorf("the authentication was counted %d times, want once", got)
	}
}
