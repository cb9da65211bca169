package iam

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/access"
	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	orgv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"
	resv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// A cloud and an organization must always keep an owner. The test tries every way of removing an
// owner. Each must succeed while another owner remains, and fail for the last owner.
func TestEscalation_LeavesAnOwner(t *testing.T) {
	w := openStage(t, false)
	folder := response[*resv1.Folder](t, harness.Must(w.folders.Create(w.ctx, &resv1.CreateFolderRequest{CloudId: w.CloudID, Name: "second"}))).GetId()
	inSecond := func(name string) string {
		op := harness.Must(w.accounts.Create(w.ctx, &iamv1.CreateServiceAccountRequest{FolderId: folder, Name: name}))
		return response[*iamv1.ServiceAccount](t, op).GetId()
	}

	last := inSecond("last")
	harness.Must(w.bind(w.ctx, w.cloud(), plusBinding(core.CloudOwner, "serviceAccount", last)))
	lord := w.as(t, w.token(t, w.newKey(t, last)))
	group := w.group(t, "owners")
	if err := w.join(w.ctx, group, w.robot); err != nil {
		t.Fatal(err)
	}
	harness.Must(w.bind(lord, w.cloud(), plusBinding(core.CloudOwner, "group", group)))
	// After this, the cloud is owned only by one account and by a group.
	harness.Must(w.bind(lord, w.cloud(), minusBinding(core.CloudOwner, "serviceAccount", w.AccountID)))

	expiring := func() error {
		return errorOf(w.accounts.Update(lord, &iamv1.UpdateServiceAccountRequest{
			ServiceAccountId: last, ExpiresAt: timestamppb.New(time.Now().Add(time.Hour)), UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"expires_at"}},
		}))
	}
	harness.Must(w.bind(w.ctx, w.cloud(), plusBinding("admin", "serviceAccount", last)))
	ways := map[string]func() error{
		"revoke": func() error {
			return errorOf(w.bind(lord, w.cloud(), minusBinding(core.CloudOwner, "serviceAccount", last)))
		},
		"set": func() error {
			return errorOf(w.clouds.SetAccessBindings(lord,
				&access.SetAccessBindingsRequest{ResourceId: w.CloudID, AccessBindings: []*access.AccessBinding{binding(core.CloudOwner, "group", group)}}))
		},
		"set nothing": func() error {
			return errorOf(w.clouds.SetAccessBindings(lord, &access.SetAccessBindingsRequest{ResourceId: w.CloudID}))
		},
		"suspend": func() error {
			return errorOf(w.accounts.Suspend(lord, &iamv1.SuspendServiceAccountRequest{ServiceAccountId: last}))
		},
		"let it expire": expiring,
		"delete the account": func() error {
			return errorOf(w.accounts.Delete(lord, &iamv1.DeleteServiceAccountRequest{ServiceAccountId: last}))
		},
		"delete its folder": func() error {
			return errorOf(w.folders.Delete(lord, &resv1.DeleteFolderRequest{FolderId: folder, DeleteAfter: timestamppb.New(time.Unix(1, 0))}))
		},
		"delete its folder later": func() error { return errorOf(w.folders.Delete(lord, &resv1.DeleteFolderRequest{FolderId: folder})) },
	}

	for name, way := range ways {
		if err := way(); codeOf(err) != "FailedPrecondition" {
			t.Errorf("%s: got %v, want FailedPrecondition", name, err)
		}
	}

	rival, _ := w.accountWith(t, "rival")
	harness.Must(w.bind(lord, w.cloud(), plusBinding(core.CloudOwner, "serviceAccount", rival)))
	if err := expiring(); err != nil {
		t.Errorf("with another owner: %v", err)
	}
	harness.Must(w.bind(lord, w.cloud(), minusBinding(core.CloudOwner, "serviceAccount", last)))

	// The organization must keep its last owner too.
	_, err := w.accounts.Delete(w.ctx, &iamv1.DeleteServiceAccountRequest{ServiceAccountId: w.AccountID})
	rejected(t, err, "FailedPrecondition LAST_OWNER")
	_, err = w.orgs.SetAccessBindings(w.ctx, &access.SetAccessBindingsRequest{ResourceId: w.OrganizationID})
	rejected(t, err, "FailedPrecondition LAST_OWNER")
	_, err = w.clouds.Delete(w.ctx, &resv1.DeleteCloudRequest{CloudId: w.CloudID})
	rejected(t, err, "FailedPrecondition LAST_OWNER")
}

// The last owner cannot be removed if that owner is a user instead of a service account.
func TestEscalation_LeavesAnOwnerWhoIsAUser(t *testing.T) {
	w := openStage(t, false)
	ann := w.user(t, "ann")
	harness.Must(w.bind(w.ctx, w.cloud(), plusBinding(core.CloudOwner, "userAccount", ann), minusBinding(core.CloudOwner, "serviceAccount", w.AccountID)))
	_, err := w.members.DeleteMembership(w.ctx, &orgv1.DeleteMembershipRequest{OrganizationId: w.OrganizationID, SubjectId: ann})
	// The caller owns the organization but not the cloud.
	wantDenied(t, err, core.CloudOwner, w.cloud())
	bob := w.user(t, "bob")
	harness.Must(w.members.DeleteMembership(w.ctx, &orgv1.DeleteMembershipRequest{OrganizationId: w.OrganizationID, SubjectId: bob}))
}

// If the last two owners revoke each other's ownership at the same time, one of the calls must fail.
func TestEscalation_RacingRevocationsOfTheLastTwoOwners(t *testing.T) {
	w := openStage(t, false)
	one, oneContext := w.accountWith(t, "one", roleGrant{core.CloudOwner, w.cloud()})
	two, twoContext := w.accountWith(t, "two", roleGrant{core.CloudOwner, w.cloud()})
	harness.Must(w.bind(w.ctx, w.cloud(), minusBinding(core.CloudOwner, "serviceAccount", w.AccountID)))
	const rounds = 40
	lost := map[string]int{}
	for range rounds {
		var wg sync.WaitGroup
		errs := make([]error, 4)
		race := func(i int, call func() error) { wg.Go(func() { errs[i] = call() }) }
		race(0, func() error {
			return errorOf(w.bind(oneContext, w.cloud(), minusBinding(core.CloudOwner, "serviceAccount", two)))
		})
		race(1, func() error {
			return errorOf(w.bind(twoContext, w.cloud(), minusBinding(core.CloudOwner, "serviceAccount", one)))
		})
		race(2, func() error {
			return errorOf(w.clouds.SetAccessBindings(oneContext,
				&access.SetAccessBindingsRequest{ResourceId: w.CloudID, AccessBindings: []*access.AccessBinding{binding(core.CloudOwner, "serviceAccount", one)}}))
		})
		race(3, func() error {
			return errorOf(w.bind(oneContext, w.cloud(), minusBinding(core.CloudOwner, "serviceAccount", one)))
		})
		wg.Wait()
		left := w.ownersOf(t, w.cloud())
		if len(left) == 0 {
			t.Fatal("no owner is left: ", errs)
		}
		for _, err := range errs {
			lost[codeOf(err)]++
		}
		again := map[string]context.Context{one: oneContext, two: twoContext}[left[0]]
		harness.Must(w.bind(again, w.cloud(), plusBinding(core.CloudOwner, "serviceAccount", one), plusBinding(core.CloudOwner, "serviceAccount", two)))
	}
	for code := range lost {
		if code != "OK" && code != "PermissionDenied" && code != "FailedPrecondition" {
			t.Errorf("got %v, want OK, PermissionDenied or FailedPrecondition", lost)
		}
	}
	t.Log(lost)
}

// The last two owners act at the same time: one revokes the other's role, and the other suspends the
// first. Exactly one of the two calls must fail.
func TestEscalation_RacingSuspensionAndRevocation(t *testing.T) {
	w := openStage(t, false)
	one, oneContext := w.accountWith(t, "one", roleGrant{core.CloudOwner, w.cloud()})
	two, twoContext := w.accountWith(t, "two", roleGrant{core.CloudOwner, w.cloud()})
	harness.Must(w.bind(w.ctx, w.cloud(), plusBinding("admin", "serviceAccount", w.AccountID), minusBinding(core.CloudOwner, "serviceAccount", w.AccountID)))
	for range 25 {
		var wg sync.WaitGroup
		var revoked, suspended error
		wg.Go(func() {
			revoked = errorOf(w.bind(oneContext, w.cloud(), minusBinding(core.CloudOwner, "serviceAccount", two)))
		})
		wg.Go(func() {
			suspended = errorOf(w.accounts.Suspend(twoContext, &iamv1.SuspendServiceAccountRequest{ServiceAccountId: one}))
		})
		wg.Wait()
		if (revoked == nil) == (suspended == nil) {
			t.Fatalf("revoking returned %v and suspending %v, want exactly one error", revoked, suspended)
		}
		if revoked == nil {
			harness.Must(w.bind(oneContext, w.cloud(), plusBinding(core.CloudOwner, "serviceAccount", two)))
		} else {
			harness.Must(w.accounts.Reactivate(twoContext, &iamv1.ReactivateServiceAccountRequest{ServiceAccountId: one}))
		}
	}
}

func (s *stage) ownersOf(t *testing.T, on *pb.Resource) (ids []string) {
	t.Helper()
	for _, b := range harness.Must(s.admin.ListAccessBindings(s.ctx, &pb.ListAccessBindingsRequest{Resource: on})).GetAccessBindings() {
		if b.GetRoleId() == core.CloudOwner {
			ids = append(ids, b.GetSubject().GetId())
		}
	}
	return ids
}

// In the optional strict mode, callers cannot grant permissions that they do not have themselves.
func TestEscalation_StrictModeLimitsGrantsToOwnPermissions(t *testing.T) {
	w := openStage(t, true)
	id, _ := w.accountWith(t, "somebody")
	_, iamAdmin := w.accountWith(t, "iam.admin", roleGrant{"iam.admin", w.folder()})
	_, admin := w.accountWith(t, "admin", roleGrant{"admin", w.folder()})
	group := w.group(t, "computers")
	harness.Must(w.bind(w.ctx, w.folder(), plusBinding("compute.editor", "group", group)))
	_, keeper := w.accountWith(t, "keeper", roleGrant{"organization-manager.groups.memberAdmin", resource(core.GroupKind, group)})
	for role, grants := range map[string]bool{
		"iam.serviceAccounts.user": true, "iam.editor": true, "compute.editor": false, "editor": false, "admin": false, "viewer": false,
	} {
		err := errorOf(w.bind(iamAdmin, w.folder(), plusBinding(role, "serviceAccount", id)))
		if grants != (err == nil) || (err != nil && codeOf(err) != "PermissionDenied") {
			t.Errorf("%s: got %v, want allowed = %v", role, err, grants)
		}
		if err := errorOf(w.bind(admin, w.folder(), plusBinding(role, "serviceAccount", id))); err != nil {
			t.Errorf("%s: an admin: %v", role, err)
		}
	}
	if code := codeOf(w.join(keeper, group, w.robot)); code != "PermissionDenied" {
		t.Errorf("into a group that has more: got %s, want PermissionDenied", code)
	}
	if err := w.join(w.ctx, group, w.robot); err != nil {
		t.Error(err)
	}
}
