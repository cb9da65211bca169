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
func (w *randomWorld) somePermissions() []string {
	owner, _ := w.catalog.Role(OrganizationOwner)
	var out []string
	for range 1 + w.rand.IntN(8) {
		out = append(out, one(w.rand, owner.Permissions))
	}
	return append(out, "compute.instances.start")
}

func (w *randomWorld) add(r, parent Resource) Resource {
	w.resources = append(w.resources, r)
	if parent != (Resource{}) {
		w.parents[r] = parent
	}
	return r
}

func (w *randomWorld) plantHierarchy() {
	for o := range 2 {
		org := w.add(w.addOrganization(fmt.Sprintf("o%d", o)), Resource{})
		for c := range 1 + w.rand.IntN(2) {
			cloud := w.add(w.addCloud(fmt.Sprintf("c%d%d", o, c), org), org)
			for f := range 1 + w.rand.IntN(3) {
				folder := w.add(w.addFolder(fmt.Sprintf("f%d%d%d", o, c, f), cloud), cloud)
				for i := range 1 + w.rand.IntN(3) {
					vm := w.add(Resource{"compute.instance", fmt.Sprintf("vm%s-%d", folder.ID, i)}, folder)
					w.below(vm, folder)
					// Sometimes add a level below the instance.
					if w.rand.IntN(3) == 0 {
						disk := w.add(Resource{"compute.disk", "disk" + vm.ID}, vm)
						w.below(disk, vm)
					}
				}
			}
		}
	}
}

func (w *randomWorld) plantSubjects() {
	var folders []Resource
	for _, r := range w.resources {
		if r.Kind == FolderKind {
			folders = append(folders, r)
		}
	}
	for i := range 6 {
		in := one(w.rand, folders)
		a := w.addAccount(fmt.Sprintf("sa%d", i), in)
		w.add(Resource{ServiceAccountKind, a.ID}, in)
		w.subjects = append(w.subjects, a)
	}
	w.superuser = w.subjects[0]
	for _, r := range w.resources {
		if role := ownerRoleOf(r.Kind); role != "" {
			w.fixture.grant(role, w.superuser, r)
			w.bindings[BindingAt{r, Binding{RoleID: role, Subject: w.superuser}}] = true
		}
	}
	w.put(registrarsKey, map[string][]string{"compute": {w.superuser.ID}})
	for i, u := range []User{
		{Type: UserAccount, Organizations: []string{"o0"}}, {Type: UserAccount, Organizations: []string{"o0", "o1"}}, {Type: UserAccount},
		{Type: FederatedUser, Organizations: []string{"o0"}, FederationID: "fed"}, {Type: FederatedUser, Organizations: []string{"o1"}, FederationID: "fed1"},
	} {
		u.ID = fmt.Sprintf("u%d", i)
		w.users[u.ID] = u
		w.subjects = append(w.subjects, w.addUser(u))
	}
	w.grantees = append(w.grantees, w.subjects...)
	for i := range 4 {
		id := fmt.Sprintf("g%d", i)
		w.members[id], w.groups = map[Subject]bool{}, append(w.groups, id)
		w.add(Resource{GroupKind, id}, Resource{OrganizationKind, fmt.Sprintf("o%d", i%2)})
		w.grantees = append(w.grantees, w.addGroup(id, Resource{OrganizationKind, fmt.Sprintf("o%d", i%2)}))
	}
	for _, id := range []string{AllUsers, AllAuthenticatedUsers, "group:organization:o0:users", "group:organization:o1:users", "group:federation:fed:users"} {
		w.grantees = append(w.grantees, Subject{System, id})
	}
	w.subjects = append(w.subjects, Subject{})
}

// change makes a random change, through the service where possible, and updates the
// oracle if it succeeds.
func (w *randomWorld) change() {
	switch w.rand.IntN(24) {
	case 0:
		w.changeRole()
	case 1, 2, 3:
		w.changeMember()
	case 4:
		w.setBindings()
	case 5, 6, 7:
		w.grantAnyhow()
		w.commit(false)
	case 8, 9, 10:
		w.clock.Add(int64(time.Hour) * one(w.rand, []int64{1, 1, 2, 3, 23}))
		before := len(w.bindings)
		w.expire(w.clock.Load())
		w.seen["expired"] += before - len(w.bindings)
	case 11, 12, 13:
		w.move()
	case 14:
		w.setBindings()
	default:
		w.updateBindings()
	}
}

// grantAnyhow writes a binding directly, even if the service would reject it. Such bindings exist in
// practice, for example after a role's kinds have changed.
func (w *randomWorld) grantAnyhow() {
	b := w.someBinding()
	if _, exists := w.stored(b); exists {
		return
	}
	if b.RoleID != CloudOwner && b.RoleID != OrganizationOwner {
		b.ExpiresAt = w.someExpiry()
	}
	for _, t := range storedWith(b.tuple()) {
		w.updates = append(w.updates, authz.Update{Op: authz.Touch, Tuple: t})
	}
	w.bind(b)
}

// someExpiry returns 0 or a time in the next hours.
func (w *randomWorld) someExpiry() int64 {
	if w.rand.IntN(2) == 0 {
		return 0
	}
	return w.clock.Load() + int64(time.Hour)*one(w.rand, []int64{1, 2, 5, 30})
}

// ofKind returns the resources of a kind.
func (w *randomWorld) ofKind(kind string) []Resource {
	return slices.DeleteFunc(slices.Clone(w.resources), func(r Resource) bool { return r.Kind != kind })
}

// move moves a random instance or disk to a random folder, which must succeed within an organization.
func (w *randomWorld) move() {
	movable := append(w.ofKind("compute.instance"), w.ofKind("compute.disk")...)
	r, to := one(w.rand, movable), one(w.rand, w.ofKind(FolderKind))
	_, err := w.Move(w.t.Context(), w.as(w.superuser), r, to.ID)
	want := "INVALID_FIELD"
	if w.isAtOrBelow(r, w.parents[w.parents[to]]) {
		want = ""
		w.parents[r] = to
		w.seen["moved"]++
	}
	if reason(err) != want {
		w.t.Fatalf("move %s to %s: got %v, want the reason %q", r, to, err, want)
	}
}

func (w *randomWorld) someBinding() BindingAt {
	// Custom roles are decided differently from the others, so they get a large share of the bindings.
	roles := w.roles
	if w.rand.IntN(3) == 0 {
		roles = w.roles[len(w.roles)-3:]
	}
	return BindingAt{one(w.rand, w.resources), Binding{RoleID: one(w.rand, roles), Subject: one(w.rand, w.grantees)}}
}

func (w *randomWorld) changeRole() {
	id := one(w.rand, w.roles[len(w.roles)-3:])
	u := RoleUpdate{ID: id, Permissions: w.somePermissions(), Fields: []string{FieldPermissions}}
	op, err := w.UpdateRole(w.t.Context(), w.as(w.superuser), u)
	if err != nil {
		w.t.Fatal(err)
	}
	w.custom[id] = op.Role.Permissions
}

func (w *randomWorld) changeMember() {
	group, who := one(w.rand, w.groups), one(w.rand, w.subjects[:len(w.subjects)-1])
	w.members[group][who] = !w.members[group][who]
	if w.members[group][who] {
		w.updates = append(w.updates, authz.Update{Op: authz.Touch, Tuple: memberOf(group, who)})
	} else {
		w.updates = append(w.updates, deleted(memberOf(group, who)))
	}
	w.commit(false)
}

func (w *randomWorld) updateBindings() {
	b := w.someBinding()
	isExisting := w.rand.IntN(2) == 0
	if isExisting {
		b = one(w.rand, w.sorted())
	}
	b.ExpiresAt = w.someExpiry()
	delta := BindingDelta{Remove: isExisting && w.rand.IntN(2) == 0, Binding: b.Binding}
	if b.Subject == w.superuser {
		return
	}
	_, err := w.UpdateBindings(w.t.Context(), w.as(w.superuser), b.Resource, []BindingDelta{delta})
	switch {
	case w.isRejected(err):
	case delta.Remove:
		w.revoke(b)
	default:
		w.bind(b)
	}
}

// setBindings writes back most bindings of a resource as a client of Yandex Cloud's API does, without
// expiries. It adds a new binding, or one that has expired.
func (w *randomWorld) setBindings() {
	added := w.someBinding()
	if len(w.expired) > 0 && w.rand.IntN(2) == 0 {
		added = one(w.rand, slices.SortedFunc(maps.Keys(w.expired), compareBindingsAt))
	}
	wanted := []Binding{added.Binding}
	for _, b := range w.sorted() {
		if b.Resource == added.Resource && (b.Subject == w.superuser || w.rand.IntN(4) != 0) {
			wanted = append(wanted, b.key())
		}
	}
	_, err := w.SetBindings(w.t.Context(), w.as(w.superuser), added.Resource, wanted)
	if !w.isRejected(err) {
		w.replace(added.Resource, wanted, w.clock.Load())
	}
}

// isRejected reports whether err is a rejection that random roles and subjects can cause. Other errors fail
// the test.
func (w *randomWorld) isRejected(err error) bool {
	w.t.Helper()
	expected := []string{"", "INVALID_FIELD/role_not_grantable", "REFERENCE_NOT_FOUND/role", "REFERENCE_NOT_FOUND/subject", "LAST_OWNER", "PERMISSION_DENIED",
		"INVALID_FIELD"}
	if !slices.Contains(expected, reason(err)) {
		w.t.Fatal(err)
	}
	return err != nil
}

func (w *randomWorld) sorted() []BindingAt {
	var out []BindingAt
	for b := range w.bindings {
		out = append(out, b)
	}
	slices.SortFunc(out, compareBindingsAt)
	return out
}

func compareBindingsAt(a, b BindingAt) int {
	return cmp.Or(cmp.Compare(a.Resource.String(), b.Resource.String()), compareBindings(a.Binding, b.Binding))
}

// randomCheck returns the arguments of a random check. Half of the checks are based on existing bindings.
func (w *randomWorld) randomCheck() (who Subject, name string, on Resource) {
	who, name, on = one(w.rand, w.subjects), one(w.rand, w.names), one(w.rand, w.resources)
	if b := one(w.rand, w.sorted()); w.rand.IntN(2) == 0 {
		name = b.RoleID
		if r, ok := w.catalog.Role(name); ok && len(r.Permissions) > 0 && w.rand.IntN(2) == 0 {
			name = one(w.rand, r.Permissions)
		}
		if b.Subject.Type != GroupSubject && b.Subject.Type != System {
			who = b.Subject
		}
	}
	return who, name, on
}

// verifyCheck compares the decision for one random check with the oracle.
func (w *randomWorld) verifyCheck() (allowed bool) {
	w.t.Helper()
	who, name, on := w.randomCheck()
	r := AuthorizeRequest{Permission: name, Path: []Resource{on}, Explain: w.rand.IntN(4) == 0, Consistency: latest}
	if who == (Subject{}) || w.rand.IntN(2) == 0 {
		r.Subject = who
	} else {
		r.Token = w.as(who).Token
	}
	for up := w.parents[on]; up != (Resource{}) && w.rand.IntN(2) == 0; up = w.parents[up] {
		r.Path = append(r.Path, up)
	}
	if w.rand.IntN(3) == 0 {
		r.Path = append([]Resource{{"compute.snapshot", "x"}}, r.Path...)
	}
	want := w.grantingBindings(who, name, on)
	got, err := w.Authorize(w.t.Context(), &r)
	if err != nil {
		w.t.Fatal(err)
	}
	if got.Allowed != (len(want) > 0) {
		w.t.Fatalf("%v %s %v: allowed %v, bindings that should allow %v", who, name, r.Path, got.Allowed, want)
	}
	if (got.Binding != nil && !slices.Contains(want, *got.Binding)) || (r.Explain && got.Allowed && got.Binding == nil) {
		w.t.Fatalf("%v %s %v: by %v, should be one of %v", who, name, r.Path, got.Binding, want)
	}
	return got.Allowed
}

// verifyExplanation compares complete lists with the oracle.
func (w *randomWorld) verifyExplanation() {
	w.t.Helper()
	who, name, on := one(w.rand, w.subjects[:len(w.subjects)-1]), one(w.rand, w.names), one(w.rand, w.resources)
	why, err := w.ExplainAccess(w.t.Context(), w.as(who), who, name, on)
	if err != nil {
		w.t.Fatal(err)
	}
	got, want := why.Bindings, w.grantingBindings(who, name, on)
	slices.SortFunc(got, compareBindingsAt)
	slices.SortFunc(want, compareBindingsAt)
	if diff := gocmp.Diff(want, got); diff != "" {
		w.t.Fatalf("%v %s %v: %s", who, name, on, diff)
	}
	listed, _, err := w.AllowedSubjects(w.t.Context(), w.as(w.superuser), name, on, Page{Size: MaxPage})
	if err != nil {
		w.t.Fatal(err)
	}
	for _, g := range w.grantees {
		should := false
		for b := range w.bindings {
			reached := b.Subject == g || (b.Subject.Type == GroupSubject && w.members[b.Subject.ID][g])
			should = should || (reached && w.isAtOrBelow(on, b.Resource) && w.gives(b.RoleID, name))
		}
		if slices.ContainsFunc(listed, func(n NamedSubject) bool { return n.Subject == g }) != should {
			w.t.Fatalf("who has %s on %v: %v listed %v, should be %v", name, on, g, !should, should)
		}
	}
}

// verifyList compares all pages of a random list of allowed resources with the oracle.
func (w *randomWorld) verifyList() {
	w.t.Helper()
	who, name, on := w.randomCheck()
	q := AllowedQuery{Subject: cmp.Or(who, Subject{System, AllUsers}), Permission: name, Kind: on.Kind, Within: on}
	for w.parents[q.Within] != (Resource{}) && w.rand.IntN(8) != 0 {
		q.Within = w.parents[q.Within]
	}
	want := slices.DeleteFunc(w.ofKind(q.Kind), func(r Resource) bool {
		return !w.isAtOrBelow(r, q.Within) || len(w.grantingBindings(who, name, r)) == 0
	})
	got := allAllowed(w.t, w.Service, w.as(w.superuser), q, 1+w.rand.Int64N(3))
	if diff := gocmp.Diff(sortedTexts(want), got); diff != "" {
		w.t.Fatalf("%+v (-want +got):\n%s", q, diff)
	}
	w.seen["listed"] += len(got)
}

// verifySuggestedRoles checks that each suggested role would allow a denied request, and that no role that can be
// granted there is smaller than the first.
func (w *randomWorld) verifySuggestedRoles() {
	w.t.Helper()
	who, name, on := w.randomCheck()
	why, err := w.ExplainAccess(w.t.Context(), w.as(w.superuser), cmp.Or(who, Subject{System, AllUsers}), name, on)
	if err != nil {
		w.t.Fatal(err)
	}
	var sizes []int
	for _, r := range w.catalog.Roles() {
		fits := r.Kinds == nil || slices.ContainsFunc(why.Path, func(p Resource) bool { return slices.Contains(r.Kinds, p.Kind) })
		if fits && !(r.Owner && who == Subject{}) && w.gives(r.ID, name) {
			sizes = append(sizes, len(r.Permissions))
		}
	}
	for id, permissions := range w.custom {
		if w.isAtOrBelow(on, Resource{OrganizationKind, "o0"}) && w.gives(id, name) {
			sizes = append(sizes, len(permissions))
		}
	}
	wantsRoles := len(w.grantingBindings(who, name, on)) == 0 && len(sizes) > 0
	if wantsRoles != (len(why.SuggestedRoles) > 0) {
		w.t.Fatalf("%v %s %v: got %d suggested roles, want some: %v", who, name, on, len(why.SuggestedRoles), wantsRoles)
	}
	for i, s := range why.SuggestedRoles {
		if !w.gives(s.Role.ID, name) || !w.isAtOrBelow(on, s.On) || (i == 0 && len(w.permissionsOf(s.Role.ID)) != slices.Min(sizes)) {
			w.t.Fatalf("%v %s %v: got the role %s on %s at position %d, want one that allows it; the smallest has %d permissions",
				who, name, on, s.Role.ID, s.On, i, slices.Min(sizes))
		}
		w.seen["suggested"]++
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
