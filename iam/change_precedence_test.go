package iam

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/test/harness"
)

// unbindAgainst revokes the role "editor" from the subject who on the organization, and returns the number of
// attempts. To cause conflicts, it calls rival between each evaluation and its commit. The rival's context
// times out long before a precedence claim ends.
func (ti *testIAM) unbindAgainst(who Subject, rival func(ctx context.Context, attempt int)) (attempts int, err error) {
	_, err = ti.change(ti.t.Context(), ti.owner, "UpdateAccessBindings", "Update access bindings", func(c *change) error {
		b, err := c.beginBindings(ti.organization())
		if err != nil {
			return err
		}
		attempts++
		ctx, cancel := context.WithTimeout(ti.t.Context(), precedenceTime/8)
		defer cancel()
		rival(ctx, attempts)
		return b.update([]BindingDelta{{Remove: true, Binding: Binding{RoleID: "editor", Subject: who}}})
	})
	return attempts, err
}

func TestPrecedence_ARemovalWinsAgainstEndlessChanges(t *testing.T) {
	s := newTestIAM(t)
	member := s.newAccount("member", s.folder())
	asMember := s.as(member)
	// Every change that the owner makes requires the owner's own account to be unchanged.
	describeOwner := func(ctx context.Context, attempt int) (*Operation, error) {
		return s.UpdateAccount(ctx, asMember, AccountUpdate{ID: s.AccountID, About: About{Description: fmt.Sprint(attempt)}, Fields: []string{FieldDescription}})
	}
	s.give("editor", member, s.organization())
	s.done(describeOwner(t.Context(), 0))

	attempts, err := s.unbindAgainst(member, func(ctx context.Context, attempt int) {
		if attempt <= conflictsBeforeClaim {
			s.done(describeOwner(t.Context(), attempt))
			return
		}
		_, err := describeOwner(ctx, attempt)
		s.rejects(string(apierr.DeadlineExceeded), err)
	})
	if err != nil || attempts != conflictsBeforeClaim+1 {
		t.Fatalf("got the error %v after %d attempts, want success after %d", err, attempts, conflictsBeforeClaim+1)
	}

	claim := precedenceKey(accountKey(s.AccountID))
	for _, step := range []time.Duration{precedenceTime, -time.Hour} {
		c := s.systemChange(t.Context(), withExpired(s.now()))
		c.view.Time = s.clock.Load() + int64(step)
		if left := c.claimedFor(claim); left != 0 {
			t.Errorf("after a step of %v: the claim lasts for %v, want that it has ended", step, left)
		}
	}
	s.pass(3 * time.Hour)
	if _, isStored := s.now().Record(claim); isStored {
		t.Error("the claim is still stored after three hours")
	}
}

// Removals do not wait for a precedence claim. Otherwise members could use claims to delay their own removal.
func TestPrecedence_ARemovalOutlastsOtherRemovals(t *testing.T) {
	const rivals = maxAttempts + 2
	s := newTestIAM(t)
	member := s.newAccount("member", s.folder())
	s.give("editor", member, s.organization())
	tenants := make([]string, rivals+1)
	for i := range tenants {
		tenants[i] = fmt.Sprint("t", i)
	}
	harness.Must(s.SetAccountScopes(t.Context(), s.owner, s.AccountID, ScopeGrant{Names: []string{"check"}, Tenants: tenants}))
	attempts, err := s.unbindAgainst(member, func(_ context.Context, attempt int) {
		if attempt <= rivals {
			harness.Must(s.SetAccountScopes(t.Context(), s.owner, s.AccountID, ScopeGrant{Names: []string{"check"}, Tenants: tenants[attempt:]}))
		}
	})
	if err != nil || attempts != rivals+1 {
		t.Errorf("got the error %v after %d attempts, want success after %d", err, attempts, rivals+1)
	}
}
