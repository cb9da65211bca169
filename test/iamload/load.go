package iamload

import (
	"iter"
	"math"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/iam/catalogue"
	"github.com/pemba-authz/pemba/tuple"
)

// A Load generates the schema, tuples and questions that a Plan describes. It is immutable and safe
// for concurrent use.
type Load struct {
	plan   Plan
	schema string
	kinds  []*catalogue.Kind // the kinds of resources that a folder can contain
	roles  []role            // sorted from most to least common
	weight []float64         // weight[i] is the probability of drawing one of roles[:i+1]
}

type role struct {
	relation    string
	permissions []string
	allowedOn   func(kind string) bool
}

// New returns the load that p describes. Its roles come from the shipped catalogue.
func New(p Plan) *Load {
	l := &Load{plan: p.withDefaults()}
	c := catalogue.Shipped()
	random := l.plan.randomFor('r', 0)
	for _, r := range c.Roles() {
		l.roles = append(l.roles, role{relation: catalogue.RelationOf(r.ID), permissions: r.Permissions, allowedOn: r.AllowedOn})
	}
	l.rank(random)
	for _, k := range c.Kinds() {
		if slices.Contains(k.Parents, folderKind) {
			l.kinds = append(l.kinds, k)
		}
	}
	random.Shuffle(len(l.kinds), func(i, j int) { l.kinds[i], l.kinds[j] = l.kinds[j], l.kinds[i] })
	l.schema = c.Schema()
	return l
}

// rank puts the basic roles, such as viewer, first and the other roles in random order. It then
// computes l.weight, so that the roles follow a Zipf distribution in that order.
func (l *Load) rank(random *rand.Rand) {
	random.Shuffle(len(l.roles), func(i, j int) { l.roles[i], l.roles[j] = l.roles[j], l.roles[i] })
	common := []string{"auditor", "admin", "editor", "viewer"}
	slices.SortStableFunc(l.roles, func(a, b role) int {
		rankOf := func(r role) int { return slices.Index(common, strings.TrimPrefix(r.relation, "r.")) }
		return rankOf(b) - rankOf(a)
	})
	sum := 0.0
	for i := range l.roles {
		sum += math.Pow(float64(i+1), -l.plan.Skew)
		l.weight = append(l.weight, sum)
	}
	for i := range l.weight {
		l.weight[i] /= sum
	}
}

func (l *Load) drawRole(random *rand.Rand) *role {
	i, _ := slices.BinarySearch(l.weight, random.Float64())
	return &l.roles[min(i, len(l.roles)-1)]
}

// Schema returns the IAM's schema.
func (l *Load) Schema() string { return l.schema }

const (
	resourceType = "iam.resource"
	groupType    = "iam.group"
	systemType   = "iam.system"

	organizationKind = "organization-manager.organization"
	cloudKind        = "resource-manager.cloud"
	folderKind       = "resource-manager.folder"
)

func resource(kind string, n int) tuple.Object {
	return tuple.Object{Type: resourceType, ID: kind + "/" + id(kind[0], n)}
}

// id returns a 20-character ID that looks like the ID of a real resource. The first part is a hash
// of n, and the last five characters encode n itself.
func id(letter byte, n int) string {
	const digits = "0123456789abcdefghijklmnopqrstuv"
	var text [20]byte
	text[0], text[1], text[2] = 'b', '1', letter
	// Each character takes five bits of x. The multiplier is that of Fibonacci hashing.
	for i, x := 3, uint64(n+1)*0x9e3779b97f4a7c15; i < len(text); i++ {
		if i == 15 {
			x = uint64(n)
		}
		text[i] = digits[x&31]
		x >>= 5
	}
	return string(text[:])
}

func (l *Load) organization(n int) tuple.Object { return resource(organizationKind, n) }
func (l *Load) cloud(n int) tuple.Object        { return resource(cloudKind, n) }
func (l *Load) folder(n int) tuple.Object       { return resource(folderKind, n) }

// kindOf returns the kind of the n-th resource. Some kinds are more common than
// others.
func (l *Load) kindOf(n int) *catalogue.Kind {
	random := l.plan.randomFor('k', n)
	return l.kinds[random.IntN(1+random.IntN(len(l.kinds)))]
}

func (l *Load) resource(n int) tuple.Object { return resource(l.kindOf(n).ID, n) }

// cloudOf returns the index of the cloud that contains a folder.
func (l *Load) cloudOf(folder int) int        { return folder % l.plan.Clouds }
func (l *Load) folderOf(resource int) int     { return resource % l.plan.Folders }
func (l *Load) organizationOf(folder int) int { return l.cloudOf(folder) % l.plan.Organizations }

// user returns the n-th user of an organization. Of ten users, three are service accounts and one is
// a federated user.
func (l *Load) user(organization, n int) tuple.Subject {
	number := organization + l.plan.Organizations*n
	switch n % 10 {
	case 0, 1, 2:
		return tuple.Subject{Type: "iam.serviceAccount", ID: id('s', number)}
	case 3:
		return tuple.Subject{Type: "iam.federatedUser", ID: id('f', number)}
	}
	return tuple.Subject{Type: "iam.userAccount", ID: id('u', number)}
}

// usersPerOrganization returns the number of users in each organization.
func (l *Load) usersPerOrganization() int  { return max(1, l.plan.Users/l.plan.Organizations) }
func (l *Load) groupsPerOrganization() int { return max(1, l.plan.Groups/l.plan.Organizations) }

func (l *Load) group(organization, n int) tuple.Object {
	return tuple.Object{Type: groupType, ID: id('g', organization+l.plan.Organizations*n)}
}

// members returns the indexes of the users in the n-th group of an organization. Most groups are
// small, and a few have hundreds of members.
func (l *Load) members(organization, n int) []int {
	random := l.plan.randomFor('g', organization+l.plan.Organizations*n)
	var out []int
	for range 2 + int(10*random.ExpFloat64()*random.ExpFloat64()) {
		out = append(out, random.IntN(l.usersPerOrganization()))
	}
	return out
}

// systemGroups returns the built-in groups that every user of the organization belongs to. Service
// accounts belong only to the first two.
func systemGroups(organization tuple.Object) []tuple.Subject {
	_, name, _ := strings.Cut(organization.ID, "/")
	return []tuple.Subject{
		{Type: systemType, ID: "allUsers"}, {Type: systemType, ID: "allAuthenticatedUsers"},
		{Type: systemType, ID: "group:organization:" + name + ":users"},
	}
}

// Tuples yields all tuples of the load. A few tuples occur more than once.
func (l *Load) Tuples() iter.Seq[tuple.Tuple] {
	return func(yield func(tuple.Tuple) bool) {
		_ = l.hierarchy(yield) && l.memberships(yield) && l.bindings(yield)
	}
}

// hierarchy yields the parent tuple of every cloud, folder and resource. It returns false as soon
// as yield does.
func (l *Load) hierarchy(yield func(tuple.Tuple) bool) bool {
	put := func(child, parent tuple.Object) bool {
		return yield(tuple.Tuple{Object: child, Relation: "parent", Subject: tuple.Subject{Type: parent.Type, ID: parent.ID}})
	}
	for i := range l.plan.Clouds {
		if !put(l.cloud(i), l.organization(i%l.plan.Organizations)) {
			return false
		}
	}
	for i := range l.plan.Folders {
		if !put(l.folder(i), l.cloud(l.cloudOf(i))) {
			return false
		}
	}
	for i := range l.plan.Resources {
		if !put(l.resource(i), l.folder(l.folderOf(i))) {
			return false
		}
	}
	return true
}

func (l *Load) memberships(yield func(tuple.Tuple) bool) bool {
	for o := range l.plan.Organizations {
		for g := range l.groupsPerOrganization() {
			for _, u := range l.members(o, g) {
				if !yield(tuple.Tuple{Object: l.group(o, g), Relation: "member", Subject: l.user(o, u)}) {
					return false
				}
			}
		}
	}
	return true
}

func (l *Load) bindings(yield func(tuple.Tuple) bool) bool {
	for i := range l.plan.Bindings {
		b := l.binding(i)
		if !yield(tuple.Tuple{Object: b.scope, Relation: b.role.relation, Subject: b.subject}) {
			return false
		}
	}
	return true
}
