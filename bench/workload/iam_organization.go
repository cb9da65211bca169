package workload

import (
	"math/rand/v2"
	"strconv"

	"github.com/pemba-authz/pemba/tuple"
)

// groupLevels holds the number of user groups on each level of an organization. The levels are the
// company, divisions, departments, teams and squads. Each group contains the groups below it, so a
// user is at most five memberships away from the company's group.
var groupLevels = [...]int{1, 3, 9, 18, 36}

// An org is one organization of the iam workload. Its IDs have the form "o<org>-<letter><number>" and
// are numbered within the organization, so queries can name objects without a lookup table. The
// letter is u for a user, g for a group, c for a cloud, f for a folder, s for a service account, n
// for an instance group and i for an instance.
type org struct {
	index  int
	budget int    // the number of tuples
	prefix string // "o<org>"

	users, clouds, folders, accounts int
	// instanceGroups is the number of instance groups. The number of user groups is fixed.
	instanceGroups int
	// instances is the number of instances. They use whatever is left of the tuple budget.
	instances int
}

// planOrg sizes an organization in proportion to its budget of tuples.
func planOrg(index, budget int) org {
	share := func(perPart int) int { return perPart * budget / partTuples }
	o := org{index: index, budget: budget, prefix: "o" + strconv.Itoa(index)}
	o.users = max(36, share(600))
	o.clouds = max(2, share(6))
	o.folders = max(6, share(60))
	o.accounts = 2 * o.folders
	o.instanceGroups = o.folders
	return o
}

// An emitter yields the tuples of one organization, until the tuple budget is used up or the consumer stops.
type emitter struct {
	*rand.Rand
	prefix    string
	remaining int
	yield     func(tuple.Tuple) bool
	seen      map[tuple.Key]struct{}
}

// generate yields exactly o.budget tuples and returns the number of instances. The
// last instance may lack some of its tuples.
func (o *org) generate(seed uint64, yield func(tuple.Tuple) bool) int {
	e := &emitter{
		Rand:      rand.New(rand.NewPCG(seed, uint64(o.index))),
		prefix:    o.prefix,
		remaining: o.budget,
		yield:     yield,
		seen:      make(map[tuple.Key]struct{}, o.budget),
	}
	o.hierarchy(e)
	o.userGroups(e)
	o.organizationBindings(e)
	o.cloudBindings(e)
	o.folderBindings(e)
	o.serviceAccounts(e)
	return o.fillInstances(e)
}

func (e *emitter) id(letter byte, n int) string { return id(e.prefix, letter, n) }

// id returns "<prefix>-<letter><n>".
func id(prefix string, letter byte, n int) string {
	b := make([]byte, 0, 24)
	b = append(append(b, prefix...), '-', letter)
	return string(strconv.AppendInt(b, int64(n), 10))
}

// add yields a tuple, unless it was yielded before.
func (e *emitter) add(object tuple.Object, relation string, subject tuple.Subject) {
	t := tuple.Tuple{Object: object, Relation: relation, Subject: subject}
	if _, isDuplicate := e.seen[t.Key()]; isDuplicate || e.remaining == 0 {
		return
	}
	e.seen[t.Key()] = struct{}{}
	e.remaining--
	if !e.yield(t) {
		e.remaining = 0
	}
}

func (e *emitter) organization() tuple.Object {
	return tuple.Object{Type: "organization", ID: e.prefix}
}
func (e *emitter) cloud(n int) tuple.Object  { return tuple.Object{Type: "cloud", ID: e.id('c', n)} }
func (e *emitter) folder(n int) tuple.Object { return tuple.Object{Type: "folder", ID: e.id('f', n)} }
func (e *emitter) account(n int) tuple.Object {
	return tuple.Object{Type: "service_account", ID: e.id('s', n)}
}
func (e *emitter) user(n int) tuple.Subject { return tuple.Subject{Type: "user", ID: e.id('u', n)} }

// group returns the n-th group of a level. The company's group has level 0.
func (e *emitter) group(level, n int) tuple.Object {
	for _, size := range groupLevels[:level] {
		n += size
	}
	return tuple.Object{Type: "group", ID: e.id('g', n)}
}

// members returns the userset of the n-th group of a level.
func (e *emitter) members(level, n int) tuple.Subject { return userset(e.group(level, n)) }

func userset(group tuple.Object) tuple.Subject {
	return tuple.Subject{Type: group.Type, ID: group.ID, Relation: "member"}
}

func asSubject(o tuple.Object) tuple.Subject { return tuple.Subject{Type: o.Type, ID: o.ID} }

func (o *org) anyUser(e *emitter) tuple.Subject { return e.user(e.IntN(o.users)) }

func (e *emitter) anyGroup(level int) tuple.Subject {
	return e.members(level, e.IntN(groupLevels[level]))
}

// hierarchy creates the clouds and folders.
func (o *org) hierarchy(e *emitter) {
	for c := range o.clouds {
		e.add(e.cloud(c), "organization", asSubject(e.organization()))
	}
	for f := range o.folders {
		e.add(e.folder(f), "cloud", asSubject(e.cloud(f%o.clouds)))
	}
}

// userGroups generates the hierarchy of groups, and adds every user to one or two squads, which are the
// innermost groups.
func (o *org) userGroups(e *emitter) {
	for level, size := range groupLevels {
		for n := range size {
			e.add(e.group(level, n), "organization", asSubject(e.organization()))
			if level > 0 {
				above := n * groupLevels[level-1] / size
				e.add(e.group(level-1, above), "member", e.members(level, n))
			}
		}
	}
	squads := len(groupLevels) - 1
	for u := range o.users {
		e.add(e.group(squads, u%groupLevels[squads]), "member", e.user(u))
		if e.IntN(4) == 0 {
			e.add(e.group(squads, e.IntN(groupLevels[squads])), "member", e.user(u))
		}
	}
}

// kinds lists the object types that the iam workload queries, each with the permissions to check.
var kinds = [...]struct {
	typ         string
	letter      byte
	count       func(*org) int
	permissions []string
}{
	{"instance", 'i', func(o *org) int { return o.instances },
		[]string{"list", "get", "start", "stop", "update", "delete", "set_access_bindings"}},
	{"folder", 'f', func(o *org) int { return o.folders },
		[]string{"get", "create_instance", "set_access_bindings"}},
	{"service_account", 's', func(o *org) int { return o.accounts },
		[]string{"get", "use", "create_token"}},
	{"instance_group", 'n', func(o *org) int { return o.instanceGroups },
		[]string{"get", "start", "update"}},
}

// queries returns the number of distinct queries about o. There is one for each combination of
// subject, permission and object.
func (o *org) queries() uint64 {
	n := 0
	for i := range kinds {
		n += kinds[i].count(o) * len(kinds[i].permissions)
	}
	return uint64(n) * uint64(o.users+o.accounts)
}

// query returns the n-th query about o. n must be less than o.queries().
func (o *org) query(n uint64) Query {
	subjects := uint64(o.users + o.accounts)
	s, rest := int(n%subjects), int(n/subjects)
	q := Query{Subject: o.subject(s), Part: o.index}
	for i := range kinds {
		k := &kinds[i]
		size := k.count(o) * len(k.permissions)
		if rest < size {
			q.Permission = k.permissions[rest%len(k.permissions)]
			q.Object = tuple.Object{Type: k.typ, ID: id(o.prefix, k.letter, rest/len(k.permissions))}
			break
		}
		rest -= size
	}
	return q
}

// subject returns the n-th subject. The users are numbered first, then the service accounts.
func (o *org) subject(n int) tuple.Subject {
	if n < o.users {
		return tuple.Subject{Type: "user", ID: id(o.prefix, 'u', n)}
	}
	return tuple.Subject{Type: "service_account", ID: id(o.prefix, 's', n-o.users)}
}
