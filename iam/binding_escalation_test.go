package iam

import (
	"testing"

	"github.com/pemba-authz/pemba/authz"
)

// With Config.Strict, callers can grant only permissions that they hold themselves.
func TestStrict_GrantsRequireHoldingTheRole(t *testing.T) {
	w := newSampleOrg(t, true)
	granter := w.addAccount("granter", w.folder)
	w.grant("iam.admin", granter, w.folder)
	w.commit(false)
	w.rejected(w.update(granter, w.folder, plus("iam.viewer", w.ann)), "")              // included in the granter's role
	w.rejected(w.update(granter, w.folder, plus("viewer", w.ann)), "PERMISSION_DENIED") // viewer has permissions that the granter lacks
	w.rejected(w.update(granter, w.folder, plus("compute.viewer", w.ann)), "PERMISSION_DENIED")
	w.rejected(w.update(w.admin, w.folder, plus("compute.viewer", w.ann)), "") // admin has these permissions through another role
	w.rejected(w.update(granter, w.folder, minus("compute.viewer", w.ann)), "")
	_, err := w.SetBindings(t.Context(), w.as(granter), w.folder, []Binding{
		{RoleID: "iam.admin", Subject: granter}, {RoleID: "admin", Subject: w.admin}, {RoleID: "editor", Subject: w.editor},
	})
	w.rejected(err, "") // existing bindings may stay
}

func TestStrict_IsOffByDefault(t *testing.T) {
	w := newSampleOrg(t, false)
	granter := w.addAccount("granter", w.folder)
	w.grant("iam.admin", granter, w.folder)
	w.commit(false)
	w.rejected(w.update(granter, w.folder, plus("viewer", w.ann)), "")
}

// The commit fails if the granter has lost the required roles since they were checked.
func TestStrict_RequiresTheGrantersRolesAtCommit(t *testing.T) {
	w := newSampleOrg(t, true)
	v, err := w.view(t.Context(), authz.Consistency{Mode: authz.Latest})
	if err != nil {
		t.Fatal(err)
	}
	c, err := w.begin(t.Context(), w.as(w.admin))
	if err != nil {
		t.Fatal(err)
	}
	r, err := w.roleAt(v, "compute.viewer")
	if err != nil {
		t.Fatal(err)
	}
	if err := c.authorizeGrant(r, w.folder); err != nil {
		t.Fatal(err)
	}
	c.add(BindingAt{w.folder, Binding{RoleID: "compute.viewer", Subject: w.ann}}.tuple())
	w.rejected(w.update(w.cloudOwner, w.folder, minus("admin", w.admin)), "")
	if _, err := w.tenant.Commit(t.Context(), c.auditCaller(), c.write); !isConflict(err) {
		t.Errorf("%v: want a conflict", err)
	}
}
