package iam

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// newRegistrar creates a service account that may register the resources of a service.
func (ti *testIAM) newRegistrar(service string) Subject {
	ti.t.Helper()
	who := ti.newAccount(service+"-service", ti.folder())
	ti.done(ti.AddRegistrar(ti.t.Context(), ti.owner, Registrar{service, who.ID}))
	return who
}

// Only a registrar may register resources. Otherwise an editor of folder B could register a not
// yet registered resource of folder A in B, and would then be allowed to delete it.
func TestRegister_RequiresARegistrarOfTheService(t *testing.T) {
	s := newTestIAM(t)
	pay, victims, own := Resource{"compute.instance", "pay-8"}, s.newFolder("a"), s.newFolder("b")
	attacker := s.newAccount("attacker", own, "compute.admin", "admin")
	_, err := s.Register(t.Context(), s.as(attacker), pay, own, RunsAs{})
	e := s.rejection("CALLER_NOT_REGISTRAR", err)
	if want := "pemba iam admin registrar add compute " + attacker.String(); !strings.Contains(e.Fix, want) {
		t.Errorf("the fix %q does not say %q", e.Fix, want)
	}

	compute, kms := s.newRegistrar("compute"), s.newRegistrar("kms")
	_, err = s.Register(t.Context(), s.as(kms), pay, victims, RunsAs{})
	s.rejects("CALLER_NOT_REGISTRAR", err)
	s.done(s.Register(t.Context(), s.as(compute), pay, victims, RunsAs{}))
	for _, who := range []Subject{attacker, kms} {
		_, err = s.Unregister(t.Context(), s.as(who), pay)
		s.rejects("CALLER_NOT_REGISTRAR", err)
		_, err = s.UpdateResource(t.Context(), s.as(who), pay, RunsAs{}, []string{FieldAccount})
		s.rejects("CALLER_NOT_REGISTRAR", err)
	}
	if s.can(attacker, "compute.instances.delete", pay) {
		t.Error("the attacker may delete the resource")
	}

	// Resources that a former registrar has registered stay registered.
	s.done(s.RemoveRegistrar(t.Context(), s.owner, Registrar{"compute", compute.ID}))
	_, err = s.Unregister(t.Context(), s.as(compute), pay)
	s.rejects("CALLER_NOT_REGISTRAR", err)
	s.done(s.Unregister(t.Context(), s.owner, pay))
}

func TestRegistrar_IsNamedByOperators(t *testing.T) {
	s := newTestIAM(t)
	cloudOwner := s.newAccount("lord", s.folder())
	s.give(CloudOwner, cloudOwner, s.cloud())
	r := Registrar{"compute", cloudOwner.ID}
	_, err := s.AddRegistrar(t.Context(), s.as(cloudOwner), r)
	s.rejects("PERMISSION_DENIED", err)
	_, err = s.Registrars(t.Context(), s.as(cloudOwner))
	s.rejects("PERMISSION_DENIED", err)

	s.done(s.AddRegistrar(t.Context(), s.owner, r))
	s.done(s.AddRegistrar(t.Context(), s.owner, r)) // has no effect
	s.done(s.AddRegistrar(t.Context(), s.owner, Registrar{"kms", cloudOwner.ID}))
	_, err = s.RemoveRegistrar(t.Context(), s.as(cloudOwner), r)
	s.rejects("PERMISSION_DENIED", err)
	got, err := s.Registrars(t.Context(), s.owner)
	if diff := cmp.Diff([]Registrar{r, {"kms", cloudOwner.ID}}, got); diff != "" || err != nil {
		t.Error(diff, err)
	}

	_, err = s.AddRegistrar(t.Context(), s.owner, Registrar{"computer", cloudOwner.ID})
	s.rejects("INVALID_FIELD", err)
	_, err = s.AddRegistrar(t.Context(), s.owner, Registrar{"compute", "missing"})
	s.rejects("RESOURCE_NOT_FOUND", err)
	_, err = s.RemoveRegistrar(t.Context(), s.owner, Registrar{"vpc", cloudOwner.ID})
	s.rejects("RESOURCE_NOT_FOUND/registrar", err)
}

func TestRegistrar_HasALimit(t *testing.T) {
	s := newTestIAM(t)
	c := s.systemChange(t.Context(), s.now())
	var ids []string
	for i := range maxRegistrars {
		ids = append(ids, fmt.Sprint("account", i))
	}
	c.put(registrarsKey, map[string][]string{"compute": ids})
	if _, err := s.tenant.Commit(t.Context(), maintenanceCaller, c.write); err != nil {
		t.Fatal(err)
	}
	_, err := s.AddRegistrar(t.Context(), s.owner, Registrar{"compute", s.AccountID})
	s.rejects("QUOTA_EXCEEDED/registrars", err)
}
