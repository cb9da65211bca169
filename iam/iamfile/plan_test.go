package iamfile

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/test/harness"
)

// The tests in this file plan against fixed data. The scripts of "pemba iam apply" in cmd/pemba carry
// out plans on a real server.

// acme is a Server with one organization. The users ann and bob own the organization, and only bob
// owns its cloud, which has the folders production and staging. The ID of each node is its name.
type acme struct {
	// lacks lists the permissions that the caller does not have anywhere.
	lacks []string
}

func user(id string) iam.Subject { return iam.Subject{Type: iam.UserAccount, ID: id} }

func (acme) Children(_ context.Context, _ *Node, k *Kind) ([]*Node, error) {
	names := map[*Kind][]string{Organization: {"acme"}, User: {"ann", "bob", "eve"}, Cloud: {"shop"}, Folder: {"production", "staging"}}
	var nodes []*Node
	for _, name := range names[k] {
		nodes = append(nodes, &Node{Name: name, ID: name, Current: Fields{}})
	}
	return nodes, nil
}

func (acme) Bindings(_ context.Context, on *Node) ([]iam.Binding, error) {
	return map[string][]iam.Binding{
		"acme":    {{RoleID: iam.OrganizationOwner, Subject: user("ann")}, {RoleID: iam.OrganizationOwner, Subject: user("bob")}},
		"shop":    {{RoleID: iam.CloudOwner, Subject: user("bob")}},
		"staging": {{RoleID: "editor", Subject: user("ann")}, {RoleID: "editor", Subject: user("eve")}, {RoleID: "viewer", Subject: user("eve")}},
	}[on.ID], nil
}

func (a acme) Allows(_ context.Context, name string, _ *Node) (bool, error) {
	return !slices.Contains(a.lacks, name), nil
}

func (acme) Complete(context.Context, *Node) error                      { return nil }
func (acme) Members(context.Context, *Node) ([]iam.Subject, error)      { return nil, nil }
func (acme) GroupMapping(context.Context, *Node) (*GroupMapping, error) { return nil, nil }
func (acme) MappedMembers(context.Context, *Node) ([]string, error)     { return nil, nil }
func (acme) Credentials(context.Context, *Node) ([]*Credential, error)  { return nil, nil }

// planLines plans a file as the user ann. It returns the steps followed by the removals that were left
// out, or the error.
func planLines(t *testing.T, server Server, file string, prune bool) []string {
	t.Helper()
	declarations, errs := Parse("f", []byte(file))
	if len(errs) > 0 {
		t.Fatalf("got the errors %v, want a valid file", errs)
	}
	plan, err := NewPlan(t.Context(), server, declarations, Options{Catalog: catalog.Shipped(), Caller: user("ann"), Now: 2e9, Prune: prune})
	if err != nil {
		return []string{"error: " + err.Error()}
	}
	var lines []string
	for _, s := range plan.Steps {
		lines = append(lines, s.Lines()...)
	}
	return append(lines, plan.Kept...)
}

func TestNewPlan(t *testing.T) {
	for _, c := range []struct {
		name, file  string
		prune       bool
		lacks, want []string
	}{
		{
			name: "bindings come after the accounts that they name",
			file: "folders: {acme/shop/staging: {bindings: {viewer: ['serviceAccount:ci']}, service_accounts: {ci: {}}}}",
			want: []string{"create service account acme/shop/staging/ci", "grant viewer on folder acme/shop/staging to serviceAccount:ci"},
		},
		{name: "nothing is deleted without prune", file: "clouds: {acme/shop: {folders: {production: {}}}}"},
		{
			name: "prune deletes only within the sections of the file",
			file: "organizations: {acme: {clouds: {shop: {folders: {production: {}}}}}}", prune: true,
			want: []string{"delete folder acme/shop/staging"},
		},
		{
			name: "prune keeps the caller and the last owner",
			file: "organizations: {acme: {users: []}}", prune: true,
			want: []string{
				"delete user acme/eve",
				"keep user acme/ann: it is or contains the account that runs this command",
				"keep user acme/bob: it is or contains the last owner of cloud acme/shop",
			},
		},
		{
			name: "an authoritative role is revoked from everybody but the caller",
			file: "folders: {acme/shop/staging: {bindings: {}, authoritative_roles: [editor]}}",
			want: []string{
				"revoke editor on folder acme/shop/staging from userAccount:eve",
				"keep editor on folder acme/shop/staging for userAccount:ann: it runs this command",
			},
		},
		{
			name: "a missing permission is found in advance",
			file: "folders: {acme/shop/test: {}}", lacks: []string{Folder.Create},
			want: []string{"error: resource-manager.folders.create on cloud acme/shop"},
		},
		{
			name: "an unknown subject is a mistake in the file",
			file: "folders: {acme/shop/staging: {bindings: {viewer: ['userAccount:zoe']}}}",
			want: []string{"error: f:1: there is no userAccount:zoe in organization acme; correct the name or declare it"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			if diff := cmp.Diff(c.want, planLines(t, acme{c.lacks}, c.file, c.prune)); diff != "" {
				t.Errorf("plan (-want +got):\n%s", diff)
			}
		})
	}
}

func TestExport_DeclaresExactlyWhatExists(t *testing.T) {
	file, _, err := Export(t.Context(), acme{}, catalog.Shipped(), nil)
	harness.NoError(t, err)
	if got := planLines(t, acme{}, string(file), true); got != nil {
		t.Errorf("got the plan %q, want no steps for the export:\n%s", got, file)
	}
	want := []string{"grant viewer on folder acme/shop/staging to userAccount:eve"}
	if diff := cmp.Diff(want, planLines(t, withoutViewers{}, string(file), true)); diff != "" {
		t.Errorf("plan for a server that lacks a binding (-want +got):\n%s", diff)
	}
}

// withoutViewers is acme without the bindings of the role viewer.
type withoutViewers struct{ acme }

func (w withoutViewers) Bindings(ctx context.Context, on *Node) ([]iam.Binding, error) {
	all, err := w.acme.Bindings(ctx, on)
	return slices.DeleteFunc(all, func(b iam.Binding) bool { return b.RoleID == "viewer" }), err
}

// withExpiredViewer is acme with a viewer of production whose binding has expired.
type withExpiredViewer struct{ acme }

func (w withExpiredViewer) Bindings(ctx context.Context, on *Node) ([]iam.Binding, error) {
	if on.ID == "production" {
		return []iam.Binding{{RoleID: "viewer", Subject: user("eve"), ExpiresAt: 1e9}}, nil
	}
	return w.acme.Bindings(ctx, on)
}

func TestNewPlan_RevokesAnExpiredBindingOnlyIfItIsUndeclared(t *testing.T) {
	for subjects, want := range map[string][]string{
		"": {"revoke viewer on folder acme/shop/production from userAccount:eve"},
		"userAccount:eve until 1970-01-01T00:00:01Z": nil,
		"userAccount:eve": {"grant viewer on folder acme/shop/production to userAccount:eve"},
	} {
		file := "folders: {acme/shop/production: {authoritative_roles: all, bindings: {viewer: [" + subjects + "]}}}"
		if diff := cmp.Diff(want, planLines(t, withExpiredViewer{}, file, false)); diff != "" {
			t.Errorf("viewers [%s] (-want +got):\n%s", subjects, diff)
		}
	}
}

// twoOrganizations is a Server with the organizations a and b. Each has a folder with the workload identity
// federation ci, and a custom role reader that is granted on the organization.
type twoOrganizations struct {
	acme
	// credentialsErr is the error of Credentials.
	credentialsErr error
}

func (twoOrganizations) Children(_ context.Context, parent *Node, k *Kind) ([]*Node, error) {
	names := map[*Kind][]string{Organization: {"a", "b"}, Role: {"reader"}, Cloud: {"shop"}, Folder: {"staging"}, WorkloadFederation: {"ci"}}
	var nodes []*Node
	for _, name := range names[k] {
		nodes = append(nodes, &Node{Name: name, ID: parent.ID + "/" + name, Current: Fields{}})
	}
	return nodes, nil
}

func (twoOrganizations) Bindings(_ context.Context, on *Node) ([]iam.Binding, error) {
	if on.Kind != Organization {
		return nil, nil
	}
	return []iam.Binding{{RoleID: on.ID + "/reader", Subject: user("eve")}}, nil
}

func (o twoOrganizations) Credentials(context.Context, *Node) ([]*Credential, error) {
	return nil, o.credentialsErr
}

func TestNewPlan_KeepsGrantedRolesInEveryOrganization(t *testing.T) {
	got := planLines(t, twoOrganizations{}, "organizations: {a: {roles: {}}, b: {roles: {}}}", true)
	want := []string{"keep role a/reader: it is granted", "keep role b/reader: it is granted"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("plan (-want +got):\n%s", diff)
	}
}

// If listing the caller's credentials fails, planning must fail too. Otherwise the plan could delete a
// federation through which the caller signs in.
func TestNewPlan_FailsIfTheCredentialsOfTheCallerAreUnavailable(t *testing.T) {
	declarations, _ := Parse("f", []byte("folders: {a/shop/staging: {workload_federations: {}}}"))
	server := twoOrganizations{credentialsErr: errors.New("unavailable")}
	o := Options{Catalog: catalog.Shipped(), Caller: iam.Subject{Type: iam.ServiceAccount, ID: "robot"}, Prune: true}
	if _, err := NewPlan(t.Context(), server, declarations, o); !errors.Is(err, server.credentialsErr) {
		t.Errorf("got %v, want the error of the server", err)
	}
}
