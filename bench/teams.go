package bench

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
	s := &teams{seed: p.Seed, allowed: p.Allowed, companies: p.Tuples / companyTuples, groups: companyTuples / 25}
	memberships := 0
	for ; memberships < companyTuples/2; s.users++ {
		memberships += s.groupsOfUser(0, s.users).length
	}
	s.documents, s.lastDocumentTuples = fillBudget(p.Tuples-s.companies*memberships, func(n int) int {
		_, _, groups := s.sharedWith(n)
		return groups.length
	})
	return s
}

func (s *teams) schema() (string, error) { return teamsSchema, nil }

func (s *teams) object(company int, typ string, n int) tuple.Object {
	return tuple.Object{Type: typ, ID: id("c"+strconv.Itoa(company), typ[0], n)}
}

// groupsOfUser returns the groups that a user belongs to. User 0 is in half of all groups, user 1 in a
// quarter, user 2 in a sixth, and so on. The pattern repeats every 50 users.
func (s *teams) groupsOfUser(company, user int) groupRun {
	d := newAttributeRand(s.seed, company, 'u', user)
	return groupRun{d.intN(s.groups), max(1, s.groups/2/(1+user%50))}
}

func (s *teams) contains(r groupRun, group int) bool {
	return (group-r.first+s.groups)%s.groups < r.length
}

func (s *teams) group(company, g int) []tuple.Tuple {
	p := objectTuples{object: s.object(company, "group", g)}
	for user := range s.users {
		if s.contains(s.groupsOfUser(company, user), g) {
			p.add("member", asSubject(s.object(company, "user", user)))
			p.tuples[len(p.tuples)-1].ExpireTime = tuple.ExpireAt(firstExpiry.Add(time.Duration(user+g) * time.Hour))
		}
	}
	return p.tuples
}

// sharedWith returns the company of document n, the groups that it is shared with, and one user who can view
// it. Most documents are shared with a few groups, and some with up to a quarter of the company's groups.
func (s *teams) sharedWith(n int) (company, viewer int, groups groupRun) {
	d := newAttributeRand(s.seed, 'd', n)
	company = d.intN(s.companies)
	viewer = d.intN(s.users)
	groups = groupRun{s.groupsOfUser(company, viewer).first, 1 + d.intN(4)}
	if d.oneIn(20) {
		groups.length = 1 + d.intN(s.groups/4)
	}
	if n == s.documents-1 {
		groups.length = s.lastDocumentTuples
	}
	return company, viewer, groups
}

func (s *teams) document(n int) []tuple.Tuple {
	company, _, groups := s.sharedWith(n)
	p := objectTuples{object: s.object(company, "document", n)}
	for i := range groups.length {
		p.add("viewer", userset(s.object(company, "group", (groups.first+i)%s.groups)))
	}
	return p.tuples
}

func (s *teams) tuples(yield func(tuple.Tuple) bool) {
	for c := range s.companies {
		if !yieldObjects(s.groups, func(g int) []tuple.Tuple { return s.group(c, g) }, yield) {
			return
		}
	}
	yieldObjects(s.documents, s.document, yield)
}

func (s *teams) total() uint64 { return uint64(s.documents) * uint64(s.users) * 2 }

// query returns the n-th query. Its user either belongs to a group that the document is shared with, or comes
// from another company.
func (s *teams) query(n uint64) Query {
	d := newAttributeRand(s.seed, int(n))
	document := d.intN(s.documents)
	company, viewer, groups := s.sharedWith(document)
	q := Query{Object: s.object(company, "document", document), Permission: "view"}
	if d.float() >= s.allowed {
		other := (company + 1 + d.intN(s.companies-1)) % s.companies
		q.Subject = asSubject(s.object(other, "user", d.intN(s.users)))
		return q
	}
	const tries = 100
	for range tries {
		user := d.intN(s.users)
		if own := s.groupsOfUser(company, user); s.contains(own, groups.first) || s.contains(groups, own.first) {
			viewer = user
			break
		}
	}
	q.Subject = asSubject(s.object(company, "user", viewer))
	return q
}

// listCandidates implements generator. For ListObjects, every document is a candidate, because documents are
// not numbered per company.
func (s *teams) listCandidates(q *Query, op Op) (int, func(int) string) {
	if op == ListObjects {
		return s.documents, func(i int) string {
			company, _, _ := s.sharedWith(i)
			return s.object(company, "document", i).ID
		}
	}
	company, _, _, _ := parseID(q.Object.ID)
	return s.users, func(i int) string { return s.object(company, "user", i).ID }
}

func (s *teams) tupleSource(int) func(tuple.Object) []tuple.Tuple {
	return cacheTuples(func(o tuple.Object) []tuple.Tuple {
		company, letter, n, ok := parseID(o.ID)
		switch {
		case !ok || company >= s.companies:
			return nil
		case letter == 'g' && n < s.groups:
			return s.group(company, n)
		case letter == 'd' && n < s.documents:
			return s.document(n)
		}
		return nil
	})
}

func (s *teams) scratch(object, subject string) tuple.Tuple {
	return tuple.Tuple{Object: tuple.Object{Type: "document", ID: object}, Relation: "viewer", Subject: tuple.Subject{Type: "user", ID: subject}}
}
