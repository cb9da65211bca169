package workload

import (
	"github.com/pemba-authz/pemba/tuple"
)

// organizationBindings grants view access to everybody and administration to a few.
func (o *org) organizationBindings(e *emitter) {
	organization := e.organization()
	e.add(organization, "organizations_owner", e.user(0))
	e.add(organization, "auditor", e.members(0, 0))
	e.add(organization, "admin", o.anyUser(e))
	e.add(organization, "iam_auditor", o.anyUser(e))
	e.add(organization, "resource_manager_viewer", o.anyUser(e))
	e.add(organization, "compute_viewer", asSubject(e.account(0)))
}

// cloudBindings grants roles on each cloud. Larger groups get weaker roles: a division may view the
// cloud, a department may operate its instances, and a team may edit it.
func (o *org) cloudBindings(e *emitter) {
	for c := range o.clouds {
		cloud := e.cloud(c)
		e.add(cloud, "clouds_owner", o.anyUser(e))
		e.add(cloud, "viewer", e.members(1, c%groupLevels[1]))
		e.add(cloud, "compute_operator", e.members(2, c%groupLevels[2]))
		e.add(cloud, "compute_editor", e.anyGroup(3))
		e.add(cloud, "editor", e.anyGroup(3))
		e.add(cloud, "admin", e.anyGroup(4))
		e.add(cloud, "load_balancer_editor", e.anyGroup(4))
		e.add(cloud, "resource_manager_admin", o.anyUser(e))
		e.add(cloud, "clouds_member", o.anyUser(e))
	}
}

// folderRoles lists the roles that are granted on each folder. Each role goes to a random group of
// the given level (see groupLevels), or to a random user if the level is negative.
var folderRoles = [...]struct {
	role  string
	level int
}{
	{"viewer", 3}, {"viewer", -1}, {"auditor", -1},
	{"compute_viewer", 2}, {"compute_operator", 3}, {"compute_operator", -1},
	{"compute_editor", 3}, {"compute_editor", 4}, {"compute_admin", 4},
	{"editor", 3}, {"editor", -1}, {"admin", 4}, {"admin", -1},
	{"iam_service_accounts_user", 3}, {"iam_service_accounts_admin", -1},
	{"load_balancer_editor", 4}, {"compute_images_user", 1},
}

func (o *org) folderBindings(e *emitter) {
	for f := range o.folders {
		for _, r := range folderRoles {
			subject := o.anyUser(e)
			if r.level >= 0 {
				subject = e.anyGroup(r.level)
			}
			e.add(e.folder(f), r.role, subject)
		}
	}
}

// serviceAccounts creates two accounts per folder. One of them runs the folder's
// instance group.
func (o *org) serviceAccounts(e *emitter) {
	for s := range o.accounts {
		f := s % o.folders
		account := e.account(s)
		e.add(account, "folder", asSubject(e.folder(f)))
		e.add(account, "iam_service_accounts_user", o.anyUser(e))
		e.add(account, "iam_service_accounts_token_creator", o.anyUser(e))
		if s < o.folders {
			e.add(e.folder(f), "compute_editor", asSubject(account))
			group := tuple.Object{Type: "instance_group", ID: e.id('n', f)}
			e.add(group, "folder", asSubject(e.folder(f)))
			e.add(group, "service_account", asSubject(account))
			e.add(group, "compute_operator", e.anyGroup(4))
		}
	}
}

// fillInstances generates instances until the tuple budget is used up, and returns their number. Some
// instances get role bindings of their own.
func (o *org) fillInstances(e *emitter) int {
	n := 0
	for ; e.remaining > 0; n++ {
		instance := tuple.Object{Type: "instance", ID: e.id('i', n)}
		f := e.IntN(o.folders)
		e.add(instance, "folder", asSubject(e.folder(f)))
		// On average, 20 % of the instances get an operator, 10 % get an admin group, and 20 % join an
		// instance group.
		switch e.IntN(10) {
		case 0, 1:
			e.add(instance, "compute_operator", o.anyUser(e))
		case 2:
			e.add(instance, "compute_admin", e.anyGroup(4))
		case 3, 4:
			group := tuple.Object{Type: "instance_group", ID: e.id('n', f)}
			e.add(instance, "instance_group", asSubject(group))
		}
	}
	return n
}
