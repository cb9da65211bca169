package graph

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

// roleWorld models a catalog of roles in the way that the IAM layer does. It has a relation for each role,
// a permission for each set of roles, and one tree of resources.
type roleWorld struct {
	random *rand.Rand
	roles  int
	grants map[string][]int    // permission -> roles
	parent map[string]string   // resource -> its parent
	bound  map[string][]string // "resource role" -> subjects
	groups map[string][]string // group -> members, which may be groups
	users  []string
}

func newRoleWorld(seed uint64, roles, permissions int) *roleWorld {
	m := &roleWorld{
		random: rand.New(rand.NewPCG(seed, 1)), roles: roles, grants: map[string][]int{},
		parent: map[string]string{}, bound: map[string][]string{}, groups: map[string][]string{},
	}
	for i := range permissions {
		m.grants[fmt.Sprint("svc.p", i)] = m.some(roles, 1+m.random.IntN(roles/2))
	}
	for i := range 20 {
		m.users = append(m.users, fmt.Sprint("user:u", i), fmt.Sprint("bot:b", i))
	}
	for i := range 12 {
		for range 4 {
			m.groups[fmt.Sprint("g", i)] = append(m.groups[fmt.Sprint("g", i)], m.subject())
		}
		if next := i + 1; next < 12 && i%3 > 0 {
			m.groups[fmt.Sprint("g", i)] = append(m.groups[fmt.Sprint("g", i)], fmt.Sprintf("group:g%d#member", next))
		}
	}
	for i := range 40 {
		r := fmt.Sprint("r", i)
		if i > 0 {
			m.parent[r] = fmt.Sprint("r", (i-1)/3)
		}
		for range m.random.IntN(6) {
			key, subject := fmt.Sprintf("%s %d", r, m.random.IntN(roles)), m.subject()
			if m.random.IntN(3) == 0 {
				subject = fmt.Sprintf("group:g%d#member", m.random.IntN(12))
			}
			if !slices.Contains(m.bound[key], subject) {
				m.bound[key] = append(m.bound[key], subject)
			}
		}
	}
	return m
}

func (rw *roleWorld) subject() string { return rw.users[rw.random.IntN(len(rw.users))] }

func (rw *roleWorld) some(of, n int) []int { return rw.random.Perm(of)[:n] }

// permissions returns the names of the permissions in a stable order.
func (rw *roleWorld) permissions() []string {
	var out []string
	for i := range rw.grants {
		out = append(out, i)
	}
	slices.Sort(out)
	return out
}

// schema returns the catalog as a schema. As in large catalogs, every second permission is only an
// alias of another.
func (rw *roleWorld) schema() string {
	var b strings.Builder
	b.WriteString("definition user {}\ndefinition bot {}\ndefinition group { relation member: user | bot | group#member }\n")
	b.WriteString("definition iam.resource {\nrelation parent: iam.resource\n")
	for i := range rw.roles {
		fmt.Fprintf(&b, "relation r.x%d: user | bot | user:* | group#member\n", i)
	}
	for n, name := range rw.permissions() {
		class := name
		if n%2 == 0 {
			class = "class." + strings.TrimPrefix(name, "svc.")
			fmt.Fprintf(&b, "permission %s = %s\n", name, class)
		}
		fmt.Fprintf(&b, "permission %s = parent->%s", class, class)
		for _, i := range rw.grants[name] {
			fmt.Fprintf(&b, " + r.x%d", i)
		}
		b.WriteString("\n")
	}
	b.WriteString("}\n")
	return b.String()
}

func (rw *roleWorld) tuples() string {
	var b strings.Builder
	for child, parent := range rw.parent {
		fmt.Fprintf(&b, "iam.resource:%s#parent@iam.resource:%s\n", child, parent)
	}
	for group, members := range rw.groups {
		for _, subject := range slices.Compact(slices.Sorted(slices.Values(members))) {
			fmt.Fprintf(&b, "group:%s#member@%s\n", group, subject)
		}
	}
	for key, subjects := range rw.bound {
		resource, role, _ := strings.Cut(key, " ")
		for _, subject := range subjects {
			fmt.Fprintf(&b, "iam.resource:%s#r.x%s@%s\n", resource, role, subject)
		}
	}
	return b.String()
}

// may is the reference implementation. It reports whether a role that has the permission is bound to the
// subject or one of its groups, on the resource or one of its ancestors.
func (rw *roleWorld) may(subject, permission, resource string) bool {
	for r := resource; r != ""; r = rw.parent[r] {
		for _, role := range rw.grants[permission] {
			for _, bound := range rw.bound[fmt.Sprintf("%s %d", r, role)] {
				if rw.isIn(subject, bound) {
					return true
				}
			}
		}
	}
	return false
}

func (rw *roleWorld) isIn(subject, bound string) bool {
	group, isGroup := strings.CutSuffix(strings.TrimPrefix(bound, "group:"), "#member")
	return subject == bound || (isGroup && slices.ContainsFunc(rw.groups[group], func(member string) bool { return rw.isIn(subject, member) }))
}

func TestRoles_AgreeWithTheirMeaning(t *testing.T) {
	harness.SkipUnderRace(t)
	seeds := uint64(3)
	if testing.Short() {
		seeds = 1
	}
	for seed := range seeds {
		m := newRoleWorld(seed, 40+int(seed%3)*80, 24)
		w := newWorld(t, m.schema(), m.tuples())
		w.now = noon
		if len(w.graph.shapeAt) == 0 {
			t.Fatal("no search has many roles")
		}
		for _, permission := range m.permissions() {
			for i := range 40 {
				m.compare(w, permission, fmt.Sprint("r", i), m.subject())
			}
			m.compareLists(w, permission, fmt.Sprint("r", m.random.IntN(40)), m.subject())
		}
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

// compare verifies that the search, the walk and Explain give the same decision. It forces the walk by
// adding an irrelevant contextual tuple.
func (rw *roleWorld) compare(w *world, permission, resource, subject string) {
	w.t.Helper()
	want := rw.may(subject, permission, resource)
	q := w.query(fmt.Sprintf("iam.resource:%s#%s@%s", resource, permission, subject))
	searched, err := w.runQuery(q)
	if err != nil || (searched.Decision == Allowed) != want {
		w.t.Errorf("%s %s %s: searched %v, %v; want %v", subject, permission, resource, searched.Decision, err, want)
	}
	explained, err := w.graph.Explain(context.Background(), w.view(), q)
	if err != nil || explained.Decision != searched.Decision {
		w.t.Errorf("%s %s %s: Explain returned %v, %v, want %v", subject, permission, resource, explained, err, searched.Decision)
	}
	q.Contextual = parseTuples(w.t, "group:other#member@user:other")
	walked, err := w.runQuery(q)
	if err != nil || walked.Decision != searched.Decision {
		w.t.Errorf("%s %s %s: the walk returned %v, %v, want %v", subject, permission, resource, walked.Decision, err, searched.Decision)
	}
}

func (rw *roleWorld) compareLists(w *world, permission, resource, subject string) {
	w.t.Helper()
	var resources, subjects []string
	for i := range 40 {
		if r := fmt.Sprint("r", i); rw.may(subject, permission, r) {
			resources = append(resources, r)
		}
	}
	for _, u := range rw.users {
		if id, isUser := strings.CutPrefix(u, "user:"); isUser && rw.may(u, permission, resource) {
			subjects = append(subjects, id)
		}
	}
	for text, want := range map[string][]string{
		fmt.Sprintf("iam.resource:?#%s@%s", permission, subject):       resources,
		fmt.Sprintf("iam.resource:%s#%s@user:?", resource, permission): subjects,
	} {
		got, _, err := w.listing(text)
		slices.Sort(got)
		slices.Sort(want)
		if err != nil || !slices.Equal(got, want) {
			w.t.Errorf("%s: %v, %v; want %v", text, got, err, want)
		}
	}
}

// Permissions share a search if they read the same relations in the same way, and only if the permissions
// that they lead to do so too.
func TestSearches_OnlyEquivalentOnesAreShared(t *testing.T) {
	w := newWorld(t, `definition user {}
		definition folder {
			relation parent: folder
			relation a: user
			relation b: user
			permission one = a + parent->one
			permission two = parent->two + a
			permission alias = two
			permission three = a + parent->b
			permission four = a + parent->five
			permission five = a + parent->four
			permission once = a + parent->a
		}`, `
		folder:c#parent@folder:p
		folder:d#parent@folder:c
		folder:p#a@user:ann
		folder:p#b@user:bob`)
	of := func(name string) int32 { return w.graph.programs[w.graph.types[1].relations[name]].search }
	for _, same := range []string{"two", "alias", "four", "five"} {
		if of(same) != of("one") {
			t.Errorf("%s has a search of its own", same)
		}
	}
	for _, other := range []string{"three", "once", "a", "b"} {
		if of(other) == of("one") {
			t.Errorf("%s shares its search", other)
		}
	}
	w.expect(`
		folder:d#one@user:ann = allowed
		folder:d#alias@user:ann = allowed
		folder:d#four@user:ann = allowed
		folder:d#once@user:ann = denied
		folder:c#once@user:ann = allowed
		folder:c#three@user:ann = denied
		folder:c#three@user:bob = allowed
		folder:c#one@user:bob = denied`)
}
