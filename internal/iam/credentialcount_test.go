package iam

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

// counts returns the counts of an event by credential and code.
func (s *testIAM) counts(event CredentialEvent) map[string]uint64 {
	out := map[string]uint64{}
	for _, c := range s.CredentialCounts() {
		if c.Event == event {
			out[fmt.Sprint(c.Credential, " ", c.Code, " ", c.AccountID, " ", c.KeyID)] += c.N
		}
	}
	return out
}

// The service provides the six credential counters that Yandex Cloud's monitoring has.
func TestFacts_CountersOfCredentials(t *testing.T) {
	s := newTestIAM(t)
	s.Service = s.open(Config{Master: s.config.Master, CountKeys: true})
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
			_, _, _, err := s.CreateToken(ctx, &Call{}, s.assertion(authorized.ID, robot.ID, rootKeys()))
			s.refuses("INVALID_ASSERTION", err)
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
			s.refuses("ACCOUNT_SUSPENDED", err)
		}},
	} {
		before := s.counts(row.event)
		row.do()
		after := s.counts(row.event)
		if after[row.want] != before[row.want]+1 {
			t.Errorf("%s: %q is %d, was %d; all: %v", row.name, row.want, after[row.want], before[row.want], slices.Sorted(maps.Keys(after)))
		}
	}
}

// A change that is retried counts as one authentication.
func TestCredentialCounts_EachCallOnce(t *testing.T) {
	s := newTestIAM(t)
	call := *s.owner
	before := s.counts(Authenticated)["authorized_key OK  "]
	for range 3 {
		if _, err := s.begin(t.Context(), &call); err != nil {
			t.Fatal(err)
		}
	}
	if got := s.counts(Authenticated)["authorized_key OK  "]; got != before+1 {
		t.Errorf("the authentication was counted %d times, want once", got-before)
	}
}

func TestCredentialCounts_ManyKeysCountAsOther(t *testing.T) {
	c := &credentialCounts{byKey: true, keys: map[string]*keyCounts{}}
	for i := range maxCountedKeys + 5 {
		c.count(Authenticated, apiKeyCredential, "account", fmt.Sprint("key", i), nil)
	}
	c.count(Authenticated, apiKeyCredential, "account", "key7", nil)
	if n := c.other.n[Authenticated][apiKeyCredential][0].Load(); n != 5 || len(c.keys) != maxCountedKeys {
		t.Errorf("got %d events of other keys and %d counted keys, want 5 and maxCountedKeys", n, len(c.keys))
	}
	if n := c.keys["key7"].n[Authenticated][apiKeyCredential][0].Load(); n != 2 {
		t.Errorf("key7 is counted %d times, want 2", n)
	}
}
