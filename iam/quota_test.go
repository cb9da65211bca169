package iam

import (
	"errors"
	"fmt"
	"testing"

	"github.com/pemba-authz/pemba/proto/apierr"
)

// usage returns how much of a quota is in use.
func (ti *testIAM) usage(on Resource, id string) int64 {
	ti.t.Helper()
	q, err := ti.Quota(ti.t.Context(), ti.owner, on, id)
	if err != nil {
		ti.t.Fatal(err)
	}
	return q.Usage
}

// limit sets the limit of a quota to n.
func (ti *testIAM) limit(on Resource, id string, n int64) {
	ti.t.Helper()
	ti.done(ti.SetQuotaLimit(ti.t.Context(), ti.owner, on, id, &n))
}

// Each quota counts its resources, and its limit prevents the creation of one more.
func TestFacts_Quotas(t *testing.T) {
	s := newTestIAM(t)
	ctx := t.Context()
	robot := s.newAccount("robot", s.folder())

	names := 0
	name := func() About { names++; return About{Name: fmt.Sprint("n", names)} }
	federation := func() (*Operation, error) {
		return s.CreateWorkloadFederation(ctx, s.owner, WorkloadFederation{FolderID: s.FolderID, About: name(), Issuer: "https://example.com",
			KeySetURL: "https://example.com/keys", Audiences: []string{"a"}})
	}
	trust := s.done(federation()).Resource

	for _, row := range []struct {
		id     string
		on     Resource
		make   func() (*Operation, error)
		remove func(r Resource) (*Operation, error)
	}{
		{"iam.serviceAccounts.count", s.cloud(), func() (*Operation, error) {
			return s.CreateAccount(ctx, s.owner, s.FolderID, name(), 0)
		}, func(r Resource) (*Operation, error) { return s.DeleteAccount(ctx, s.owner, r.ID) }},
		{"iam.apiKeys.count", s.cloud(), func() (*Operation, error) {
			k, _, err := s.CreateAPIKey(ctx, s.owner, APIKey{AccountID: robot.ID})
			if err != nil {
				return nil, err
			}
			return &Operation{Resource: k.resource(), Done: true, Token: s.owner.Seen}, nil
		}, func(r Resource) (*Operation, error) { return s.DeleteAPIKey(ctx, s.owner, r.ID) }},
		{"iam.authorizedKeys.count", s.cloud(), func() (*Operation, error) {
			k, err := s.AddKey(ctx, s.owner, robot.ID, "", otherKeys().public)
			if err != nil {
				return nil, err
			}
			return &Operation{Resource: k.resource(), Done: true, Token: s.owner.Seen}, nil
		}, func(r Resource) (*Operation, error) { return s.DeleteKey(ctx, s.owner, r.ID) }},
		{"iam.accessKeys.count", s.cloud(), func() (*Operation, error) {
			k, _, err := s.CreateAccessKey(ctx, s.owner, robot.ID, "")
			if err != nil {
				return nil, err
			}
			return &Operation{Resource: k.resource(), Done: true, Token: s.owner.Seen}, nil
		}, func(r Resource) (*Operation, error) { return s.DeleteAccessKey(ctx, s.owner, r.ID) }},
		{"iam.oidcWLIFederations.count", s.cloud(), federation,
			func(r Resource) (*Operation, error) { return s.DeleteWorkloadFederation(ctx, s.owner, r.ID) }},
		{"iam.saFederatedCredentials.count", s.cloud(), func() (*Operation, error) {
			return s.CreateFederatedCredential(ctx, s.owner, robot.ID, trust.ID, name().Name)
		}, func(r Resource) (*Operation, error) { return s.DeleteFederatedCredential(ctx, s.owner, r.ID) }},
		{"resource-manager.folders.count", s.cloud(), func() (*Operation, error) {
			return s.CreateFolder(ctx, s.owner, s.CloudID, name())
		}, func(r Resource) (*Operation, error) { return s.DeleteFolder(ctx, s.owner, r.ID, 1) }},
		{"resource-manager.clouds.count", s.organization(), func() (*Operation, error) {
			return s.CreateCloud(ctx, s.owner, s.OrganizationID, name())
		}, func(r Resource) (*Operation, error) { return s.DeleteCloud(ctx, s.owner, r.ID, 1) }},
	} {
		t.Run(row.id, func(t *testing.T) {
			at := s.usage(row.on, row.id)
			s.limit(row.on, row.id, at+1)
			last := s.done(row.make()).Resource

			rejected := func(limit int64) {
				t.Helper()
				_, err := row.make()
				e := s.rejection("QUOTA_EXCEEDED", err)
				want := LimitError{row.id, limit, at + 1, at + 2}
				if got := (*LimitError)(nil); e.Code() != apierr.CodeResourceExhausted || !errors.As(e, &got) || *got != want {
					t.Errorf("%+v, cause %v, want %v", e, e.Err, want)
				}
			}
			rejected(at + 1)

			// A limit below the current usage deletes nothing.
			s.limit(row.on, row.id, 0)
			rejected(0)
			if got := s.usage(row.on, row.id); got != at+1 {
				t.Errorf("usage %d, want %d", got, at+1)
			}

			s.limit(row.on, row.id, at+1)
			s.done(row.remove(last))
			last = s.done(row.make()).Resource
			rejected(at + 1)

			s.done(s.SetQuotaLimit(ctx, s.owner, row.on, row.id, nil))
			s.done(row.remove(s.done(row.make()).Resource))
			s.done(row.remove(last))
			if got := s.usage(row.on, row.id); got != at {
				t.Errorf("usage %d after everything was deleted, want %d", got, at)
			}
		})
	}
}

func TestQuota_DeletingContentsFreesIt(t *testing.T) {
	defer func(n int) { cascadeRecords = n }(cascadeRecords)
	cascadeRecords = 7 // forces the deletion into several commands
	s := newTestIAM(t)
	ids := []string{"iam.serviceAccounts.count", "iam.apiKeys.count", "resource-manager.folders.count"}
	var before []int64
	for _, id := range ids {
		before = append(before, s.usage(s.cloud(), id))
	}
	f := s.newFolder("full")
	for i := range 5 {
		who := s.newAccount(fmt.Sprint("a", i), f)
		for range i {
			s.newAPIKey(who)
		}
	}
	for i, more := range []int64{5, 10, 1} {
		s.limit(s.cloud(), ids[i], before[i]+more)
	}
	_, err := s.CreateAccount(t.Context(), s.owner, s.FolderID, About{Name: "more"}, 0)
	s.rejects("QUOTA_EXCEEDED", err)
	s.done(s.DeleteFolder(t.Context(), s.owner, f.ID, 1))
	for i, id := range ids {
		if got := s.usage(s.cloud(), id); got != before[i] {
			t.Errorf("%s: usage %d after the deletion, want %d", id, got, before[i])
		}
	}
	s.newAccount("more", s.folder())
}

func TestSetQuotaLimit_Rejections(t *testing.T) {
	s := newTestIAM(t)
	ctx := t.Context()
	admin := s.newAccount("admin", s.folder())
	s.give(CloudOwner, admin, s.cloud())
	const accounts = "iam.serviceAccounts.count"
	n, negative := int64(5), int64(-1)
	for _, row := range []struct {
		by    *Call
		on    Resource
		id    string
		limit *int64
		want  string
	}{
		{s.as(admin), s.cloud(), accounts, &n, "PERMISSION_DENIED"}, // owning a cloud does not make the caller an operator
		{s.owner, s.cloud(), accounts, &negative, "INVALID_FIELD"},
		{s.owner, s.cloud(), "iam.users.count", &n, "INVALID_FIELD"},
		{s.owner, s.organization(), accounts, &n, "INVALID_FIELD"},
		{s.owner, Resource{CloudKind, "none"}, accounts, &n, "RESOURCE_NOT_FOUND"},
	} {
		_, err := s.SetQuotaLimit(ctx, row.by, row.on, row.id, row.limit)
		s.rejects(row.want, err)
	}
	stranger := s.newAccount("stranger", s.folder())
	_, err := s.Quota(ctx, s.as(stranger), s.cloud(), accounts)
	s.rejects("PERMISSION_DENIED", err)
	for _, role := range []string{"iam.auditor", "quota-manager.viewer"} {
		who := s.newAccount("who-"+role[:3], s.folder())
		s.give(role, who, s.cloud())
		if q, err := s.Quota(ctx, s.as(who), s.cloud(), accounts); err != nil || q.Limit != nil || q.Usage == 0 {
			t.Errorf("with the role %s: got %+v, %v; want a quota with usage and no limit", role, q, err)
		}
	}
	_, _, err = s.Quotas(ctx, s.owner, s.cloud(), "compute", Page{})
	s.rejects("INVALID_FIELD", err)
	_, _, err = s.Quotas(ctx, s.owner, s.folder(), "iam", Page{})
	s.rejects("INVALID_FIELD", err)
}

// The limits of a cloud are deleted with it. Otherwise their records would stay forever.
func TestQuota_LimitsEndWithTheirCloud(t *testing.T) {
	s := newTestIAM(t)
	c := s.done(s.CreateCloud(t.Context(), s.owner, s.OrganizationID, About{Name: "short"})).Resource
	s.limit(c, "resource-manager.folders.count", 3)
	s.done(s.DeleteCloud(t.Context(), s.owner, c.ID, 1))
	if _, left := s.now().Record("quota-limit/resource-manager.folders.count/" + c.ID); left {
		t.Error("the limit is still stored")
	}
}

// Two concurrent deletions of the same key decrement the usage only once.
func TestQuota_ConcurrentDeletionsCountOnce(t *testing.T) {
	s := newTestIAM(t)
	who := s.newAccount("robot", s.folder())
	k, _ := s.newAPIKey(who)
	c, err := s.begin(t.Context(), s.owner)
	if err != nil {
		t.Fatal(err)
	}
	newCascade(c).removeCredentials(Resource{ServiceAccountKind, who.ID})
	s.done(s.DeleteAPIKey(t.Context(), s.owner, k.ID))
	if _, err := s.tenant.Commit(t.Context(), c.auditCaller(), c.write); !isConflict(err) {
		t.Errorf("%v, want a conflict", err)
	}
}
