package iam

import "testing"

// Any organization can add a user account and give it a role, without the user's consent.
func TestResolveName_IsNotCapturedByAnotherOrganization(t *testing.T) {
	s := newTestIAM(t)
	ctx := t.Context()
	rename := func(call *Call, id, name string) error {
		_, err := s.UpdateOrganization(ctx, call, OrganizationUpdate{ID: id, About: About{Name: name}, Fields: []string{FieldName}})
		return err
	}

	if err := rename(s.owner, s.OrganizationID, "home"); err != nil {
		t.Fatal(err)
	}
	ann := s.newUser("ann")
	s.give("admin", ann, s.organization())

	made := s.done(s.CreateOrganization(ctx, s.owner, InitializeRequest{
		OrganizationName: "evil", CloudName: "home", FolderName: "shop", AccountName: "ci", PublicPEM: otherKeys().public,
	})).Initialized
	attacker := s.withKey(made.KeyID, made.AccountID, otherKeys())
	s.done(s.AddUser(ctx, attacker, made.OrganizationID, User{Type: UserAccount, Login: "ann"}))
	s.done(s.UpdateBindings(ctx, attacker, Resource{OrganizationKind, made.OrganizationID}, []BindingDelta{{Binding: Binding{RoleID: "admin", Subject: ann}}}))

	s.rejects("RESOURCE_ALREADY_EXISTS", rename(attacker, made.OrganizationID, "home"))
	for _, name := range []string{"ci", "home/shop/ci", "evil/home/ci"} {
		_, err := s.ResolveName(ctx, s.as(ann), ServiceAccountKind, name)
		s.rejects("INVALID_FIELD", err)
	}

	for _, c := range []struct{ kind, name, want string }{
		{OrganizationKind, "home", s.OrganizationID},
		{ServiceAccountKind, "evil/home/shop/ci", made.AccountID},
		{ServiceAccountKind, made.FolderID + "/ci", made.AccountID},
		{UserKind, "ann", ann.ID},
	} {
		if got, err := s.ResolveName(ctx, s.as(ann), c.kind, c.name); err != nil || got != c.want {
			t.Errorf("%s: got %q, %v; want %s", c.name, got, err, c.want)
		}
	}

	// A name becomes available again only after a rename or a deletion.
	create := func(name string) error {
		_, err := s.CreateOrganization(ctx, s.owner, InitializeRequest{OrganizationName: name, PublicPEM: otherKeys().public})
		return err
	}
	s.rejects("RESOURCE_ALREADY_EXISTS", create("evil"))
	if err := rename(attacker, made.OrganizationID, "worse"); err != nil {
		t.Fatal(err)
	}
	s.done(s.DeleteOrganization(ctx, s.owner, made.OrganizationID, 1))
	for _, name := range []string{"evil", "worse"} {
		if err := create(name); err != nil {
			t.Errorf("%s: got %v, want a free name", name, err)
		}
	}
}
