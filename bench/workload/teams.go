package workload

import (
	"strconv"
	"time"

	"github.com/pemba-authz/pemba/tuple"
)

const teamsSchema = `use expiration

definition user {}

definition group {
	relation member: user with expiration
}

definition document {
	relation viewer: user | group#member

	permission view = viewer
}
`

// maxMemberships is the largest number of groups that a user belongs to. Small populations do not reach it.
const maxMemberships = 1000

// firstExpiry is the time at which the first membership expires. It is far in the future, so that results do
// not depend on the current time.
var firstExpiry = time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)

// teams is the workload of people who are in many groups, with memberships that expire. It has several
// companies of the same size. The groups of a company are arranged in a ring. Each user belongs to a range of
// consecutive groups in that ring, and each document is shared with such a range.
//
// IDs have the form "c<company>-<letter><number>". The letter is u for a user, g for a group and d for a
// document.
type teams struct {
	seed      uint64
	allowed   float64
	companies int
	// groups and users are the number of groups and of users in each company.
	groups, users int
	documents     int
	// lastDocumentTuples is the number of tuples of the last document, which may be truncated to fit the
	// tuple budget.
	lastDocumentTuples int
}

// A groupRun is a range of consecutive groups of a company. It wraps around after the last group.
type groupRun struct{ first, length int }

// newTeams sizes the workload. Memberships take about half of the tuples, and documents take the rest.
func newTeams(p Plan) *teams {
	const maxCompanyTuples = 50 * maxMemberships
	companyTuples := min(maxCompanyTuples, p.Tuples/2)
	t := &teams{seed: p.Seed, allowed: p.Allowed, companies: p.Tuples / companyTuples, groups: companyTuples / 25}
	memberships := 0
	for ; memberships < companyTuples/2; t.users++ {
		memberships += t.groupsOfUser(0, t.users).length
	}
	t.documents, t.lastDocumentTuples = fillBudget(p.Tuples-t.companies*memberships, func(n int) int {
		_, _, groups := t.sharedWith(n)
		return groups.length
	})
	return t
}

func (t *teams) Schema() (string, error) { return teamsSchema, nil }

func (t *teams) object(company int, typ string, n int) tuple.Object {
	return tuple.Object{Type: typ, ID: id("c"+strconv.Itoa(company), typ[0], n)}
}

// groupsOfUser returns the groups that a user belongs to. User 0 is in half of all groups, user 1 in a
// quarter, user 2 in a sixth, and so on. The pattern repeats every 50 users.
func (t *teams) groupsOfUser(company, user int) groupRun {
	d := newAttributeRand(t.seed, company, 'u', user)
	return groupRun{d.intN(t.groups), max(1, t.groups/2/(1+user%50))}
}

func (t *teams) contains(r groupRun, group int) bool {
	return (group-r.first+t.groups)%t.groups < r.length
}

func (t *teams) group(company, g int) []tuple.Tuple {
	tuples := objectTuples{object: t.object(company, "group", g)}
	for user := range t.users {
		if t.contains(t.groupsOfUser(company, user), g) {
			tuples.add("member", asSubject(t.object(company, "user", user)))
			tuples.tuples[len(tuples.tuples)-1].ExpireTime = tuple.ExpireAt(firstExpiry.Add(time.Duration(user+g) * time.Hour))
		}
	}
	return tuples.tuples
}

// sharedWith returns the company of document n, the groups that it is shared with, and one user who can view
// it. Most documents are shared with a few groups, and some with up to a quarter of the company's groups.
func (t *teams) sharedWith(n int) (company, viewer int, groups groupRun) {
	d := newAttributeRand(t.seed, 'd', n)
	company = d.intN(t.companies)
	viewer = d.intN(t.users)
	groups = groupRun{t.groupsOfUser(company, viewer).first, 1 + d.intN(4)}
	if d.oneIn(20) {
		groups.length = 1 + d.intN(t.groups/4)
	}
	if n == t.documents-1 {
		groups.length = t.lastDocumentTuples
	}
	return company, viewer, groups
}

func (t *teams) document(n int) []tuple.Tuple {
	company, _, groups := t.sharedWith(n)
	tuples := objectTuples{object: t.object(company, "document", n)}
	for i := range groups.length {
		tuples.add("viewer", userset(t.object(company, "group", (groups.first+i)%t.groups)))
	}
	return tuples.tuples
}

func (t *teams) Tuples(yield func(tuple.Tuple) bool) {
	for c := range t.companies {
		if !yieldObjects(t.groups, func(g int) []tuple.Tuple { return t.group(c, g) }, yield) {
			return
		}
	}
	yieldObjects(t.documents, t.document, yield)
}

func (t *teams) Total() uint64 { return uint64(t.documents) * uint64(t.users) * 2 }

// Query returns the n-th query. Its user either belongs to a group that the document is shared with, or comes
// from another company.
func (t *teams) Query(n uint64) Query {
	d := newAttributeRand(t.seed, int(n))
	document := d.intN(t.documents)
	company, viewer, groups := t.sharedWith(document)
	q := Query{Object: t.object(company, "document", document), Permission: "view"}
	if d.float() >= t.allowed {
		other := (company + 1 + d.intN(t.companies-1)) % t.companies
		q.Subject = asSubject(t.object(other, "user", d.intN(t.users)))
		return q
	}
	const tries = 100
	for range tries {
		user := d.intN(t.users)
		if own := t.groupsOfUser(company, user); t.contains(own, groups.first) || t.contains(groups, own.first) {
			viewer = user
			break
		}
	}
	q.Subject = asSubject(t.object(company, "user", viewer))
	return q
}

// ListCandidates implements Generator. For ListObjects, every document is a candidate, because documents are
// not numbered per company.
func (t *teams) ListCandidates(q *Query, ofObjects bool) (int, func(int) string) {
	if ofObjects {
		return t.documents, func(i int) string {
			company, _, _ := t.sharedWith(i)
			return t.object(company, "document", i).ID
		}
	}
	company, _, _, _ := parseID(q.Object.ID)
	return t.users, func(i int) string { return t.object(company, "user", i).ID }
}

func (t *teams) TupleSource(int) func(tuple.Object) []tuple.Tuple {
	return cacheTuples(func(o tuple.Object) []tuple.Tuple {
		company, letter, n, ok := parseID(o.ID)
		switch {
		case !ok || company >= t.companies:
			return nil
		case letter == 'g' && n < t.groups:
			return t.group(company, n)
		case letter == 'd' && n < t.documents:
			return t.document(n)
		}
		return nil
	})
}

func (t *teams) Scratch(object, subject string) tuple.Tuple {
	return tuple.Tuple{Object: tuple.Object{Type: "document", ID: object}, Relation: "viewer", Subject: tuple.Subject{Type: "user", ID: subject}}
}
