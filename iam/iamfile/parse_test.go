package iamfile

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestParse_NamesEveryErrorWithItsLine(t *testing.T) {
	for _, c := range []struct{ name, file, want string }{
		{"no YAML", "organizations: [", "f:1: not YAML: did not find expected node content"},
		{"unknown section", "accounts: {}", `f:1: unknown field "accounts"; a file begins with organizations, clouds, folders or services`},
		{"unknown field", "clouds:\n  acme/prod:\n    titel: x",
			`f:3: unknown field "titel"; use description, labels, quotas, folders, bindings, authoritative_roles`},
		{"duplicate name", "organizations:\n  acme:\n    clouds:\n      a:\n      b:\n      a:", `f:6: duplicate name "a"; the first is in line 4`},
		{"duplicate user", "organizations:\n  acme:\n    users:\n    - ann\n    - ann", `f:5: duplicate "ann"`},
		{"name", "organizations:\n  acme:\n    clouds:\n      Prod:",
			`f:4: cloud "Prod": invalid name: use 1 to 63 lowercase letters, digits and '-', beginning with a letter and not ending with '-'`},
		{"group names are longer", "organizations:\n  acme:\n    groups:\n      Dev.Ops_1:", ""},
		{"path", "folders:\n  shop: {}", `f:2: "shop": write the name of the folder here as ORGANIZATION/CLOUD/NAME`},
		{"path below", "organizations:\n  acme:\n    clouds:\n      a/b:", `f:4: "a/b": write the name of the cloud here as NAME`},
		{"list", "organizations:\n  acme:\n    users: ann", "f:3: expected a list here, for example [a, b]"},
		{"text", "organizations:\n  acme:\n    title: [a]", "f:3: expected text here"},
		{"mapping", "organizations:\n- acme", "f:2: expected names or fields here, each followed by a colon"},
		{"alias", "organizations: {acme: {title: &a x, description: *a}}", "f:1: expected text here; aliases are not supported"},
		{"merge", "organizations: {acme: &a {}, b: {<<: *a}}",
			`f:1: unknown field "<<"; use title, description, labels, quotas, users, federations, roles, clouds, groups, bindings, authoritative_roles`},
		{"label", "clouds:\n  acme/prod:\n    labels: {A: b}",
			"f:2: cloud prod: invalid label key: use 1 to 63 lowercase letters, digits, '-' and '_', beginning with a letter"},
		{"expiry", "folders:\n  a/b/c:\n    service_accounts:\n      ci: {expires_at: soon}",
			`f:4: service account ci: expires_at "soon": expected never or a time, for example 2030-01-31T00:00:00Z`},
		{"empty expiry", "folders: {a/b/c: {service_accounts: {ci: {expires_at: ''}}}}",
			`f:1: service account ci: expires_at "": expected never or a time, for example 2030-01-31T00:00:00Z`},
		{"no expiry", "folders: {a/b/c: {service_accounts: {ci: {expires_at: never}}}}", ""},
		{"no value", "organizations:\n  acme:\n    clouds:",
			`f:3: clouds has no value; give one, write "", [] or {} to empty it, or delete the line to leave it as it is`},
		{"flag", "organizations:\n  a:\n    federations:\n      f:\n        create_users: maybe", "f:5: create_users: expected true or false"},
		{"quotas", "clouds:\n  a/b:\n    quotas: {iam.serviceAccounts.count: many, iam.apiKeys.count: -1, resource-manager.clouds.count: 1}",
			"f:2: cloud b: quota iam.apiKeys.count: invalid limit: use 0 to 1,000,000,000, or none\n" +
				`f:2: cloud b: quota iam.serviceAccounts.count: expected a number or none, not "many"` + "\n" +
				"f:2: cloud b: quota resource-manager.clouds.count: " +
				"the quota resource-manager.clouds.count belongs to another kind of resource: use a organization-manager.organization"},
		{"second document", "clouds: {}\n---\nfolder: {}", `f:3: unknown field "folder"; a file begins with organizations, clouds, folders or services`},
		{"all of them", "clouds:\n  a/b: {x: 1}\n  c: {}",
			`f:2: unknown field "x"; use description, labels, quotas, folders, bindings, authoritative_roles` + "\n" +
				`f:3: "c": write the name of the cloud here as ORGANIZATION/NAME`},
		{"too long", strings.Repeat("#", maxFileBytes+1), "f:1: the file has 16777217 bytes, the limit is 16777216; divide it"},
		{"empty", "", ""},
		{"empty sections", "organizations:\n  acme:\n    clouds: {}\n    users: []", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, errs := Parse("f", []byte(c.file))
			if diff := cmp.Diff(c.want, Errors(errs).Error()); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestParse_KeepsSectionsThatAreEmpty(t *testing.T) {
	found, _ := Parse("f", []byte("organizations:\n  acme:\n    clouds: {}\n    users: []\n    groups: {a: {members: []}, b: }"))
	d := found[0]
	if d.Children[Cloud] == nil || d.Children[User] == nil || d.Children[Role] != nil {
		t.Errorf("%+v; want clouds and users, and no roles", d.Children)
	}
	if a, b := d.Children[Group][0], d.Children[Group][1]; a.Members == nil || b.Members != nil {
		t.Errorf("members %v and %v; want an empty list and none", a.Members, b.Members)
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte("organizations:\n  acme:\n    users: [ann]\n    bindings: {viewer: [userAccount:ann]}\nfolders: {a/b/c: {service_accounts: {ci: }}}"))
	f.Add([]byte("a: &a [*a]"))
	f.Fuzz(func(t *testing.T, data []byte) {
		found, errs := Parse("f", data)
		for _, d := range found {
			if len(errs) == 0 && (d.Kind == nil || d.Name() == "" || d.Line < 1) {
				t.Errorf("%+v", d)
			}
		}
	})
}
