package iam

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/iam/catalog"
)

// randomWorld is a fixture with random resources and subjects, and an oracle that holds the same data.
type randomWorld struct {
	*fixture
	*oracle
	rand  *rand.Rand
	clock *atomic.Int64 // Unix nanoseconds
	// seen counts the changes and decisions of each kind, to show that the test has covered them.
	seen      map[string]int
	superuser Subject // may change everything
	resources []Resource
	subjects  []Subject // subjects that can call
	grantees  []Subject // subjects that can be granted roles, including all callers
	groups    []string
	roles     []string // predefined roles, followed by custom roles
	names     []string // permissions and roles to ask about
}

func newLand(t *testing.T, seed uint64, cache check.Options) *randomWorld {
	t.Logf("seed %d", seed)
	// The clock is ahead of the node's, so that it alone decides what has expired.
	clock := new(atomic.Int64)
	clock.Store(time.Now().Add(24 * time.Hour).UnixNano())
	l := &randomWorld{
		fixture: newFixtureWith(t, false, authz.Options{Now: clock.Load}, cache), oracle: newOracle(catalog.Shipped()),
		rand: rand.New(rand.NewPCG(seed, 1)), clock: clock, seen: map[string]int{},
	}
	l.roles = []string{
		"auditor", "viewer", "editor", "admin", "iam.serviceAccounts.user", "iam.serviceAccounts.admin", "iam.serviceAccounts.keyAdmin",
		"iam.serviceAccounts.tokenCreator", "iam.editor", "iam.admin", "resource-manager.editor", "resource-manager.clouds.member", CloudOwner,
		"organization-manager.viewer", "compute.viewer", "compute.operator", "compute.editor", "compute.admin", "compute.images.user", "load-balancer.editor",
	}
	for range 10 {
		l.roles = append(l.roles, one(l.rand, l.catalog.Roles()).ID)
	}
	l.plantHierarchy()
	l.plantSubjects()
	l.put(initializedKey, Initialized{OrganizationID: "o0"})
	l.commit(false)
	for i := range 3 {
		op, err := l.CreateRole(t.Context(), l.as(l.superuser), "o0", fmt.Sprintf("custom%d", i), "", l.somePermissions())
		if err != nil {
			t.Fatal(err)
		}
		l.custom[op.Role.ID], l.roles = op.Role.Permissions, append(l.roles, op.Role.ID)
	}
	for range 40 {
		l.grantAnyhow()
	}
	l.commit(false)
	l.names = append(append(l.names, l.roles...), "iam.serviceAccounts.create", "iam.serviceAccounts.use", "iam.serviceAccounts.createToken",
		"iam.serviceAccounts.updateAccessBindings", "compute.instances.start", "compute.instances.get", "compute.images.use",
		"resource-manager.clouds.delete", "resource-manager.folders.get", "organization-manager.organizations.get")
	for range 10 {
		l.names = append(l.names, one(l.rand, l.catalog.Permissions()))
	}
	return l
}

func one[T any](r *rand.Rand, of []T) T { return of[r.IntN(len(of))] }

// somePermissions returns random permissions that owners have.
func (l *randomWorld) somePermissions() []string {
	owner, _ := l.catalog.Role(OrganizationOwner)
	var out []string
	for range 1 + l.rand.IntN(8) {
		out = append(out, one(l.rand, owner.Permissions))
	}
	return append(out, "compute.instances.start")
}

func (l *randomWorld) add(r, parent Resource) Resource {
	l.resources = append(l.resources, r)
	if parent != (Resource{}) {
		l.parents[r] = parent
	}
	return r
}

func (l *randomWorld) plantHierarchy() {
	for o := range 2 {
		org := l.add(l.addOrganization(fmt.Sprintf("o%d", o)), Resource{})
		for c := range 1 + l.rand.IntN(2) {
			cloud := l.add(l.addCloud(fmt.Sprintf("c%d%d", o, c), org), org)
			for f := range 1 + l.rand.IntN(3) {
				folder := l.add(l.addFolder(fmt.Sprintf("f%d%d%d", o, c, f), cloud), cloud)
				for i := range 1 + l.rand.IntN(3) {
					vm := l.add(Resource{"compute.instance", fmt.Sprintf("vm%s-%d", folder.ID, i)}, folder)
					l.below(vm, folder)
					// Sometimes add a level below the instance.
					if l.rand.IntN(3) == 0 {
						disk := l.add(Resource{"compute.disk", "disk" + vm.ID}, vm)
						l.below(disk, vm)
					}
				}
			}
		}
	}
}

func (l *randomWorld) plantSubjects() {
	var folders []Resource
	for _, r := range l.resources {
		if r.Kind == FolderKind {
			folders = append(folders, r)
		}
	}
	for i := range 6 {
		in := one(l.rand, folders)
		a := l.addAccount(fmt.Sprintf("sa%d", i), in)
		l.add(Resource{ServiceAccountKind, a.ID}, in)
		l.subjects = append(l.subjects, a)
	}
	l.superuser = l.subjects[0]
	for _, r := range l.resources {
		if role := ownerRoleOf(r.Kind); role != "" {
			l.fixture.grant(role, l.superuser, r)
			l.bindings[BindingAt{r, Binding{RoleID: role, Subject: l.superuser}}] = true
		}
	}
	l.put(registrarsKey, map[string][]string{"compute": {l.superuser.ID}})
	for i, u := range []User{
		{Type: UserAccount, Organizations: []string{"o0"}}, {Type: UserAccount, Organizations: []string{"o0", "o1"}}, {Type: UserAccount},
		{Type: FederatedUser, Organizations: []string{"o0"}, FederationID: "fed"}, {Type: FederatedUser, Organizations: []string{"o1"}, FederationID: "fed1"},
	} {
		u.ID = fmt.Sprintf("u%d", i)
		l.users[u.ID] = u
		l.subjects = append(l.subjects, l.addUser(u))
	}
	l.grantees = append(l.grantees, l.subjects...)
	for i := range 4 {
		id := fmt.Sprintf("g%d", i)
		l.members[id], l.groups = map[Subject]bool{}, append(l.groups, id)
		l.add(Resource{GroupKind, id}, Resource{OrganizationKind, fmt.Sprintf("o%d", i%2)})
		l.grantees = append(l.grantees, l.addGroup(id, Resource{OrganizationKind, fmt.Sprintf("o%d", i%2)}))
	}
	for _, id := range []string{AllUsers, AllAuthenticatedUsers, "group:organization:o0:users", "group:organization:o1:users", "group:federation:fed:users"} {
		l.grantees = append(l.grantees, Subject{System, id})
	}
	l.subjects = append(l.subjects, Subject{})
}

// change makes a random change, through the service where possible, and updates the
// oracle if it succeeds.
func (l *randomWorld) change() {
	switch l.rand.IntN(24) {
	case 0:
		l.changeRole()
	case 1, 2, 3:
		l.changeMember()
	case 4:
		l.setBindings()
	case 5, 6, 7:
		l.grantAnyhow()
		l.commit(false)
	case 8, 9, 10:
		l.clock.Add(int64(time.Hour) * one(l.rand, []int64{1, 1, 2, 3, 23}))
		before := len(l.bindings)
		l.expire(l.clock.Load())
		l.seen["expired"] += before - len(l.bindings)
	case 11, 12, 13:
		l.move()
	case 14:
		l.setBindings()
	default:
		l.updateBindings()
	}
}

// grantAnyhow writes a binding directly, even if the service would reject it. Such bindings exist in
// practice, for example after a role's kinds have changed.
func (l *randomWorld) grantAnyhow() {
	b := l.someBinding()
	if _, exists := l.stored(b); exists {
		return
	}
	if b.RoleID != CloudOwner && b.RoleID != OrganizationOwner {
		b.ExpiresAt = l.someExpiry()
	}
	for _, t := range storedWith(b.tuple()) {
		l.updates = append(l.updates, authz.Update{Op: authz.Touch, Tuple: t})
	}
	l.bind(b)
}

// someExpiry returns 0 or a time in the next hours.
func (l *randomWorld) someExpiry() int64 {
	if l.rand.IntN(2) == 0 {
		return 0
	}
	return l.clock.Load() + int64(time.Hour)*one(l.rand, []int64{1, 2, 5, 30})
}

// ofKind returns the resources of a kind.
func (l *randomWorld) ofKind(kind string) []Resource {
	return slices.DeleteFunc(slices.Clone(l.resources), func(r Resource) bool { return r.Kind != kind })
}

// move moves a random instance or disk to a random folder, which must succeed within an organization.
func (l *randomWorld) move() {
	movable := append(l.ofKind("compute.instance"), l.ofKind("compute.disk")...)
	r, to := one(l.rand, movable), one(l.rand, l.ofKind(FolderKind))
	_, err := l.Move(l.t.Context(), l.as(l.superuser), r, to.ID)
	want := "INVALID_FIELD"
	if l.isAtOrBelow(r, l.parents[l.parents[to]]) {
		want = ""
		l.parents[r] = to
		l.seen["moved"]++
	}
	if reason(err) != want {
		l.t.Fatalf("move %s to %s: got %v, want the reason %q", r, to, err, want)
	}
}

func (l *randomWorld) someBinding() BindingAt {
	// Custom roles are decided differently from the others, so they get a large share of the bindings.
	roles := l.roles
	if l.rand.IntN(3) == 0 {
		roles = l.roles[len(l.roles)-3:]
	}
	return BindingAt{one(l.rand, l.resources), Binding{RoleID: one(l.rand, roles), Subject: one(l.rand, l.grantees)}}
}

func (l *randomWorld) changeRole() {
	id := one(l.rand, l.roles[len(l.roles)-3:])
	u := RoleUpdate{ID: id, Permissions: l.somePermissions(), Fields: []string{FieldPermissions}}
	op, err := l.UpdateRole(l.t.Context(), l.as(l.superuser), u)
	if err != nil {
		l.t.Fatal(err)
	}
	l.custom[id] = op.Role.Permissions
}

func (l *randomWorld) changeMember() {
	group, who := one(l.rand, l.groups), one(l.rand, l.subjects[:len(l.subjects)-1])
	l.members[group][who] = !l.members[group][who]
	if l.members[group][who] {
		l.updates = append(l.updates, authz.Update{Op: authz.Touch, Tuple: memberOf(group, who)})
	} else {
		l.updates = append(l.updates, deleted(memberOf(group, who)))
	}
	l.commit(false)
}

func (l *randomWorld) updateBindings() {
	b := l.someBinding()
	isExisting := l.rand.IntN(2) == 0
	if isExisting {
		b = one(l.rand, l.sorted())
	}
	b.ExpiresAt = l.someExpiry()
	delta := BindingDelta{Remove: isExisting && l.rand.IntN(2) == 0, Binding: b.Binding}
	if b.Subject == l.superuser {
		return
	}
	_, err := l.UpdateBindings(l.t.Context(), l.as(l.superuser), b.Resource, []BindingDelta{delta})
	switch {
	case l.isRejected(err):
	case delta.Remove:
		l.revoke(b)
	default:
		l.bind(b)
	}
}

// setBindings writes back most bindings of a resource as a client of Yandex Cloud's API does, without
// expiries. It adds a new binding, or one that has expired.
func (l *randomWorld) setBindings() {
	added := l.someBinding()
	if len(l.expired) > 0 && l.rand.IntN(2) == 0 {
		added = one(l.rand, slices.SortedFunc(maps.Keys(l.expired), compareBindingsAt))
	}
	wanted := []Binding{added.Binding}
	for _, b := range l.sorted() {
		if b.Resource == added.Resource && (b.Subject == l.superuser || l.rand.IntN(4) != 0) {
			wanted = append(wanted, b.key())
		}
	}
	_, err := l.SetBindings(l.t.Context(), l.as(l.superuser), added.Resource, wanted)
	if !l.isRejected(err) {
		l.replace(added.Resource, wanted, l.clock.Load())
	}
}

// isRejected reports whether err is a rejection that random roles and subjects can cause. Other errors fail
// the test.
func (l *randomWorld) isRejected(err error) bool {
	l.t.Helper()
	expected := []string{"", "INVALID_FIELD/role_not_grantable", "REFERENCE_NOT_FOUND/role", "REFERENCE_NOT_FOUND/subject", "LAST_OWNER", "PERMISSION_DENIED",
		"INVALID_FIELD"}
	if !slices.Contains(expected, reason(err)) {
		l.t.Fatal(err)
	}
	return err != nil
}

func (l *randomWorld) sorted() []BindingAt {
	var out []BindingAt
	for b := range l.bindings {
		out = append(out, b)
	}
	slices.SortFunc(out, compareBindingsAt)
	return out
}

func compareBindingsAt(a, b BindingAt) int {
	return cmp.Or(cmp.Compare(a.Resource.String(), b.Resource.String()), compareBindings(a.Binding, b.Binding))
}

// randomCheck returns the arguments of a random check. Half of the checks are based on existing bindings.
func (l *randomWorld) randomCheck() (who Subject, name string, on Resource) {
	who, name, on = one(l.rand, l.subjects), one(l.rand, l.names), one(l.rand, l.resources)
	if b := one(l.rand, l.sorted()); l.rand.IntN(2) == 0 {
		name = b.RoleID
		if r, ok := l.catalog.Role(name); ok && len(r.Permissions) > 0 && l.rand.IntN(2) == 0 {
			name = one(l.rand, r.Permissions)
		}
		if b.Subject.Type != GroupSubject && b.Subject.Type != System {
			who = b.Subject
		}
	}
	return who, name, on
}

// verifyCheck compares the decision for one random check with the oracle.
func (l *randomWorld) verifyCheck() (allowed bool) {
	l.t.Helper()
	who, name, on := l.randomCheck()
	r := AuthorizeRequest{Permission: name, Path: []Resource{on}, Explain: l.rand.IntN(4) == 0, Consistency: latest}
	if who == (Subject{}) || l.rand.IntN(2) == 0 {
		r.Subject = who
	} else {
		r.Token = l.as(who).Token
	}
	for up := l.parents[on]; up != (Resource{}) && l.rand.IntN(2) == 0; up = l.parents[up] {
		r.Path = append(r.Path, up)
	}
	if l.rand.IntN(3) == 0 {
		r.Path = append([]Resource{{"compute.snapshot", "x"}}, r.Path...)
	}
	want := l.grantingBindings(who, name, on)
	got, err := l.Authorize(l.t.Context(), &r)
	if err != nil {
		l.t.Fatal(err)
	}
	if got.Allowed != (len(want) > 0) {
		l.t.Fatalf("%v %s %v: allowed %v, bindings that should allow %v", who, name, r.Path, got.Allowed, want)
	}
	if (got.Binding != nil && !slices.Contains(want, *got.Binding)) || (r.Explain && got.Allowed && got.Binding == nil) {
		l.t.Fatalf("%v %s %v: by %v, should be one of %v", who, name, r.Path, got.Binding, want)
	}
	return got.Allowed
}

// verifyExplanation compares complete lists with the oracle.
func (l *randomWorld) verifyExplanation() {
	l.t.Helper()
	who, name, on := one(l.rand, l.subjects[:len(l.subjects)-1]), one(l.rand, l.names), one(l.rand, l.resources)
	why, err := l.ExplainAccess(l.t.Context(), l.as(who), who, name, on)
	if err != nil {
		l.t.Fatal(err)
	}
	got, want := why.Bindings, l.grantingBindings(who, name, on)
	slices.SortFunc(got, compareBindingsAt)
	slices.SortFunc(want, compareBindingsAt)
	if diff := gocmp.Diff(want, got); diff != "" {
		l.t.Fatalf("%v %s %v: %s", who, name, on, diff)
	}
	listed, _, err := l.AllowedSubjects(l.t.Context(), l.as(l.superuser), name, on, Page{Size: MaxPage})
	if err != nil {
		l.t.Fatal(err)
	}
	for _, g := range l.grantees {
		should := false
		for b := range l.bindings {
			reached := b.Subject == g || (b.Subject.Type == GroupSubject && l.members[b.Subject.ID][g])
			should = should || (reached && l.isAtOrBelow(on, b.Resource) && l.gives(b.RoleID, name))
		}
		if slices.ContainsFunc(listed, func(n NamedSubject) bool { return n.Subject == g }) != should {
			l.t.Fatalf("who has %s on %v: %v listed %v, should be %v", name, on, g, !should, should)
		}
	}
}

// verifyList compares all pages of a random list of allowed resources with the oracle.
func (l *randomWorld) verifyList() {
	l.t.Helper()
	who, name, on := l.randomCheck()
	q := AllowedQuery{Subject: cmp.Or(who, Subject{System, AllUsers}), Permission: name, Kind: on.Kind, Within: on}
	for l.parents[q.Within] != (Resource{}) && l.rand.IntN(8) != 0 {
		q.Within = l.parents[q.Within]
	}
	want := slices.DeleteFunc(l.ofKind(q.Kind), func(r Resource) bool {
		return !l.isAtOrBelow(r, q.Within) || len(l.grantingBindings(who, name, r)) == 0
	})
	got := allAllowed(l.t, l.Service, l.as(l.superuser), q, 1+l.rand.Int64N(3))
	if diff := gocmp.Diff(sortedTexts(want), got); diff != "" {
		l.t.Fatalf("%+v (-want +got):\n%s", q, diff)
	}
	l.seen["listed"] += len(got)
}

// verifySuggestedRoles checks that each suggested role would allow a denied request, and that no role that can be
// granted there is smaller than the first.
func (l *randomWorld) verifySuggestedRoles() {
	l.t.Helper()
	who, name, on := l.randomCheck()
	why, err := l.ExplainAccess(l.t.Context(), l.as(l.superuser), cmp.Or(who, Subject{System, AllUsers}), name, on)
	if err != nil {
		l.t.Fatal(err)
	}
	var sizes []int
	for _, r := range l.catalog.Roles() {
		fits := r.Kinds == nil || slices.ContainsFunc(why.Path, func(p Resource) bool { return slices.Contains(r.Kinds, p.Kind) })
		if fits && !(r.Owner && who == Subject{}) && l.gives(r.ID, name) {
			sizes = append(sizes, len(r.Permissions))
		}
	}
	for id, permissions := range l.custom {
		if l.isAtOrBelow(on, Resource{OrganizationKind, "o0"}) && l.gives(id, name) {
			sizes = append(sizes, len(permissions))
		}
	}
	wantsRoles := len(l.grantingBindings(who, name, on)) == 0 && len(sizes) > 0
	if wantsRoles != (len(why.SuggestedRoles) > 0) {
		l.t.Fatalf("%v %s %v: got %d suggested roles, want some: %v", who, name, on, len(why.SuggestedRoles), wantsRoles)
	}
	for i, s := range why.SuggestedRoles {
		if !l.gives(s.Role.ID, name) || !l.isAtOrBelow(on, s.On) || (i == 0 && len(l.permissionsOf(s.Role.ID)) != slices.Min(sizes)) {
			l.t.Fatalf("%v %s %v: got the role %s on %s at position %d, want one that allows it; the smallest has %d permissions",
				who, name, on, s.Role.ID, s.On, i, slices.Min(sizes))
		}
		l.seen["suggested"]++
	}
}

// The service makes the same decisions as the oracle for random hierarchies, groups and custom
// roles, and continues to do so after random changes, moves and expiries. So do its lists and explanations.
func TestProperty_AccessMatchesTheOracle(t *testing.T) {
	worlds, rounds := uint64(4), 30
	if testing.Short() {
		worlds, rounds = 1, 15
	}
	for seed := range worlds {
		l := newLand(t, seed, check.Options{})
		allowed, denied := 0, 0
		// Continue until there are enough decisions and changes of each kind for the test to be meaningful.
		isMeaningful := func() bool {
			return min(allowed, denied, l.seen["listed"]) >= 50 && min(l.seen["moved"], l.seen["expired"], l.seen["suggested"]) >= 3
		}
		for round := 0; round < rounds || !isMeaningful(); round++ {
			l.change()
			l.change()
			for range 60 {
				if l.verifyCheck() {
					allowed++
				} else {
					denied++
				}
			}
			l.verifyExplanation()
			l.verifySuggestedRoles()
			for range 10 {
				l.verifyList()
			}
		}
		t.Logf("%d bindings, %d allowed, %d denied, %v", len(l.bindings), allowed, denied, l.seen)
	}
}
