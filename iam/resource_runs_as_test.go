package iam

import (
	"testing"
)

func TestRunsAs_MustMatchTheKind(t *testing.T) {
	s := newTestIAM(t)
	a, b := s.newAccount("a", s.folder()).ID, s.newAccount("b", s.folder()).ID
	group, cluster := Resource{"compute.instanceGroup", "g"}, Resource{"k8s.cluster", "c"}
	for _, c := range []struct {
		r     Resource
		as    RunsAs
		field string // the field that the error must name
	}{
		{group, RunsAs{}, FieldAccount},
		{group, RunsAs{AccountID: a, NodeAccountID: b}, FieldNodeAccount},
		{cluster, RunsAs{AccountID: a}, FieldNodeAccount},
		{cluster, RunsAs{NodeAccountID: a}, FieldAccount},
	} {
		_, err := s.Register(t.Context(), s.owner, c.r, s.folder(), c.as)
		if e := s.rejection("INVALID_FIELD", err); e.Field != c.field {
			t.Errorf("%s as %+v: got %v, want an error about %s", c.r, c.as, e, c.field)
		}
		if _, there := parentOf(s.now(), c.r); there {
			t.Errorf("%s as %+v is refused, but registered", c.r, c.as)
		}
	}
	s.done(s.Register(t.Context(), s.owner, cluster, s.folder(), RunsAs{AccountID: a, NodeAccountID: b}))
	for _, id := range []string{a, b} {
		_, err := s.DeleteAccount(t.Context(), s.owner, id)
		s.rejects("RESOURCE_IN_USE/service_account", err)
	}
	_, err := s.UpdateResource(t.Context(), s.owner, cluster, RunsAs{}, []string{FieldNodeAccount})
	s.rejects("INVALID_FIELD", err)
	s.done(s.UpdateResource(t.Context(), s.owner, cluster, RunsAs{NodeAccountID: a}, []string{FieldNodeAccount}))
	if got := accountsOf(s.now(), cluster); got != (RunsAs{a, a}) {
		t.Errorf("the cluster runs as %+v, want the account in both fields", got)
	}
	s.done(s.DeleteAccount(t.Context(), s.owner, b))
}

func TestUpdateResource_KeepsBindings(t *testing.T) {
	s := newTestIAM(t)
	g, ann := Resource{"compute.instanceGroup", "g"}, s.newUser("ann")
	s.done(s.Register(t.Context(), s.owner, g, s.folder(), RunsAs{AccountID: s.newAccount("a", s.folder()).ID}))
	s.give("compute.viewer", ann, g)
	s.done(s.UpdateResource(t.Context(), s.owner, g, RunsAs{AccountID: s.newAccount("b", s.folder()).ID}, []string{FieldAccount}))
	if !s.can(ann, "compute.instanceGroups.get", g) {
		t.Error("the update has removed a binding")
	}
	far := s.newAccount("far", s.newFolder("f")).ID
	_, err := s.UpdateResource(t.Context(), s.owner, g, RunsAs{AccountID: far}, []string{FieldAccount})
	s.rejects("INVALID_STATE/folder_mismatch", err)
	_, err = s.UpdateResource(t.Context(), s.owner, Resource{"compute.instanceGroup", "none"}, RunsAs{AccountID: far}, []string{FieldAccount})
	s.rejects("RESOURCE_NOT_FOUND", err)
}

// A new catalog may require an account that registered resources lack. They keep working until
// their next update.
func TestUpdateResource_OfAGroupWithoutAccount(t *testing.T) {
	s := newTestIAM(t)
	g, ann := Resource{"compute.instanceGroup", "g"}, s.newUser("ann")
	s.registerUnchecked(g, s.folder())
	s.give("compute.viewer", ann, g)
	if got, err := s.Resource(t.Context(), s.as(ann), g); err != nil || got.RunsAs != (RunsAs{}) {
		t.Errorf("got %+v, %v; want a resource without accounts", got, err)
	}
	_, err := s.UpdateResource(t.Context(), s.owner, g, RunsAs{}, nil)
	if e := s.rejection("INVALID_FIELD", err); e.Field != FieldAccount {
		t.Error(e)
	}
	s.done(s.UpdateResource(t.Context(), s.owner, g, RunsAs{AccountID: s.newAccount("a", s.folder()).ID}, []string{FieldAccount}))
	other := Resource{"compute.instanceGroup", "other"}
	s.registerUnchecked(other, s.folder())
	s.done(s.Unregister(t.Context(), s.owner, other))
}

// A service registers an instance group for a user. The service needs permission to register the group, and
// the user needs permission to use its account. Neither needs the other's permission.
func TestRegister_ForAUser(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder())
	compute, ann, bob := s.newRegistrar("compute"), s.newUser("ann"), s.newUser("bob")
	s.give("iam.serviceAccounts.user", ann, accountResource(a))
	g := Resource{"compute.instanceGroup", "g"}
	calls := func(user string) *Call {
		call := s.as(compute)
		call.UserToken = user
		return call
	}
	rejection := func(reason, user string) *Error {
		t.Helper()
		_, err := s.Register(t.Context(), calls(user), g, s.folder(), RunsAs{AccountID: a.ID})
		if _, there := parentOf(s.now(), g); there {
			t.Fatal("refused, but registered")
		}
		return s.rejection(reason, err)
	}
	annsToken := s.as(ann).Token
	if e := rejection("PERMISSION_DENIED", ""); e.Metadata["subject"] != compute.String() {
		t.Error(e)
	}
	// It is not enough that the service may use the account. The user must be allowed to.
	s.give("iam.serviceAccounts.user", compute, accountResource(a))
	if e := rejection("PERMISSION_DENIED", s.as(bob).Token); e.Metadata["subject"] != bob.String() {
		t.Error(e)
	}
	s.done(s.UpdateBindings(t.Context(), s.owner, accountResource(a), []BindingDelta{minus("iam.serviceAccounts.user", compute)}))

	_, err := s.Register(t.Context(), &Call{Token: annsToken, UserToken: annsToken}, g, s.folder(), RunsAs{AccountID: a.ID})
	s.rejects("CALLER_NOT_REGISTRAR", err)
	impersonated, _, err := s.CreateTokenFor(t.Context(), s.owner, a.ID)
	if err != nil {
		t.Fatal(err)
	}
	s.give("iam.serviceAccounts.user", a, accountResource(a))
	_ = rejection("DELEGATION_NOT_ALLOWED/impersonation_chain", impersonated)

	s.done(s.Register(t.Context(), calls(annsToken), g, s.folder(), RunsAs{AccountID: a.ID}))
	b := s.newAccount("b", s.folder())
	_, err = s.UpdateResource(t.Context(), calls(annsToken), g, RunsAs{AccountID: b.ID}, []string{FieldAccount})
	s.rejects("PERMISSION_DENIED", err)
	s.done(s.Unregister(t.Context(), s.as(compute), g))

	if _, err := s.RevokeToken(t.Context(), &Call{}, annsToken); err != nil {
		t.Fatal(err)
	}
	if e := rejection("IAM_TOKEN_REVOKED/iam_token", annsToken); e.Metadata["field"] != "user_iam_token" {
		t.Errorf("%v does not say whose token it is", e)
	}
}

// The commit fails if the service or the user has lost their permission since it was checked.
func TestRegister_ForAUserFailsIfAPermissionIsRevoked(t *testing.T) {
	for what, lose := range map[string]func(s *testIAM, user *Call, compute, ann, a Subject){
		"the user's token is revoked": func(s *testIAM, user *Call, _, _, _ Subject) {
			if _, err := s.RevokeToken(t.Context(), &Call{}, user.Token); err != nil {
				t.Fatal(err)
			}
		},
		"the user loses the right to use the account": func(s *testIAM, _ *Call, _, ann, a Subject) {
			s.done(s.UpdateBindings(t.Context(), s.owner, accountResource(a), []BindingDelta{minus("iam.serviceAccounts.user", ann)}))
		},
		"the service is no longer a registrar": func(s *testIAM, _ *Call, compute, _, _ Subject) {
			s.done(s.RemoveRegistrar(t.Context(), s.owner, Registrar{"compute", compute.ID}))
		},
	} {
		s := newTestIAM(t)
		a, compute, ann := s.newAccount("a", s.folder()), s.newRegistrar("compute"), s.newUser("ann")
		s.give("iam.serviceAccounts.user", ann, accountResource(a))
		call, user := s.as(compute), s.as(ann)
		call.UserToken = user.Token
		c, err := s.begin(t.Context(), call)
		if err != nil {
			t.Fatal(err)
		}
		c.op = &Operation{ID: "op", Done: true}
		if err := c.register(Resource{"compute.instanceGroup", "g"}, s.folder(), RunsAs{AccountID: a.ID}); err != nil {
			t.Fatal(err)
		}
		lose(s, user, compute, ann, a)
		if _, err := s.tenant.Commit(t.Context(), c.auditCaller(), c.write); !isConflict(err) {
			t.Errorf("%s: %v, want a conflict", what, err)
		}
	}
}

func accountResource(who Subject) Resource { return Resource{ServiceAccountKind, who.ID} }
