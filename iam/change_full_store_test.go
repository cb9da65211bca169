package iam

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// While the store is full, access can be revoked but not granted. Revoking must succeed although
// it also writes an operation.
func TestFullStore_AcceptsRevocations(t *testing.T) {
	s := newTestIAM(t)
	testRevocations(t, s, &s.full, "CAPACITY_EXCEEDED", apierr.CodeResourceExhausted)
}

func TestFullDisk_AcceptsRevocations(t *testing.T) {
	var isFull atomic.Bool
	freeDisk := func() (free, size int64, err error) {
		if isFull.Load() {
			return 50 << 20, 1 << 40, nil
		}
		return 1 << 40, 1 << 40, nil
	}
	s := newEmptyIAMWith(t, cluster.Config{FreeDisk: freeDisk, MinFreeDisk: 64 << 20})
	s.found()
	testRevocations(t, s, &isFull, "DISK_FULL", apierr.CodeUnavailable)
}

// testRevocations sets isFull, and checks that only grants are then rejected, with the given reason and code.
func testRevocations(t *testing.T, s *testIAM, isFull *atomic.Bool, reason string, code apierr.Code) {
	ctx := t.Context()
	in := s.newFolder("f")
	viewer := func(who Subject) Binding { return Binding{RoleID: "viewer", Subject: who} }
	suspended, deleted, bound := s.newAccount("suspended", in, "viewer"), s.newAccount("deleted", in, "viewer"), s.newAccount("bound", in, "viewer")
	group := s.newGroup("g", bound)
	key, err := s.AddKey(ctx, s.owner, bound.ID, "", rootKeys().public)
	if err != nil {
		t.Fatal(err)
	}
	token := s.as(bound)

	registrar := Registrar{Service: "compute", AccountID: bound.ID}
	s.done(s.AddRegistrar(ctx, s.owner, registrar))
	vm := Resource{"compute.instance", "vm"}
	s.done(s.Register(ctx, s.owner, vm, in, RunsAs{AccountID: suspended.ID}))
	made := s.done(s.CreateRole(ctx, s.owner, s.OrganizationID, "reader", "", []string{"compute.instances.get", "compute.instances.list"}))

	isFull.Store(true)
	err = nil
	for i, end := 0, time.Now().Add(time.Minute); err == nil && time.Now().Before(end); i++ {
		_, err = s.CreateFolder(ctx, s.owner, s.CloudID, About{Name: fmt.Sprint("new-", i)})
	}
	if e := s.rejection(reason, err); e.Code() != code {
		t.Errorf("got %v (%v), want %v", e.Code(), e, code)
	}

	_, err = s.UpdateBindings(ctx, s.owner, in, []BindingDelta{{Binding: viewer(group.subject())}})
	s.rejects(reason, err)
	_, err = s.UpdateGroupMembers(ctx, s.owner, group.ID, []MemberDelta{{Member: suspended}})
	s.rejects(reason, err)

	for name, revoke := range map[string]func() error{
		"a binding": func() error {
			_, err := s.UpdateBindings(ctx, s.owner, in, []BindingDelta{{Remove: true, Binding: viewer(bound)}})
			return err
		},
		"a member": func() error {
			_, err := s.UpdateGroupMembers(ctx, s.owner, group.ID, []MemberDelta{{Remove: true, Member: bound}})
			return err
		},
		"a token": func() error {
			_, err := s.RevokeToken(ctx, &Call{}, token.Token)
			return err
		},
		"a registrar": func() error {
			_, err := s.RemoveRegistrar(ctx, s.owner, registrar)
			return err
		},
		"a resource's account": func() error {
			_, err := s.UpdateResource(ctx, s.owner, vm, RunsAs{}, []string{FieldAccount})
			return err
		},
		"a role's permission": func() error {
			_, err := s.UpdateRole(ctx, s.owner, RoleUpdate{ID: made.Resource.ID, Fields: []string{FieldPermissions}, Permissions: []string{"compute.instances.get"}})
			return err
		},
		"a key": func() error {
			_, err := s.DeleteKey(ctx, s.owner, key.ID)
			return err
		},
		"an account's use": func() error {
			_, err := s.SuspendAccount(ctx, s.owner, suspended.ID)
			return err
		},
		"an account": func() error {
			_, err := s.DeleteAccount(ctx, s.owner, deleted.ID)
			return err
		},
	} {
		if err := revoke(); err != nil {
			t.Errorf("revoke %s: got %v, want success", name, err)
		}
	}

	_, err = s.ReactivateAccount(ctx, s.owner, suspended.ID)
	s.rejects(reason, err)

	s.done(s.DeleteFolder(ctx, s.owner, in.ID, s.clock.Load()))
	var e *Error
	if _, err := s.Account(ctx, s.owner, bound.ID); !errors.As(err, &e) || e.Code() != apierr.CodeNotFound {
		t.Errorf("account in a deleted folder: got %v, want NotFound", err)
	}
}
